/**
 * Checks the arguments of the client's methods, for programs in plain JavaScript. Without these checks,
 * an array would become a wrong key, and a misspelled option would be ignored.
 *
 * Every type of options has a table next to it. The type checker finds options that it lacks.
 *
 * @module
 */

import { ENCODINGS, FUNCTIONS, RELATIONS } from "./encode.ts";
import type {
  CallOptions,
  CompactOptions,
  Compare,
  ConnectOptions,
  DeleteOptions,
  GetOptions,
  Increment,
  KeyRange,
  ModifyOperation,
  Operation,
  PutOptions,
  Target,
  TlsOptions,
  Transaction,
} from "./operation.ts";

/** The words for the error message, and the check. */
type KindCheck = readonly [string, (value: unknown) => boolean];

const isObject = (value: unknown) =>
  typeof value === "object" && value !== null;

const isDuration = (value: unknown) => typeof value === "number" && value >= 0;

const oneOf = (words: object): KindCheck => [
  `one of ${Object.keys(words).join(", ")}`,
  (value) => typeof value === "string" && Object.hasOwn(words, value),
];

const KINDS = {
  bytes: [
    "text or a Uint8Array",
    (value) => typeof value === "string" || value instanceof Uint8Array,
  ],
  text: ["text", (value) => typeof value === "string"],
  boolean: ["true or false", (value) => typeof value === "boolean"],
  number: [
    "a number",
    (value) => typeof value === "number" && !Number.isNaN(value),
  ],
  duration: ["a number from 0 on", isDuration],
  durations: [
    "an array of finite numbers from 0 on",
    (value) =>
      Array.isArray(value) &&
      Array.from(value).every((one) => isDuration(one) && one < Infinity),
  ],
  callback: ["a function", (value) => typeof value === "function"],
  integer: ["a whole number", Number.isSafeInteger],
  count: [
    "a whole number from 1 on",
    (value) => Number.isSafeInteger(value) && Number(value) > 0,
  ],
  operand: [
    "a whole number",
    (value) => typeof value === "bigint" || Number.isSafeInteger(value),
  ],
  cursor: [
    "text or null",
    (value) => typeof value === "string" || value === null,
  ],
  position: [
    "a revision or a token",
    (value) => typeof value === "string" || Number.isSafeInteger(value),
  ],
  ttl: [
    "a number or null",
    (value) => typeof value === "number" || value === null,
  ],
  lease: ["a bigint", (value) => typeof value === "bigint"],
  signal: ["an AbortSignal", (value) => value instanceof AbortSignal],
  tls: [
    "true, false or an object",
    (value) => typeof value === "boolean" || isObject(value),
  ],
  array: ["an array", Array.isArray],
  object: ["an object", isObject],
  /** Checked elsewhere. */
  any: ["anything", () => true],
  access: oneOf({ read: 0, write: 0, readWrite: 0 }),
  relation: oneOf(RELATIONS),
  function: oneOf(FUNCTIONS),
  encoding: oneOf(ENCODINGS),
} as const satisfies Readonly<Record<string, KindCheck>>;

/** What an argument can be. */
export type ArgumentKind = keyof typeof KINDS;

/** The names in all members of a union. */
type NamesOf<Type> = Type extends unknown ? keyof Type : never;

/** A table with every option of a type. */
export type OptionKinds<Options> = Readonly<
  Record<NamesOf<Options> & string, ArgumentKind>
>;

/** @throws {TypeError} if the argument isn't of this kind. */
export function checkArgument(
  name: string,
  { kind, value }: { kind: ArgumentKind; value: unknown },
): void {
  const [expected, accepts] = KINDS[kind];
  if (accepts(value)) return;
  // A password, or one that has ended up in the wrong argument, must not reach a log.
  const isSecret = name === "password" ||
    typeof value === "string" && kind === "object";
  const shown = isSecret ? `of the type ${typeof value}` : describe(value);
  throw new TypeError(`${name} must be ${expected}, not ${shown}`);
}

/** @throws {TypeError} if a key or value is neither text nor a `Uint8Array`. */
export function checkBytes(name: string, value: unknown): void {
  // Every put and get comes here.
  if (typeof value === "string" || value instanceof Uint8Array) return;
  checkArgument(name, { kind: "bytes", value });
}

/** @throws {TypeError} if an option is unknown or isn't of its kind. */
export function checkOptions(
  options: object,
  kinds: Readonly<Record<string, ArgumentKind>>,
): void {
  if (!isObject(options)) {
    checkArgument("options", { kind: "object", value: options });
  }
  for (const name in options) {
    const kind = Object.hasOwn(kinds, name) ? kinds[name] : undefined;
    if (kind === undefined) {
      const known = Object.keys(kinds).join(", ");
      throw new TypeError(`Unknown option ${name}. The options are: ${known}`);
    }
    const value = (options as Record<string, unknown>)[name];
    if (value !== undefined) checkArgument(name, { kind, value });
  }
}

function describe(value: unknown): string {
  if (Array.isArray(value)) return "an array";
  if (typeof value === "function") return "a function";
  if (isObject(value)) return "an object";
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}

// ------------------------------------------------------------------ options of all calls

export const CALL_OPTIONS = {
  timeoutMs: "number",
  signal: "signal",
} as const satisfies OptionKinds<CallOptions>;

export const CONNECT_OPTIONS = {
  ...CALL_OPTIONS,
  tls: "tls",
  user: "text",
  password: "text",
  database: "text",
} as const satisfies OptionKinds<ConnectOptions>;

export const TLS_OPTIONS = {
  ca: "bytes",
  cert: "bytes",
  key: "bytes",
  servername: "text",
} as const satisfies OptionKinds<TlsOptions>;

export const COMPACT_OPTIONS = {
  ...CALL_OPTIONS,
  raise: "boolean",
} as const satisfies OptionKinds<CompactOptions>;

export const PUT_OPTIONS = {
  ...CALL_OPTIONS,
  lease: "lease",
  ttlMs: "number",
  keepTtl: "boolean",
  returnPrevious: "boolean",
} as const satisfies OptionKinds<PutOptions>;

export const INCREMENT = {
  by: "operand",
  ttlMs: "number",
} as const satisfies OptionKinds<Increment>;

export const GET_OPTIONS = {
  ...CALL_OPTIONS,
  revision: "integer",
  serializable: "boolean",
} as const satisfies OptionKinds<GetOptions>;

export const DELETE_OPTIONS = {
  ...CALL_OPTIONS,
  returnPrevious: "boolean",
} as const satisfies OptionKinds<DeleteOptions>;

// ------------------------------------------------------------------ operations

export const TARGET = {
  key: "bytes",
  prefix: "bytes",
  range: "object",
} as const satisfies OptionKinds<Target>;

const RANGE = {
  start: "bytes",
  end: "bytes",
} as const satisfies OptionKinds<KeyRange>;

const COMPARE = {
  key: "bytes",
  relation: "relation",
  version: "integer",
  createRevision: "integer",
  modRevision: "integer",
  value: "bytes",
  lease: "lease",
} as const satisfies OptionKinds<Compare>;

const OPERATIONS: {
  readonly [Type in Operation["type"]]: OptionKinds<
    Extract<Operation, { type: Type }>
  >;
} = {
  put: {
    type: "text",
    key: "bytes",
    value: "bytes",
    lease: "lease",
    ttlMs: "number",
    returnPrevious: "boolean",
  },
  get: { type: "text", key: "bytes" },
  delete: { ...TARGET, type: "text", returnPrevious: "boolean" },
  list: {
    type: "text",
    prefix: "bytes",
    range: "object",
    limit: "integer",
    keysOnly: "boolean",
    reverse: "boolean",
  },
  modify: {
    type: "text",
    key: "bytes",
    lease: "lease",
    ttlMs: "number",
    returnPrevious: "boolean",
    function: "function",
    operand: "any",
    encoding: "encoding",
  },
};

const TRANSACTION = {
  compares: "array",
  then: "array",
  else: "array",
} as const satisfies OptionKinds<Transaction>;

/**
 * Checks that exactly one of `key`, `prefix` and `range` is given. Otherwise, a misspelled or undefined
 * one could select all keys.
 */
export function checkTarget(
  target: object,
  { optional = false } = {},
): void {
  const given = checkPresent(target, TARGET);
  if (given > 1 || given === 0 && !optional) {
    throw new TypeError("Expected one of key, prefix and range");
  }
  const { range }: { range?: KeyRange } = target;
  if (range === undefined) return;
  checkOptions(range, RANGE);
  checkPresent(range, RANGE);
}

/** Refuses `undefined` for those of these options that are present, and returns their number. */
function checkPresent(
  options: object,
  kinds: Readonly<Record<string, ArgumentKind>>,
): number {
  let count = 0;
  for (const [name, kind] of Object.entries(kinds)) {
    if (!(name in options)) continue;
    checkArgument(name, { kind, value: Reflect.get(options, name) });
    count++;
  }
  return count;
}

export function checkOperation(operation: Operation): void {
  checkArgument("operation", { kind: "object", value: operation });
  const { type } = operation;
  if (!Object.hasOwn(OPERATIONS, type)) {
    const types = Object.keys(OPERATIONS).join(", ");
    throw new TypeError(`type must be one of ${types}, not ${describe(type)}`);
  }
  checkOptions(operation, OPERATIONS[type]);
  if (type === "delete" || type === "list") return checkTarget(operation);
  checkBytes("key", operation.key);
  if (type === "put") checkBytes("value", operation.value);
  if (type === "modify") checkModify(operation);
}

function checkModify(modify: ModifyOperation): void {
  checkArgument("function", { kind: "function", value: modify.function });
  if (modify.function === "keep") return;
  const kind = modify.function === "append" || modify.function === "set"
    ? "bytes"
    : "operand";
  checkArgument("operand", { kind, value: modify.operand });
}

export function checkCompare(compare: Compare): void {
  checkOptions(compare, COMPARE);
  checkBytes("key", compare.key);
  const { key: _, relation: __, ...target } = compare;
  if (checkPresent(target, COMPARE) === 1) return;
  throw new TypeError(
    "A comparison needs one of version, createRevision, modRevision, value and lease",
  );
}

export function checkTransaction(transaction: Transaction): void {
  checkOptions(transaction, TRANSACTION);
  const { compares = [], then = [], else: otherwise = [] } = transaction;
  compares.forEach(checkCompare);
  then.forEach(checkOperation);
  otherwise.forEach(checkOperation);
}

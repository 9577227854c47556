/**
 * Checks the arguments of the client's methods, for programs in plain JavaScript. Without these
 * checks, an array would become a wrong key, and a misspelled option would be ignored.
 *
 * Next to each type of options is a table that names the kind of each option, such as
 * `CALL_OPTIONS`. `checkOptions` checks against such a table, and the type checker reports an
 * option that the table lacks.
 *
 * @module
 */

import {
  isAbortSignal,
  isBytes,
  isDate,
  isPromise,
} from "../../base/realms.ts";
import { isPlainObject } from "../../proto/formats/extended_json.ts";
import { describeFilterPart } from "./filter_parts.ts";
import { describeNoTime, isTemporalTime } from "./time.ts";

/**
 * The key of the option that links a request to its {@linkcode WholeCall}. Only the client sets it.
 * It is a symbol, so that the checks of a program's options skip it.
 *
 * @internal
 */
export const WHOLE_CALL: unique symbol = Symbol();

/**
 * A call that makes several requests, such as the read and the write of an `update`, as each of
 * these requests sees it (`transport/timeout.ts`).
 *
 * @internal
 */
export interface WholeCall {
  /** True if the call has the client's timeout, which starts again while the call waits in line. */
  readonly isPatient: boolean;
  /** The timeout of all requests together; Infinity if the call is patient. */
  readonly fixedMs: number;
  /** When the timeout of the call first started, by `performance.now()`; Infinity until then. */
  readonly calledMs: number;
  /** True once a line has let the call or one of its requests join. */
  readonly isAdmitted: boolean;
  /** True once the store has answered a request. */
  readonly hasBegun: boolean;
  /** Call when a line lets the request join. */
  admit(): void;
  /** Call when the store has answered a call ahead of the request, at `performance.now()`. */
  moveUp(atMs: number): void;
  /** Call when the store has answered the request. */
  noteAnswer(): void;
}

/** Options of every operation. */
export interface CallOptions {
  /**
   * Milliseconds after which the operation fails, retries included. Default: the `timeoutMs` passed
   * to `connect`, or 5000. That default starts again while the operation waits in the client behind
   * others that the store answers; a timeout that you pass here never does.
   */
  readonly timeoutMs?: number | undefined;
  /**
   * Aborts the operation. It rejects with the signal's reason, or with an `OutcomeUnknownError` if
   * it is a write that was already sent.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Set if `timeoutMs` is the time that a larger call has left.
   *
   * @internal
   */
  readonly [WHOLE_CALL]?: WholeCall | undefined;
}

/** What an argument must be, the function that checks it, and what to do instead. */
type KindCheck = readonly [
  expected: string,
  accepts: (value: unknown) => boolean,
  advice?: string,
];

const isTextOrBytes = (value: unknown) =>
  typeof value === "string" || isBytes(value);

const isObject = (value: unknown) =>
  typeof value === "object" && value !== null;

/**
 * True if a copy of an object's fields has all that the object says. A promise, a map, an array,
 * the result of `is()` and an object with inherited getters have no unknown fields, so they would
 * pass for empty options. An instance of a class that has only fields is fine.
 */
function isReadable(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  for (let from: object = value; !isPlainObject(from);) {
    from = Object.getPrototypeOf(from);
    if (Reflect.ownKeys(from).some((name) => name !== "constructor")) {
      return false;
    }
  }
  // A spread copies the mark of `is()`, but no bound.
  for (const _ in value) return describeFilterPart(value) === undefined;
  // The client's own options, such as `WHOLE_CALL`, have symbols that aren't registered.
  return Reflect.ownKeys(value).every((name) =>
    typeof name === "symbol" && Symbol.keyFor(name) === undefined
  );
}

const isDuration = (value: unknown) => typeof value === "number" && value >= 0;

const isFiniteDuration = (value: unknown) =>
  isDuration(value) && value !== Infinity;

const oneOf = (...words: string[]): KindCheck => [
  `one of ${words.join(", ")}`,
  (value) => words.some((word) => word === value),
];

const KINDS = {
  bytes: ["text or a Uint8Array", isTextOrBytes],
  value: [
    "text or a Uint8Array",
    isTextOrBytes,
    "To store other data, pass json(data), or use a collection, or a queue with a schema",
  ],
  text: ["text", (value) => typeof value === "string"],
  name: [
    "text that isn't empty",
    (value) => typeof value === "string" && value !== "",
  ],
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
      Array.from(value).every(isFiniteDuration),
  ],
  time: [
    "a Date, a Temporal.Instant or a Temporal.ZonedDateTime",
    (value) =>
      isDate(value) ? !Number.isNaN(value.getTime()) : isTemporalTime(value),
  ],
  callback: ["a function", (value) => typeof value === "function"],
  integer: ["a whole number", Number.isSafeInteger],
  count: [
    "a whole number from 1 on",
    (value) => Number.isSafeInteger(value) && Number(value) > 0,
  ],
  size: [
    "a whole number from 0 on",
    (value) => Number.isSafeInteger(value) && Number(value) >= 0,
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
  signal: ["an AbortSignal", isAbortSignal],
  tls: [
    "true, false, an object or a function",
    (value) => /boolean|function/.test(typeof value) || isObject(value),
  ],
  password: [
    "text or a function",
    (value) => /string|function/.test(typeof value),
  ],
  clusterId: [
    "32 hexadecimal digits",
    (value) => typeof value === "string" && /^[\da-f]{32}$/.test(value),
  ],
  array: ["an array", Array.isArray],
  keysToDelete: [
    "an array",
    Array.isArray,
    "To select by key, use deleteRange. To select by a field, use the delete of an index",
  ],
  /** For options, and each option that takes an object. */
  plain: ["a plain object", isReadable],
  /** For a client, an entry and the like, which may have any class. */
  object: ["an object", (value) => isObject(value) && !Array.isArray(value)],
  range: [
    "a plain object with bounds, such as { gte, lt }",
    (value) =>
      isPlainObject(value) &&
      Reflect.ownKeys(value).length === Object.keys(value).length,
  ],
  setting: [
    "a plain object or null",
    (value) => value === null || isReadable(value),
  ],
  /** For an option that its method checks by itself. */
  any: ["anything", () => true],
  access: oneOf("read", "write", "readWrite"),
  relation: oneOf("equal", "notEqual", "less", "greater"),
  function: oneOf("add", "min", "max", "append", "keep", "set"),
  state: oneOf("ready", "blocked", "delayed", "running", "dead", "completed"),
  part: oneOf("value", "progress", "result"),
  load: oneOf("requests", "bytes", "read", "written"),
  encoding: oneOf("decimal", "uint64le"),
} as const satisfies Readonly<Record<string, KindCheck>>;

/** What an argument can be. */
type ArgumentKind = keyof typeof KINDS;

/** The allowed options, each with the kind of value that it must have. */
export type Kinds = Readonly<Record<string, ArgumentKind>>;

/**
 * The property names of every member of a union. `keyof` has only the names that all members share.
 */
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
  const [expected, accepts, advice]: KindCheck = KINDS[kind];
  if (accepts(value)) return;
  if (isPromise(value)) {
    throw new TypeError(`${name} must be ${expected}, not a promise. Await it`);
  }
  if (kind === "durations" && Array.isArray(value)) {
    // Names the wrong item. Otherwise the message would say "must be an array …, not an array".
    const at = value.findIndex((ms) => !isFiniteDuration(ms));
    const shown = describe(value[at]);
    throw new TypeError(
      `${name}[${at}] must be a finite number from 0 on, not ${shown}`,
    );
  }
  // A password must not reach a log, even if it has ended up in the wrong argument.
  const isSecret = name === "password" ||
    (typeof value === "string" && /^(object|plain|range)$/.test(kind));
  const shown = isSecret
    ? `of the type ${typeof value}`
    : describeFor(kind, value);
  const text = `${name} must be ${expected}, not ${shown}`;
  throw new TypeError(advice === undefined ? text : `${text}. ${advice}`);
}

/** Like {@linkcode describe}, but says why an object isn't plain, if `kind` needs a plain one. */
function describeFor(kind: ArgumentKind, value: unknown): string {
  const shown = describe(value);
  if (shown !== "an object" || !/^(plain|range|setting)$/.test(kind)) {
    return shown;
  }
  if (isPlainObject(value)) {
    return "an object with hidden fields, such as the result of is() or ifDefined(), which only `where` takes";
  }
  const { name } = Object(value).constructor ?? {};
  const what = name && name !== "Object"
    ? `an instance of ${name}`
    : "an object that inherits fields";
  return `${what}. Copy its values into { … }`;
}

/** @throws {TypeError} if a key or value is neither text nor a `Uint8Array`. */
export function checkBytes(
  name: string,
  value: unknown,
): asserts value is string | Uint8Array {
  // A shortcut for the usual case, because every put and get calls this function.
  if (typeof value === "string" || isBytes(value)) return;
  checkArgument(name, { kind: "bytes", value });
}

/** Like {@linkcode checkBytes}, for a value to store. The error says how to store an object. */
export function checkValue(
  name: string,
  value: unknown,
): asserts value is string | Uint8Array {
  if (!isTextOrBytes(value)) checkArgument(name, { kind: "value", value });
}

/** @throws {TypeError} if an option is unknown or isn't of its kind. */
export function checkOptions(options: object, kinds: Kinds): void {
  if (!isReadable(options)) {
    checkArgument("options", { kind: "plain", value: options });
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

/**
 * For a delete without options. If it ignored a second argument, such as a limit or another key, it
 * would delete other keys than the program names.
 *
 * @throws {TypeError} if the method got more than one argument.
 */
export function checkOneArgument(method: string, count: number): void {
  if (count <= 1) return;
  throw new TypeError(`${method} takes one argument here, not ${count}`);
}

/** Shows a wrong value in an error message. Of an object or array, it shows only the type. */
export function describe(value: unknown): string {
  if (Array.isArray(value)) return "an array";
  if (typeof value === "function") return "a function";
  if (isObject(value)) {
    return describeNoTime(value!) ?? describeFilterPart(value!) ?? "an object";
  }
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}

/**
 * Counts how many of the options in `kinds` are present. Unlike `checkOptions`, it throws a
 * `TypeError` for an option that is present but `undefined`.
 */
export function checkPresent(options: object, kinds: Kinds): number {
  let count = 0;
  for (const name in kinds) {
    if (!(name in options)) continue;
    const value = Reflect.get(options, name);
    checkArgument(name, { kind: kinds[name]!, value });
    count++;
  }
  return count;
}

export const CALL_OPTIONS = {
  timeoutMs: "number",
  signal: "signal",
} as const satisfies OptionKinds<CallOptions>;

/** Splits options into `timeoutMs` and `signal`, which limit the call, and all other options. */
export function splitOptions<Options extends CallOptions>(
  { timeoutMs, signal, [WHOLE_CALL]: whole, ...others }: Options,
): [CallOptions, Omit<Options, keyof CallOptions>] {
  return [{ timeoutMs, signal, [WHOLE_CALL]: whole }, others];
}

/** Only the options that limit a call. */
export function limitsOf(options: CallOptions): CallOptions {
  const { timeoutMs, signal, [WHOLE_CALL]: whole } = options;
  return { timeoutMs, signal, [WHOLE_CALL]: whole };
}

/**
 * JSON that also holds dates, bigints and bytes, in the relaxed form of MongoDB's Extended JSON v2.
 * Views and queues store their values in it, and indexes sort by it. Each of the three types is
 * written as a wrapper, which is an object with a single field:
 *
 * ```text
 * Date        {"$date":"2026-01-15T10:00:00.000Z"}    in the years 1970 to 9999
 *             {"$date":{"$numberLong":"-1"}}          otherwise: milliseconds since 1970
 * bigint      {"$numberLong":"42"}                    if it fits into 64 bits
 *             {"$bigint":"18446744073709551616"}      otherwise; MongoDB has no such type
 * Uint8Array  {"$binary":{"base64":"AQI=","subType":"00"}}
 * ```
 *
 * Source: https://www.mongodb.com/docs/manual/reference/mongodb-extended-json/
 *
 * @module
 */

import { isBytes } from "../../base/is_bytes.ts";

/** The names of fields and the positions in arrays that lead to a part of a value. */
export type Path = readonly (string | number)[];

/** A part of a value wouldn't come back equal from its JSON. The message says what the part is. */
export class UnencodableError extends Error {
  override readonly name = "UnencodableError";
  /** Where the part is; empty for the whole value. */
  readonly path: Path;

  constructor(path: Path, message: string) {
    super(message);
    this.path = [...path];
  }
}

const WRAPPER_NAMES = ["$date", "$numberLong", "$bigint", "$binary"];
const YEAR_10000_MS = 253_402_300_800_000;
const INTEGER = /^-?\d+$/;
const TIMESTAMP =
  /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,3})?(Z|[+-]\d\d:\d\d)$/;
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;
/** Deeper values are refused, long before a recursive function would run out of stack. */
const MAX_DEPTH = 500;

/**
 * Returns the JSON of a value, from which {@linkcode decodeExtendedJson} makes an equal value. A
 * field that is `undefined` counts as absent, and a `Buffer` comes back as a `Uint8Array`.
 *
 * @throws {UnencodableError} for everything that `JSON.stringify` would silently change or leave
 *   out, such as a Map, an instance of a class, NaN or a hole in an array; for a cycle; and for an
 *   object that looks like a wrapper.
 */
export function encodeExtendedJson(value: unknown): string {
  return isPlainJson(value, 0) ? JSON.stringify(value) : write(value, [], []);
}

/**
 * Parses JSON, and replaces its wrappers by dates, bigints and bytes.
 *
 * @throws {SyntaxError} if the text isn't JSON.
 */
export function decodeExtendedJson(text: string): unknown {
  const value = JSON.parse(text);
  const mayHaveWrappers = text.includes("$") || text.includes("\\u0024");
  return mayHaveWrappers ? unwrapAll(value) : value;
}

/**
 * The value for which a result of `JSON.parse` stands, if it is a wrapper. Undefined for anything
 * else, also for a wrapper with invalid content, which therefore stays an ordinary object.
 */
export function unwrap(json: unknown): Date | bigint | Uint8Array | undefined {
  if (!isPlainObject(json) || !hasWrapperShape(json)) return undefined;
  const { $date, $numberLong, $bigint, $binary } = json;
  if ($date !== undefined) return dateOf($date);
  if ($binary !== undefined) return bytesOf($binary);
  const digits = $numberLong ?? $bigint;
  return matches(digits, INTEGER) ? BigInt(digits) : undefined;
}

/** Whether a value is an object such as `{ a: 1 }`, and not an array or an instance of a class. */
export function isPlainObject(
  value: unknown,
): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null ||
    // Test runners such as Jest run a program with an `Object.prototype` of its own.
    Object.getPrototypeOf(prototype) === null &&
      prototype.constructor?.name === "Object";
}

/**
 * Whether `JSON.stringify`, which is several times faster than `write`, gives the right text. False
 * is always safe, so deep values, which may be cycles, are left to `write`.
 */
function isPlainJson(value: unknown, depth: number): boolean {
  if (typeof value === "string" || typeof value === "boolean") return true;
  if (typeof value === "number") {
    return Number.isFinite(value) && !Object.is(value, -0);
  }
  if (value === null) return true;
  if (depth > 32) return false;
  if (Array.isArray(value)) {
    for (const element of value) {
      if (!isPlainJson(element, depth + 1)) return false;
    }
    return true;
  }
  if (!isPlainObject(value) || hasSymbolField(value)) return false;
  for (const name in value) {
    if (name.startsWith("$")) return false;
    const field = value[name];
    if (field !== undefined && !isPlainJson(field, depth + 1)) return false;
  }
  return true;
}

/** Encodes the part of a value at `path`. `parents` are the objects and arrays around the part. */
function write(
  value: unknown,
  path: (string | number)[],
  parents: unknown[],
): string {
  const refuse = (what: string) => new UnencodableError(path, what);
  if (!Array.isArray(value) && !isPlainObject(value)) {
    const text = writeLeaf(value);
    if (text === undefined) throw refuse(describe(value));
    return text;
  }
  if (parents.includes(value)) throw refuse("an object that contains itself");
  if (parents.length >= MAX_DEPTH) {
    throw refuse(`an object or array below ${MAX_DEPTH} others`);
  }
  const writePart = (part: unknown, step: string | number) => {
    path.push(step);
    parents.push(value);
    const text = write(part, path, parents);
    path.pop();
    parents.pop();
    return text;
  };
  if (Array.isArray(value)) return `[${Array.from(value, writePart).join()}]`;
  if (hasSymbolField(value)) throw refuse("an object with a symbol as a key");
  if (hasWrapperShape(value)) {
    throw refuse("an object that looks like an encoded date, bigint or binary");
  }
  const fields = Object.keys(value).filter((name) => value[name] !== undefined)
    .map((name) => `${JSON.stringify(name)}:${writePart(value[name], name)}`);
  return `{${fields.join()}}`;
}

/** Encodes a value without parts; undefined if the format has no place for the value. */
function writeLeaf(value: unknown): string | undefined {
  if (Object.is(value, -0)) return "-0";
  if (
    value === null || typeof value === "string" ||
    typeof value === "boolean" || Number.isFinite(value)
  ) return JSON.stringify(value);
  if (typeof value === "bigint") {
    const name = BigInt.asIntN(64, value) === value ? "$numberLong" : "$bigint";
    return `{"${name}":"${value}"}`;
  }
  if (value instanceof Date && !Number.isNaN(value.getTime())) {
    const ms = value.getTime();
    return ms >= 0 && ms < YEAR_10000_MS
      ? `{"$date":"${new Date(ms).toISOString()}"}`
      : `{"$date":{"$numberLong":"${ms}"}}`;
  }
  if (isBytes(value)) {
    return `{"$binary":{"base64":"${base64Of(value)}","subType":"00"}}`;
  }
  return undefined;
}

/** Names a value that `writeLeaf` can't encode. */
function describe(value: unknown): string {
  if (value === undefined || typeof value === "number") return String(value);
  if (value instanceof Date) return "an invalid Date";
  if (typeof value !== "object") return `a ${typeof value}`;
  return `an instance of ${value?.constructor?.name || "a class"}`;
}

function hasSymbolField(object: object): boolean {
  for (const symbol of Object.getOwnPropertySymbols(object)) {
    if (Object.prototype.propertyIsEnumerable.call(object, symbol)) return true;
  }
  return false;
}

function hasWrapperShape(object: Record<string, unknown>): boolean {
  let count = 0;
  for (const name in object) {
    if (object[name] === undefined) continue;
    if (!WRAPPER_NAMES.includes(name)) return false;
    count++;
  }
  return count === 1;
}

/** Replaces the wrappers in a result of `JSON.parse`, in place. */
function unwrapAll(json: unknown): unknown {
  if (typeof json !== "object" || json === null) return json;
  const unwrapped = unwrap(json);
  if (unwrapped !== undefined) return unwrapped;
  const parts = json as Record<string, unknown>;
  // `JSON.parse` makes even `__proto__` an own field, so no assignment changes a prototype.
  for (const name of Object.keys(parts)) parts[name] = unwrapAll(parts[name]);
  return json;
}

function dateOf(content: unknown): Date | undefined {
  let ms = NaN;
  if (matches(content, TIMESTAMP)) {
    ms = Date.parse(content);
  } else if (isPlainObject(content) && Object.keys(content).length === 1) {
    const { $numberLong } = content;
    if (matches($numberLong, INTEGER)) ms = Number($numberLong);
  }
  const date = new Date(ms);
  return Number.isNaN(date.getTime()) ? undefined : date;
}

function bytesOf(content: unknown): Uint8Array | undefined {
  if (!isPlainObject(content) || Object.keys(content).length !== 2) {
    return undefined;
  }
  const { base64, subType } = content;
  if (subType !== "00" || !matches(base64, BASE64) || base64.length % 4 !== 0) {
    return undefined;
  }
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

function base64Of(bytes: Uint8Array): string {
  // In pieces, because a call takes only a limited number of arguments.
  const pieceBytes = 8192;
  let binary = "";
  for (let start = 0; start < bytes.length; start += pieceBytes) {
    binary += String.fromCharCode(...bytes.subarray(start, start + pieceBytes));
  }
  return btoa(binary);
}

function matches(value: unknown, pattern: RegExp): value is string {
  return typeof value === "string" && pattern.test(value);
}

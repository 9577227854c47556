/**
 * JSON that also holds dates, bigints and bytes, in the relaxed form of MongoDB's Extended JSON v2.
 * Collections and queues store their values in it, and indexes sort by it. What JSON lacks is
 * written as a wrapper, which is an object with a single field:
 *
 * ```text
 * Date        {"$date":"2026-01-15T10:00:00.000Z"}    in the years 1970 to 9999
 *             {"$date":{"$numberLong":"-1"}}          otherwise: milliseconds since 1970
 * bigint      {"$numberLong":"42"}                    if it fits into 64 bits
 *             {"$bigint":"18446744073709551616"}      otherwise; MongoDB has no such type
 * Uint8Array  {"$binary":{"base64":"AQI=","subType":"00"}}
 * number      {"$numberDouble":"NaN"}                 only NaN and the infinities
 * ```
 *
 * A bare integer from ±2^53 on is read as a bigint, so a number of that size is written with an
 * exponent. `json_wrappers.ts` reads these wrappers, and the forms that other programs write.
 *
 * Source: https://www.mongodb.com/docs/manual/reference/mongodb-extended-json/
 *
 * @module
 */

import { isBytes, isDate } from "../../base/realms.ts";
import { toBase64 } from "../../base/encoding/base64.ts";
import { type Container, parseExactly } from "./json_text.ts";
import { replaceContainers } from "./json_walk.ts";
import { hasWrapperShape, unwrap } from "./json_wrappers.ts";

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

const YEAR_10000_MS = 253_402_300_800_000;
/** Deeper values are refused, long before a recursive function would run out of stack. */
export const MAX_DEPTH = 500;

/**
 * Returns the JSON of a value, from which {@linkcode decodeExtendedJson} makes an equal value. A
 * field that is `undefined` counts as absent, and a `Buffer` comes back as a `Uint8Array`.
 * `path` is the place of the value, if it is a part of another value.
 *
 * @throws {UnencodableError} for what the format has no place for, such as a Map, an instance of a
 *   class or a hole in an array; for a cycle; and for an object that would be read as a wrapper.
 */
export function encodeExtendedJson(value: unknown, path: Path = []): string {
  const json = toPlainJson(value, path.length);
  return json !== undefined
    ? JSON.stringify(json)
    : write(value, { path: [...path], parents: [], isLiteral: false });
}

/**
 * Parses JSON, and replaces its wrappers by numbers, bigints, dates and bytes. Other wrappers, such
 * as ids, and malformed wrappers stay as they are.
 *
 * @throws {SyntaxError} if the text isn't JSON.
 */
export function decodeExtendedJson(text: string): unknown {
  const value = parseExactly(text);
  const mayHaveWrappers = text.includes("$") || text.includes("\\u0024");
  return mayHaveWrappers ? replaceContainers(value, unwrapPart) : value;
}

/**
 * Whether a value is an object whose fields are encoded and decoded independently of each other.
 */
export function isOrdinaryObject(value: unknown): value is Container {
  return isPlainObject(value) && !hasWrapperShape(value) &&
    !hasSymbolField(value);
}

/** Whether a value is an object such as `{ a: 1 }`, and not an array or an instance of a class. */
export function isPlainObject(
  value: unknown,
): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null ||
    // Test runners such as Jest run a program with an `Object.prototype` of its own.
    (Object.getPrototypeOf(prototype) === null &&
      prototype.constructor?.name === "Object");
}

/**
 * A value for which `JSON.stringify`, which is several times faster than `write`, gives the right
 * text: the value itself, or a copy with wrappers for its dates. Undefined is always safe, so deep
 * values, which may be cycles, are left to `write`.
 */
function toPlainJson(value: unknown, depth: number): unknown {
  if (typeof value === "string" || typeof value === "boolean") return value;
  if (typeof value === "number") {
    return isInSafeRange(value) && !Object.is(value, -0) ? value : undefined;
  }
  if (value === null) return null;
  if (depth > 32) return undefined;
  if (Array.isArray(value)) return toPlainArray(value, depth + 1);
  if (isOrdinaryObject(value)) return toPlainObject(value, depth + 1);
  return isValidDate(value) ? wrapDate(value) : undefined;
}

function toPlainArray(array: unknown[], depth: number): unknown {
  if ("toJSON" in array) return undefined;
  let copy: unknown[] | undefined;
  for (let at = 0; at < array.length; at++) {
    const element = toPlainJson(array[at], depth);
    if (element === undefined) return undefined;
    if (element !== array[at]) (copy ??= [...array])[at] = element;
  }
  return copy ?? array;
}

function toPlainObject(object: Container, depth: number): unknown {
  let copy: Container | undefined;
  for (const name of Object.keys(object)) {
    const field = object[name];
    if (field === undefined) continue;
    const plain = toPlainJson(field, depth);
    if (plain === undefined) return undefined;
    if (plain !== field) (copy ??= { ...object })[name] = plain;
  }
  return copy ?? object;
}

/** Where in a value `write` is. */
interface Place {
  readonly path: (string | number)[];
  /** The objects and arrays around the part. */
  readonly parents: unknown[];
  /** True within an object that has the shape of a wrapper, where a read unwraps nothing. */
  readonly isLiteral: boolean;
}

/** Encodes a part of a value. */
function write(value: unknown, { path, parents, isLiteral }: Place): string {
  const refuse = (what: string) => new UnencodableError(path, what);
  if (!Array.isArray(value) && !isPlainObject(value)) {
    const text = isLiteral
      ? writeBare(value)
      : writeWrapper(value) ?? writeBare(value);
    if (text === undefined) throw refuse(describe(value));
    return text;
  }
  if (parents.includes(value)) throw refuse("an object that contains itself");
  if (path.length >= MAX_DEPTH) {
    throw refuse(`an object or array below ${MAX_DEPTH} others`);
  }
  const inside = {
    path,
    parents,
    isLiteral: isLiteral || hasWrapperShape(value),
  };
  const writePart = (part: unknown, step: string | number) => {
    path.push(step);
    parents.push(value);
    const text = write(part, inside);
    path.pop();
    parents.pop();
    return text;
  };
  if (Array.isArray(value)) return `[${Array.from(value, writePart).join()}]`;
  if (hasSymbolField(value)) throw refuse("an object with a symbol as a key");
  const fields = Object.keys(value).filter((name) => value[name] !== undefined)
    .map((name) => `${JSON.stringify(name)}:${writePart(value[name], name)}`);
  const text = `{${fields.join()}}`;
  const mayBeUnwrapped = inside.isLiteral && !isLiteral;
  if (mayBeUnwrapped && unwrap(parseExactly(text)) !== undefined) {
    throw refuse("an object that looks like an encoded number, date or binary");
  }
  return text;
}

/** Encodes a value without parts as plain JSON; undefined if it wouldn't come back from that. */
function writeBare(value: unknown): string | undefined {
  switch (typeof value) {
    case "number":
      if (Object.is(value, -0)) return "-0";
      if (isInSafeRange(value)) return String(value);
      return Number.isFinite(value) ? value.toExponential() : undefined;
    case "bigint":
      return parseExactly(`${value}`) === value ? `${value}` : undefined;
    case "string":
    case "boolean":
      return JSON.stringify(value);
    default:
      return value === null ? "null" : undefined;
  }
}

function isInSafeRange(value: number): boolean {
  return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
}

/** Encodes a value as a wrapper; undefined if the value needs none, or has none. */
function writeWrapper(value: unknown): string | undefined {
  if (typeof value === "string") return undefined;
  if (typeof value === "number") {
    return Number.isFinite(value) ? undefined : `{"$numberDouble":"${value}"}`;
  }
  if (typeof value === "bigint") {
    const name = BigInt.asIntN(64, value) === value ? "$numberLong" : "$bigint";
    return `{"${name}":"${value}"}`;
  }
  if (isValidDate(value)) {
    return JSON.stringify(wrapDate(value));
  }
  if (isBytes(value)) {
    return `{"$binary":{"base64":"${toBase64(value)}","subType":"00"}}`;
  }
  return undefined;
}

function isValidDate(value: unknown): value is Date {
  return isDate(value) && !Number.isNaN(value.getTime());
}

function wrapDate(date: Date): object {
  const ms = date.getTime();
  return ms >= 0 && ms < YEAR_10000_MS
    ? { $date: new Date(ms).toISOString() }
    : { $date: { $numberLong: `${ms}` } };
}

/** Names a value that `write` can't encode. */
function describe(value: unknown): string {
  if (value === undefined || typeof value === "number") return String(value);
  if (isDate(value) && Number.isNaN(value.getTime())) {
    return "an invalid Date";
  }
  if (typeof value !== "object") return `a ${typeof value}`;
  return `an instance of ${value?.constructor?.name || "a class"}`;
}

function hasSymbolField(object: object): boolean {
  for (const symbol of Object.getOwnPropertySymbols(object)) {
    if (Object.prototype.propertyIsEnumerable.call(object, symbol)) return true;
  }
  return false;
}

/** Unwraps a wrapper, and adds any other part of parsed JSON to the `pending` containers. */
function unwrapPart(part: Container, pending: Container[]): unknown {
  if (hasWrapperShape(part)) return unwrap(part) ?? part;
  pending.push(part);
  return part;
}

/**
 * Reads the wrappers of MongoDB's Extended JSON, in its relaxed, canonical and legacy forms. A
 * wrapper is an object that encodes a type that JSON lacks, such as `{"$numberLong":"42"}`.
 * Collections and indexes both read wrappers here. Each function takes a part of parsed JSON, and
 * returns undefined unless the part is a well-formed wrapper of its kind.
 *
 * Source: https://github.com/mongodb/specifications/tree/master/source/extended-json
 *
 * @module
 */

import { type Container, isContainer } from "./json_text.ts";

/** An ObjectId of MongoDB, as a collection returns it and a query takes it. */
export interface JsonObjectId {
  /** 24 hexadecimal digits. */
  readonly $oid: string;
}

/** A decimal of MongoDB. In an index, it sorts among the numbers, and `1.10` equals `1.1`. */
export interface JsonDecimal {
  /** The number as text, such as `19.90`. */
  readonly $numberDecimal: string;
}

/** A UUID (subtype `04`) or other binary data of MongoDB. An index treats the forms alike. */
export type JsonBinary =
  | { readonly $binary: { readonly base64: string; readonly subType: string } }
  | { readonly $binary: string; readonly $type: string }
  | { readonly $uuid: string };

/** The number ±d.ddd × 10^exponent. `digits` has no leading zeros, so it is empty for 0. */
export interface Decimal {
  readonly isNegative: boolean;
  readonly digits: string;
  readonly exponent: number;
}

type Unwrapped = number | bigint | Date | Uint8Array | undefined;

/** The wrappers for which JavaScript has a type, each with the function that reads its content. */
const READERS = new Map<string | undefined, (content: unknown) => Unwrapped>([
  ["$numberInt", int32Of],
  ["$numberDouble", doubleOf],
  ["$numberLong", int64Of],
  ["$bigint", bigintOf],
  ["$date", dateOf],
  ["$binary", bytesOf],
]);

const INTEGER = /^-?\d+$/;
const DECIMAL = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;
const TIMESTAMP =
  /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d))?)$/;
/** The one format that ECMAScript defines, which is also what dkv writes. */
const ISO_TIMESTAMP = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$/;
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;
export const UUID_SUBTYPE = 4;

/** The number, bigint, date or bytes for which a wrapper stands. */
export function unwrap(json: unknown): Unwrapped {
  const name = onlyNameOf(json);
  return READERS.get(name)?.((json as Container)[name!]);
}

/** Whether an object has only the field of a wrapper that `unwrap` reads, well-formed or not. */
export function hasWrapperShape(json: unknown): boolean {
  return READERS.has(onlyNameOf(json));
}

/** The 12 bytes of a {@linkcode JsonObjectId}, with one character per byte. */
export function objectIdOf(json: unknown): string | undefined {
  const hex = contentOf(json, "$oid");
  return matches(hex, /^[\da-f]{24}$/i) ? fromHex(hex) : undefined;
}

/** The exact value of a {@linkcode JsonDecimal}; a number only for NaN and the infinities. */
export function decimalOf(json: unknown): Decimal | number | undefined {
  const text = contentOf(json, "$numberDecimal");
  if (typeof text !== "string") return undefined;
  if (/^[+-]?nan$/i.test(text)) return NaN;
  if (/^\+?inf(inity)?$/i.test(text)) return Infinity;
  if (/^-inf(inity)?$/i.test(text)) return -Infinity;
  const match = DECIMAL.exec(text);
  if (match === null) return undefined;
  const [, sign, whole, fraction = "", power = "0"] = match;
  const digits = (whole + fraction).replace(/^0+/, "");
  const exponent = Number(power) - fraction.length + digits.length - 1;
  return { isNegative: sign === "-", digits, exponent };
}

/** The subtype and the bytes of a {@linkcode JsonBinary}, with one character per byte. */
export function binaryOf(
  json: unknown,
): { subtype: number; bytes: string } | undefined {
  const uuid = contentOf(json, "$uuid");
  if (matches(uuid, UUID)) {
    return { subtype: UUID_SUBTYPE, bytes: fromHex(uuid.replaceAll("-", "")) };
  }
  const content = contentOf(json, "$binary");
  const [base64, subtype] = content === undefined
    ? pairOf(json, ["$binary", "$type"])
    : pairOf(content, ["base64", "subType"]);
  return isBase64(base64) && matches(subtype, /^[\da-f]{1,2}$/i)
    ? { subtype: parseInt(subtype, 16), bytes: atob(base64) }
    : undefined;
}

function int32Of(content: unknown): number | undefined {
  if (!matches(content, INTEGER)) return undefined;
  const int32 = Number(content) | 0;
  return int32 === Number(content) ? int32 : undefined;
}

function doubleOf(content: unknown): number | undefined {
  const isDouble = matches(content, /^(-?Infinity|NaN)$/) ||
    matches(content, DECIMAL) && Number.isFinite(Number(content));
  return isDouble ? Number(content) : undefined;
}

function int64Of(content: unknown): bigint | undefined {
  if (!matches(content, /^-?0*(?:[1-9]\d{0,18}|0)$/)) return undefined;
  const value = BigInt(content);
  return BigInt.asIntN(64, value) === value ? value : undefined;
}

function bigintOf(content: unknown): bigint | undefined {
  return matches(content, INTEGER) ? BigInt(content) : undefined;
}

function dateOf(content: unknown): Date | undefined {
  if (matches(content, ISO_TIMESTAMP)) return isoDateOf(content);
  let ms: number;
  if (typeof content === "string") ms = timestampMs(content);
  else if (typeof content === "number") ms = content;
  else ms = Number(int64Of(contentOf(content, "$numberLong")));
  const date = new Date(ms);
  return date.getTime() === ms ? date : undefined;
}

/**
 * The date of an `ISO_TIMESTAMP`. `Date` gets only this format, because runtimes differ on other
 * formats. They also differ on days such as 30 February, which are refused.
 */
function isoDateOf(text: string): Date | undefined {
  const date = new Date(text);
  return date.getUTCDate() === Number(text.slice(8, 10)) ? date : undefined;
}

/** The Unix time of a timestamp; NaN if it is malformed. */
function timestampMs(text: string): number {
  const match = TIMESTAMP.exec(text);
  if (match === null) return NaN;
  const [, time, fraction = "", sign, hours = "0", minutes = "0"] = match;
  const local = isoDateOf(`${time}.${fraction.padEnd(3, "0").slice(0, 3)}Z`);
  if (local === undefined) return NaN;
  const offsetMs = (60 * Number(hours) + Number(minutes)) * 60_000;
  return local.getTime() + (sign === "-" ? offsetMs : -offsetMs);
}

function bytesOf(content: unknown): Uint8Array | undefined {
  const [base64, subtype] = pairOf(content, ["base64", "subType"]);
  if (subtype !== "00" || !isBase64(base64)) return undefined;
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/** The name of an object's only field. A field that is `undefined` counts as absent. */
function onlyNameOf(json: unknown): string | undefined {
  if (!isContainer(json) || Array.isArray(json)) return undefined;
  let only: string | undefined;
  for (const name in json) {
    if (json[name] === undefined) continue;
    if (only !== undefined) return undefined;
    only = name;
  }
  return only;
}

/** The value of the field `name`, if the object has no other field. */
function contentOf(json: unknown, name: string): unknown {
  return onlyNameOf(json) === name ? (json as Container)[name] : undefined;
}

/** The values of two fields, if the object has two fields. */
function pairOf(json: unknown, names: readonly [string, string]): unknown[] {
  const isPair = isContainer(json) && Object.keys(json).length === 2;
  return isPair ? names.map((name) => json[name]) : [];
}

function fromHex(hex: string): string {
  return hex.replace(/../g, (byte) => String.fromCharCode(parseInt(byte, 16)));
}

function isBase64(value: unknown): value is string {
  return matches(value, BASE64) && value.length % 4 === 0;
}

function matches(value: unknown, pattern: RegExp): value is string {
  return typeof value === "string" && pattern.test(value);
}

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

import { fromHex } from "../../base/encoding/hex.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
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
  ["$binary", unwrapBinary],
]);

const INTEGER = /^-?\d+$/;
const DECIMAL = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;
/** The date, the time and the start of the fraction are at fixed places. */
const TIMESTAMP =
  /^\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d+)?(?:Z|[+-](?:[01]\d|2[0-3])(?::?[0-5]\d)?)$/;
const FRACTION_START = 20;
const DAYS_IN_MONTH = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
/** The days from 1 March of the year 0 to 1 January 1970. */
const EPOCH_DAYS = 719_468;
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
  return matches(hex, /^[\da-f]{24}$/i) ? toLatin1(fromHex(hex)) : undefined;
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
    return {
      subtype: UUID_SUBTYPE,
      bytes: toLatin1(fromHex(uuid.replaceAll("-", ""))),
    };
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
    (matches(content, DECIMAL) && Number.isFinite(Number(content)));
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
  let ms: number;
  if (typeof content === "string") ms = timestampMs(content);
  else if (typeof content === "number") ms = content;
  else ms = Number(int64Of(contentOf(content, "$numberLong")));
  const date = new Date(ms);
  return date.getTime() === ms ? date : undefined;
}

/**
 * The Unix time of a timestamp; NaN if it is malformed. The parser of `Date` is slower, and
 * runtimes differ on its formats, and on days such as 30 February.
 */
function timestampMs(text: string): number {
  if (!TIMESTAMP.test(text)) return NaN;
  const year = digitsAt(text, 0, 4), month = digitsAt(text, 5, 2);
  const day = digitsAt(text, 8, 2);
  if (!(day >= 1 && day <= daysIn(year, month))) return NaN;
  const zoneStart = text.endsWith("Z")
    ? text.length - 1
    : text.search(/[+-][\d:]+$/);
  const hour = 24 * (daysBefore(year, month) + day - 1) + digitsAt(text, 11, 2);
  const minute = 60 * hour + digitsAt(text, 14, 2) -
    offsetMinutesAt(text, zoneStart);
  let ms = 0;
  for (let at = FRACTION_START; at < FRACTION_START + 3; at++) {
    ms = 10 * ms + (at < zoneStart ? digitsAt(text, at, 1) : 0);
  }
  return 1000 * (60 * minute + digitsAt(text, 17, 2)) + ms;
}

/** The offset with which a timestamp ends: `Z`, `+01`, `+0130` or `+01:30`. */
function offsetMinutesAt(text: string, start: number): number {
  if (text[start] === "Z") return 0;
  const hasMinutes = text.length > start + 3;
  const minutes = 60 * digitsAt(text, start + 1, 2) +
    (hasMinutes ? digitsAt(text, text.length - 2, 2) : 0);
  return text[start] === "-" ? -minutes : minutes;
}

/**
 * The days from 1970 to the start of a month. `Date.UTC` is slower, and takes the years 0 to 99 for
 * 1900 to 1999. Here, a year begins in March, so that a leap day is the year's last day.
 */
function daysBefore(year: number, month: number): number {
  const years = month < 3 ? year - 1 : year, months = (month + 9) % 12;
  const leapDays = Math.floor(years / 4) - Math.floor(years / 100) +
    Math.floor(years / 400);
  // From March on, each five months have 153 days.
  return 365 * years + leapDays + Math.floor((153 * months + 2) / 5) -
    EPOCH_DAYS;
}

/** NaN if there is no such month. */
function daysIn(year: number, month: number): number {
  const isLeap = year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
  return month === 2 && isLeap ? 29 : DAYS_IN_MONTH[month - 1] ?? NaN;
}

/** The number that some decimal digits of a text spell. */
function digitsAt(text: string, start: number, length: number): number {
  let number = 0;
  for (let at = start; at < start + length; at++) {
    number = 10 * number + text.charCodeAt(at) - 0x30;
  }
  return number;
}

function unwrapBinary(content: unknown): Uint8Array | undefined {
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

function isBase64(value: unknown): value is string {
  return matches(value, BASE64) && value.length % 4 === 0;
}

function matches(value: unknown, pattern: RegExp): value is string {
  return typeof value === "string" && pattern.test(value);
}

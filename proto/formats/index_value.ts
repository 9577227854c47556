/**
 * Encodes the values of indexed fields as bytes that sort like the values. Each begins with a byte
 * for its type, and shows where it ends, so values can be joined without a separator.
 *
 * ```text
 *   null      N
 *   boolean   O  0 or 1
 *   number    P  sign and exponent, digits, end     also bigints and decimals: 5 equals 5n
 *   text      Q  escaped UTF-8, 00
 *   date      R  the Unix time in milliseconds, like a number
 *   bytes     S  escaped bytes, 00
 *   binary    T  escaped subtype and bytes, 00      UUIDs, and every other subtype but 0
 *   ObjectId  U  escaped bytes, 00
 * ```
 *
 * In a descending field, all bits of a value are inverted. That reverses the order exactly, because
 * no encoded value is the beginning of another one. The byte for the type then has its highest bit
 * set, so a value shows its own direction.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { isBytes, isDate } from "../../base/realms.ts";
import { isPlainObject } from "./extended_json.ts";
import { binaryOf, decimalOf, objectIdOf, unwrap } from "./json_wrappers.ts";

/** The encoding of null, and of a missing field. */
export const NULL = "N";
const BOOLEAN = "O";
const NUMBER = "P";
const TEXT = "Q";
const DATE = "R";
const BYTES = "S";
const BINARY = "T";
const OBJECT_ID = "U";

/**
 * The first two bytes of a number, as one integer: `ZERO`, `POSITIVE` plus the decimal exponent,
 * or `NEGATIVE` minus the exponent.
 */
const ZERO = 0x8000;
const POSITIVE = 0xc000;
const NEGATIVE = 0x4000;
/** Larger exponents are refused, so that the exponent fits into its two bytes. */
const EXPONENT_MAX = 10_000;
/** As in MongoDB, NaN equals itself, and sorts before all other numbers. */
const NOT_A_NUMBER = "\0\0\xff";
const MINUS_INFINITY = "\0\x01\xff";
const INFINITY = "\xff\xff\0";

/** Matches unless a text is its own escaped UTF-8. */
// deno-lint-ignore no-control-regex
const NEEDS_ENCODING = /[^\x02-\x7f]/;

/**
 * Encodes a part of parsed JSON, whose wrappers are still objects. Returns null for an array, for
 * an object that doesn't wrap a type from the table above, and for a number that is out of range.
 */
export function encodeValue(json: unknown): string | null {
  switch (typeof json) {
    case "string":
      return TEXT + terminatedText(json);
    case "number":
      // A bare number is only infinite if it has overflowed, and then 1e400 would equal 2e400.
      return Number.isFinite(json) ? NUMBER + encodeNumber(json) : null;
    case "bigint": {
      const digits = String(json < 0n ? -json : json);
      return NUMBER + encodeDecimal(json < 0n, digits, digits.length - 1);
    }
    case "boolean":
      return BOOLEAN + (json ? "1" : "0");
    default:
      return json === null ? NULL : encodeWrapper(json);
  }
}

/**
 * Up to this length, a string is inverted character by character. Allocating arrays for the bounds
 * of a query made a page of 20 records take 10 % more CPU time. For a long string, the arrays are
 * better, because each appended character takes an object of its own.
 */
const APPENDED_BYTES_MAX = 32;

/** Inverts all bits. For an encoded value, the result is its encoding in a descending field. */
export function invertBytes(bytes: string): string {
  if (bytes.length > APPENDED_BYTES_MAX) {
    return toLatin1(fromLatin1(bytes).map((byte) => byte ^ 0xff));
  }
  let inverted = "";
  for (let at = 0; at < bytes.length; at++) {
    inverted += String.fromCharCode(bytes.charCodeAt(at) ^ 0xff);
  }
  return inverted;
}

/** The offset after the encoded value that begins at `start`, in a field of either direction. */
export function valueEnd(encoded: string, start: number): number {
  const mask = maskAt(encoded, start);
  switch (typeAt(encoded, start)) {
    case NULL:
      return start + 1;
    case BOOLEAN:
      return start + 2;
    case NUMBER:
    case DATE: {
      const isNegative = (encoded.charCodeAt(start + 1) ^ mask) < ZERO >> 8;
      return after(encoded, (isNegative ? 0xff : 0) ^ mask, start + 3);
    }
    default:
      // The byte 00 ends the value, or in a descending field, the byte ff.
      return after(encoded, mask, start + 1);
  }
}

export function isNullAt(encoded: string, start: number): boolean {
  return typeAt(encoded, start) === NULL;
}

/** The bits that are inverted in each byte of the value that begins at `start`: all or none. */
function maskAt(encoded: string, start: number): number {
  return encoded.charCodeAt(start) >= 0x80 ? 0xff : 0;
}

function typeAt(encoded: string, start: number): string {
  return String.fromCharCode(
    encoded.charCodeAt(start) ^ maskAt(encoded, start),
  );
}

/** What the encodings of all texts that begin with an encoded text share; null for other types. */
export function textPrefixOf(encoded: string): string | null {
  return encoded[0] === TEXT ? encoded.slice(0, -1) : null;
}

/** What the lowest and the highest encoded values with the type of `encoded` begin with. */
export function extremesOfType(
  encoded: string,
): { lowest: string; highest: string } {
  const type = encoded[0]!;
  // NaN is not less than any number.
  const skipsNan = type === NUMBER && encoded !== NUMBER + NOT_A_NUMBER;
  return { lowest: skipsNan ? NUMBER + MINUS_INFINITY : type, highest: type };
}

/**
 * Replaces the bytes 00 and 01 with 01 01 and 01 02. That keeps the order, and frees the byte 00
 * to mark the end.
 */
export function escapeBytes(bytes: string): string {
  return bytes.replaceAll("\x01", "\x01\x02").replaceAll("\0", "\x01\x01");
}

/** The escaped UTF-8 of a text, and the byte 00. */
export function terminatedText(text: string): string {
  return (NEEDS_ENCODING.test(text) ? escapeBytes(utf8Of(text)) : text) + "\0";
}

/** Encodes an object of Extended JSON. Returns null for any other value. */
function encodeWrapper(json: unknown): string | null {
  // Reading millions of digits as a bigint would take seconds, and the exponent of such a number
  // wouldn't fit into its two bytes.
  if (!isPlainObject(json) || Object.values(json).some(isLongText)) return null;
  const value = unwrap(json) ?? decimalOf(json);
  if (value === undefined) return encodeId(json);
  if (typeof value === "number") return NUMBER + encodeNumber(value);
  if (typeof value === "bigint") return encodeValue(value);
  if (isDate(value)) return DATE + encodeNumber(value.getTime());
  if (isBytes(value)) return BYTES + terminated(toLatin1(value));
  const { isNegative, digits, exponent } = value;
  if (Math.abs(exponent) > EXPONENT_MAX) return null;
  return NUMBER + encodeDecimal(isNegative, digits, exponent);
}

/** Encodes an ObjectId, a UUID or other binary data. Returns null for any other value. */
function encodeId(json: unknown): string | null {
  const objectId = objectIdOf(json);
  if (objectId !== undefined) return OBJECT_ID + terminated(objectId);
  const binary = binaryOf(json);
  if (binary === undefined) return null;
  const { subtype, bytes } = binary;
  if (subtype === 0) return BYTES + terminated(bytes);
  return BINARY + terminated(String.fromCharCode(subtype) + bytes);
}

function terminated(bytes: string): string {
  return escapeBytes(bytes) + "\0";
}

function isLongText(value: unknown): boolean {
  return typeof value === "string" &&
    value.length > CLIENT_LIMITS.indexTupleBytesMax;
}

/** Encodes a number by its shortest decimal form, which is what `JSON.stringify` writes. */
function encodeNumber(value: number): string {
  const size = Math.abs(value);
  if (Number.isSafeInteger(size)) {
    const digits = String(size);
    return encodeDecimal(value < 0, digits, digits.length - 1);
  }
  if (Number.isNaN(value)) return NOT_A_NUMBER;
  if (size === Infinity) return value < 0 ? MINUS_INFINITY : INFINITY;
  const [mantissa, exponent] = size.toExponential().split("e");
  return encodeDecimal(value < 0, mantissa!.replace(".", ""), Number(exponent));
}

/** Encodes the number d.ddd × 10^exponent. The first digit is only 0 if the number is 0. */
function encodeDecimal(
  isNegative: boolean,
  digits: string,
  exponent: number,
): string {
  let length = digits.length;
  while (length > 0 && digits[length - 1] === "0") length--;
  if (length === 0) return twoBytes(ZERO) + "\0";
  if (!isNegative) {
    return twoBytes(POSITIVE + exponent) + digits.slice(0, length) + "\0";
  }
  // Among negative numbers, larger and further digits must sort first.
  let inverted = "";
  for (let at = 0; at < length; at++) inverted += 9 - Number(digits[at]);
  return twoBytes(NEGATIVE - exponent) + inverted + "\xff";
}

function twoBytes(value: number): string {
  return String.fromCharCode(value >> 8, value & 0xff);
}

/**
 * The UTF-8 of a text, with one code unit per byte. `TextEncoder` would turn all lone surrogates
 * into the same character, and so make different texts equal.
 */
function utf8Of(text: string): string {
  const next = (point: number, shift: number) => 0x80 | point >> shift & 0x3f;
  let bytes = "";
  for (const character of text) {
    const point = character.codePointAt(0)!;
    if (point < 0x80) bytes += character;
    else if (point < 0x800) {
      bytes += String.fromCharCode(0xc0 | point >> 6, next(point, 0));
    } else if (point < 0x10000) {
      const first = 0xe0 | point >> 12;
      bytes += String.fromCharCode(first, next(point, 6), next(point, 0));
    } else {
      bytes += String.fromCharCode(0xf0 | point >> 18, next(point, 12));
      bytes += String.fromCharCode(next(point, 6), next(point, 0));
    }
  }
  return bytes;
}

/** The offset after the next byte `terminator`; the end of the string if there is none. */
function after(encoded: string, terminator: number, from: number): number {
  return encoded.indexOf(String.fromCharCode(terminator), from) + 1 ||
    encoded.length;
}

/**
 * Encodes the values of indexed fields as bytes that sort like the values. Each begins with a byte
 * for its type, and shows where it ends, so values can be joined without a separator.
 *
 * ```text
 *   null      N
 *   boolean   O  0 or 1
 *   number    P  sign and exponent, digits, end     bigints, too: 5 and 5n are the same value
 *   text      Q  escaped UTF-8, 00
 *   date      R  the Unix time in milliseconds, like a number
 *   bytes     S  escaped bytes, 00
 * ```
 *
 * @module
 */

import { toLatin1 } from "../../base/latin1.ts";
import { LIMITS } from "../../base/limits.ts";
import { isPlainObject, unwrap } from "./extended_json.ts";

/** The encoding of null, and of a missing field. */
const NULL = "N";
const BOOLEAN = "O";
const NUMBER = "P";
const TEXT = "Q";
const DATE = "R";
const BYTES = "S";

/**
 * The first two bytes of a number, as one integer: `ZERO`, `POSITIVE` plus the decimal exponent,
 * or `NEGATIVE` minus the exponent.
 */
const ZERO = 0x8000;
const POSITIVE = 0xc000;
const NEGATIVE = 0x4000;

/** Matches unless a text is its own escaped UTF-8. */
// deno-lint-ignore no-control-regex
const NEEDS_ENCODING = /[^\x02-\x7f]/;
/** Matches every JSON text that has an integer with 16 or more digits, and a few other texts. */
const MAY_HAVE_LONG_INTEGER = /(?:^|[\s:,[-])\d{16}/;
const LONG_INTEGER = /^-?[1-9]\d{15,}$/;

/**
 * Encodes a parsed JSON value; dates, bigints and bytes are objects of Extended JSON. Returns null
 * for any other object, for an array, and for a number that is out of range.
 */
export function encodeValue(value: unknown): string | null {
  switch (typeof value) {
    case "string":
      return TEXT + terminatedText(value);
    case "number":
      return Number.isFinite(value) ? NUMBER + encodeNumber(value) : null;
    case "boolean":
      return BOOLEAN + (value ? "1" : "0");
    default:
      return value === null ? NULL : encodeWrapped(value);
  }
}

/** The offset after the encoded value that begins at `start`. */
export function valueEnd(encoded: string, start: number): number {
  switch (encoded[start]) {
    case NULL:
      return start + 1;
    case BOOLEAN:
      return start + 2;
    case NUMBER:
    case DATE: {
      const isNegative = encoded.charCodeAt(start + 1) < ZERO >> 8;
      return after(encoded, isNegative ? "\xff" : "\0", start + 3);
    }
    default:
      return after(encoded, "\0", start + 1);
  }
}

export function isNullAt(encoded: string, start: number): boolean {
  return encoded[start] === NULL;
}

/** What the encodings of all texts that begin with an encoded text share; null for other types. */
export function textPrefixOf(encoded: string): string | null {
  return encoded[0] === TEXT ? encoded.slice(0, -1) : null;
}

/** The bounds of all encoded values that have the same type as `encoded`. `end` is exclusive. */
export function typeRangeOf(encoded: string): { start: string; end: string } {
  return {
    start: encoded[0]!,
    end: String.fromCharCode(encoded.charCodeAt(0) + 1),
  };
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

/**
 * Like `JSON.parse`, but returns an integer of 16 or more digits as `{"$bigint": digits}`. Rounded
 * to doubles, two 64-bit ids that a program in another language has written could be duplicates.
 *
 * @throws {SyntaxError}
 */
export function parseExactly(json: string): unknown {
  return JSON.parse(
    MAY_HAVE_LONG_INTEGER.test(json) ? wrapLongIntegers(json) : json,
  );
}

/** A reviver of `JSON.parse` could do this, but deeply nested JSON would overflow its stack. */
function wrapLongIntegers(json: string): string {
  let wrapped = "";
  let copied = 0;
  for (let at = 0; at < json.length;) {
    const start = at++;
    if (json[start] === '"') {
      while (at < json.length && json[at] !== '"') {
        at += json[at] === "\\" ? 2 : 1;
      }
      at++;
    } else if (isPartOfNumber(json[start]!)) {
      while (at < json.length && isPartOfNumber(json[at]!)) at++;
      const literal = json.slice(start, at);
      if (!LONG_INTEGER.test(literal)) continue;
      wrapped += `${json.slice(copied, start)}{"$bigint":"${literal}"}`;
      copied = at;
    }
  }
  return wrapped + json.slice(copied);
}

function isPartOfNumber(character: string): boolean {
  return character >= "0" && character <= "9" || "-+.eE".includes(character);
}

/** Encodes an object of Extended JSON. Returns null for any other value. */
function encodeWrapped(json: unknown): string | null {
  // Reading millions of digits as a bigint would take seconds, and the exponent of such a number
  // wouldn't fit into its two bytes.
  if (!isPlainObject(json) || Object.values(json).some(isLongText)) return null;
  const value = unwrap(json);
  if (value === undefined) return null;
  if (value instanceof Date) return DATE + encodeNumber(value.getTime());
  if (typeof value !== "bigint") {
    return `${BYTES}${escapeBytes(toLatin1(value))}\0`;
  }
  const digits = String(value < 0n ? -value : value);
  return NUMBER + encodeDecimal(value < 0n, digits, digits.length - 1);
}

function isLongText(value: unknown): boolean {
  return typeof value === "string" && value.length > LIMITS.indexTupleBytesMax;
}

/** Encodes a finite number by its shortest decimal form, which is what `JSON.stringify` writes. */
function encodeNumber(value: number): string {
  const size = Math.abs(value);
  if (Number.isSafeInteger(size)) {
    const digits = String(size);
    return encodeDecimal(value < 0, digits, digits.length - 1);
  }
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

/** The offset after the next `terminator`; the end of the string if there is none. */
function after(encoded: string, terminator: string, from: number): number {
  return encoded.indexOf(terminator, from) + 1 || encoded.length;
}

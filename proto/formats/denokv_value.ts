/**
 * Encodes the values of Deno KV for the store, and decodes the numbers among them, on which Deno
 * KV's `sum`, `min` and `max` compute. A stored value is one byte with the number of its encoding,
 * followed by its data.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { fromHex, toHex } from "../../base/encoding/hex.ts";

export type DenoKvEncoding = "v8" | "u64" | "bytes";

/** The encodings, in the order of their numbers in KV Connect messages, which begin at 1. */
const ENCODINGS: readonly DenoKvEncoding[] = ["v8", "u64", "bytes"];

export interface DenoKvValue {
  readonly encoding: DenoKvEncoding;
  /** `v8`: a value serialized by V8; `u64`: 8 bytes, little-endian; `bytes`: a `Uint8Array`. */
  readonly data: Uint8Array;
}

/** A number that mutations can compute with. */
export type DenoKvNumber =
  | { readonly type: "number"; readonly value: number }
  | { readonly type: "bigint"; readonly value: bigint }
  | { readonly type: "u64"; readonly value: bigint };

export const U64_BYTES = 8;

/** The number of an encoding in KV Connect messages. */
export function encodingNumber(encoding: DenoKvEncoding): number {
  return ENCODINGS.indexOf(encoding) + 1;
}

/** The inverse of {@linkcode encodingNumber}; null if the number is unknown. */
export function encodingOf(number: number): DenoKvEncoding | null {
  return ENCODINGS[number - 1] ?? null;
}

export function encodeStoredValue({ encoding, data }: DenoKvValue): Uint8Array {
  const stored = new Uint8Array(1 + data.length);
  stored[0] = encodingNumber(encoding);
  stored.set(data, 1);
  return stored;
}

/**
 * Decodes a stored value; its data is a view of `stored`. Values in other formats can exist,
 * because other APIs can write to the same keys: they are treated as `bytes`.
 */
export function decodeStoredValue(stored: Uint8Array): DenoKvValue {
  const encoding = encodingOf(stored[0] ?? 0);
  const isForeign = encoding === null ||
    (encoding === "u64" && stored.length !== 1 + U64_BYTES);
  return isForeign
    ? { encoding: "bytes", data: stored }
    : { encoding, data: stored.subarray(1) };
}

/** Decodes a number; null if the value isn't one. */
export function toDenoKvNumber(
  { encoding, data }: DenoKvValue,
): DenoKvNumber | null {
  switch (encoding) {
    case "u64":
      return data.length === U64_BYTES
        ? { type: "u64", value: viewOf(data).getBigUint64(0, true) }
        : null;
    case "v8":
      return readV8Number(data);
    case "bytes":
      return null;
  }
}

export function fromDenoKvNumber(number: DenoKvNumber): DenoKvValue {
  switch (number.type) {
    case "u64": {
      const data = new Uint8Array(U64_BYTES);
      viewOf(data).setBigUint64(0, number.value, true);
      return { encoding: "u64", data };
    }
    case "number":
      return { encoding: "v8", data: writeV8Double(number.value) };
    case "bigint":
      return { encoding: "v8", data: writeV8Bigint(number.value) };
  }
}

// ------------------------------------------------------------------ V8's serialization format

/** The first byte of serialized data; the version follows. */
const V8_VERSION = 0xff;
/** The version of V8's serialization format that dkv writes. Every V8 since 2020 reads it. */
const WRITTEN_VERSION = 15;
const TAG = { int32: 0x49, uint32: 0x55, double: 0x4e, bigint: 0x5a } as const;
const DIGIT_BYTES = 8;
const NAN_BITS = 0x7ff8000000000000n;

/** Reads a serialized number or bigint; null for other types. */
export function readV8Number(data: Uint8Array): DenoKvNumber | null {
  if (data[0] !== V8_VERSION) return null;
  const version = readVarint(data, 1);
  if (version === null) return null;
  const body = version.end + 1;
  switch (data[version.end]) {
    case TAG.int32: {
      const number = wholeVarint(data, body);
      if (number === null) return null;
      return { type: "number", value: (number >>> 1) ^ -(number & 1) };
    }
    case TAG.uint32: {
      const number = wholeVarint(data, body);
      return number === null ? null : { type: "number", value: number };
    }
    case TAG.double:
      if (data.length !== body + 8) return null;
      return { type: "number", value: viewOf(data).getFloat64(body, true) };
    case TAG.bigint:
      return readV8Bigint(data, body);
    default:
      return null;
  }
}

function readV8Bigint(data: Uint8Array, at: number): DenoKvNumber | null {
  const head = readVarint(data, at);
  if (head === null) return null;
  const isNegative = (head.value & 1) === 1;
  const bytes = head.value >>> 1;
  if (data.length !== head.end + bytes) return null;
  const hex = toHex(Uint8Array.from(data.subarray(head.end)).reverse());
  const magnitude = hex === "" ? 0n : BigInt(`0x${hex}`);
  return { type: "bigint", value: isNegative ? -magnitude : magnitude };
}

function writeV8Double(value: number): Uint8Array {
  const data = new Uint8Array(3 + 8);
  data.set([V8_VERSION, WRITTEN_VERSION, TAG.double]);
  const view = viewOf(data);
  view.setFloat64(3, value, true);
  // The bits of a NaN depend on the processor and on V8's optimizations, but replicas must agree.
  if (Number.isNaN(value)) view.setBigUint64(3, NAN_BITS, true);
  return data;
}

/** V8 expects the magnitude of a bigint as whole 64-bit digits. */
function writeV8Bigint(value: bigint): Uint8Array {
  const isNegative = value < 0n;
  const hex = value === 0n ? "" : (isNegative ? -value : value).toString(16);
  const bytes = Math.ceil(hex.length / 2 / DIGIT_BYTES) * DIGIT_BYTES;
  const head = [V8_VERSION, WRITTEN_VERSION, TAG.bigint];
  let field = bytes * 2 + (isNegative ? 1 : 0);
  for (; field > 127; field >>>= 7) head.push(field & 127 | 128);
  head.push(field);
  const data = new Uint8Array(head.length + bytes);
  data.set(head);
  data.set(fromHex(hex.padStart(bytes * 2, "0")).reverse(), head.length);
  return data;
}

/** Reads a varint of at most 32 bits; null if it is invalid. */
function readVarint(
  data: Uint8Array,
  at: number,
): { value: number; end: number } | null {
  let value = 0;
  for (let shift = 0, i = at; shift < 35; shift += 7, i++) {
    const byte = data[i];
    if (byte === undefined) return null;
    value += (byte & 127) * 2 ** shift;
    if (byte < 128) {
      return value > 0xffffffff ? null : { value, end: i + 1 };
    }
  }
  return null;
}

/** Reads a varint that must end where the data ends. */
function wholeVarint(data: Uint8Array, at: number): number | null {
  const varint = readVarint(data, at);
  return varint?.end === data.length ? varint.value : null;
}

function viewOf(data: Uint8Array): DataView {
  return new DataView(data.buffer, data.byteOffset, data.length);
}

// ------------------------------------------------------------------ versionstamps

export const VERSIONSTAMP_BYTES = 10;

/**
 * Converts a revision to a versionstamp: a latin1 string of 10 bytes, the revision in 8 bytes,
 * big-endian, and `count` in 2 bytes. Versionstamps sort like revisions. The count is 0 for every
 * entry, and only tells apart the commits that took no revision because they only enqueued.
 */
export function toVersionstamp(revision: number, count = 0): string {
  assert(Number.isSafeInteger(revision), `Revision is unsafe: ${revision}`);
  let text = String.fromCharCode(count >> 8, count & 0xff);
  for (let i = 0, rest = revision; i < VERSIONSTAMP_BYTES - 2; i++) {
    text = String.fromCharCode(rest % 256) + text;
    rest = Math.floor(rest / 256);
  }
  return text;
}

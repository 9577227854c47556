/**
 * Converts the keys, values and versionstamps of programs to their forms in the store, and back.
 * The errors match the errors of Deno 2.9.3.
 *
 * A _versionstamp_ is Deno KV's form of a revision: 10 bytes, written as 20 hexadecimal digits.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { types } from "node:util";
import {
  decodeKey,
  encodeKey,
  type KeyPart,
} from "../../proto/formats/denokv_key.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  fromDenoKvNumber,
  toDenoKvNumber,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import { deserializeWith, type KvSerializer } from "./serializer.ts";
import type { KvEntry, KvKey } from "./types.ts";
import type { Entry } from "../calls/result.ts";

/** The longest encoded key. Deno's own client couldn't read or write a longer key. */
const KEY_BYTES_MAX = 2048;
/**
 * A bigint in a key must be below this in magnitude, because its encoding has only one byte for its
 * length.
 */
const BIGINT_END = 1n << 255n * 8n;

/** An unsigned 64-bit integer, which `sum`, `min` and `max` compute with. */
export interface KvU64 {
  /** From 0 to 2^64 - 1. */
  readonly value: bigint;
}

/** Creates a {@linkcode KvU64}. It is `Deno.KvU64` where that exists. */
export const KvU64: new (value: bigint) => KvU64 =
  (globalThis as { Deno?: { KvU64?: new (value: bigint) => KvU64 } }).Deno
    ?.KvU64 ??
    class KvU64 {
      readonly value: bigint;

      constructor(value: bigint) {
        if (typeof value !== "bigint") {
          throw new TypeError(
            `Value must be a bigint: received ${typeof value}`,
          );
        }
        if (BigInt.asUintN(64, value) !== value) {
          throw new RangeError(
            `Value must fit in a 64-bit unsigned integer: received ${value}`,
          );
        }
        this.value = value;
        Object.freeze(this);
      }

      valueOf(): bigint {
        return this.value;
      }

      toString(): string {
        return String(this.value);
      }
    };

/** @throws {TypeError} if it isn't a key. */
export function toKey(key: KvKey): Uint8Array {
  if (!Array.isArray(key)) throw new TypeError("A key must be an array");
  const bytes = encodeKey(Array.from(key, toKeyPart));
  if (bytes.length <= KEY_BYTES_MAX) return bytes;
  throw new TypeError(
    `Key too large: ${bytes.length} bytes, at most ${KEY_BYTES_MAX}`,
  );
}

/** Like {@linkcode toKey}, for a key that is written or checked. */
export function toWrittenKey(key: KvKey): Uint8Array {
  const bytes = toKey(key);
  if (bytes.length === 0) throw new TypeError("Key cannot be empty");
  return bytes;
}

function toKeyPart(part: unknown): KeyPart {
  if (ArrayBuffer.isView(part)) {
    return new Uint8Array(part.buffer, part.byteOffset, part.byteLength);
  }
  switch (typeof part) {
    case "bigint":
      if (-BIGINT_END < part && part < BIGINT_END) return part;
      throw new TypeError("A bigint in a key must have at most 255 bytes");
    case "string":
    case "number":
    case "boolean":
      return part;
    default:
      throw new TypeError(
        `A part of a key must be a string, number, bigint, Uint8Array or boolean, not ${typeof part}`,
      );
  }
}

/**
 * Throws Deno's `TypeError` for an unknown `consistency`. Deno KV checks this value, although it
 * ignores unknown options.
 */
export function checkConsistency(level: unknown): void {
  if (/^(strong|eventual)$/.test(`${level ?? "strong"}`)) return;
  const expected = "expected `strong` or `eventual`";
  throw new TypeError(`unknown variant \`${level}\`, ${expected}`);
}

export function toValue(value: unknown, serializer: KvSerializer): DenoKvValue {
  if (types.isUint8Array(value)) return { encoding: "bytes", data: value };
  if (value instanceof KvU64) {
    return fromDenoKvNumber({ type: "u64", value: value.value });
  }
  return { encoding: "v8", data: serializer.serialize(value) };
}

/**
 * Decodes a stored entry for the program. The prefix of the database must already be removed from
 * its key.
 *
 * @throws {RangeError} if the key or the value can't be read.
 */
export function fromEntry<T>(
  entry: Entry,
  serializer: KvSerializer,
): KvEntry<T> {
  const stored = decodeStoredValue(entry.value);
  const key = decodeKey(entry.keyBytes);
  if (key === null) throw new RangeError("could not decode key");
  const value = stored.encoding === "v8"
    ? deserializeWith(serializer, stored.data)
    : stored.encoding === "u64"
    ? new KvU64(BigInt(toDenoKvNumber(stored)!.value))
    : new Uint8Array(stored.data);
  return {
    key,
    value: value as T,
    versionstamp: versionstampOf(entry.modRevision),
  };
}

/** `count` tells apart the writes that have only enqueued, which take no revision of their own. */
export function versionstampOf(revision: number, count = 0): string {
  return Buffer.from(toVersionstamp(revision, count), "latin1").toString("hex");
}

/**
 * The bytes of a versionstamp; empty for null, which means that the key doesn't exist.
 *
 * @throws {TypeError} if it isn't a versionstamp.
 */
export function versionstampBytes(versionstamp: string | null): Uint8Array {
  if (versionstamp === null || versionstamp === undefined) {
    return new Uint8Array(0);
  }
  if (/^[0-9a-f]{20}$/i.test(versionstamp)) {
    return Buffer.from(versionstamp, "hex");
  }
  throw new TypeError("invalid versionstamp");
}

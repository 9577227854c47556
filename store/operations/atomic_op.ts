/**
 * Atomic operations compute a key's new value from its current one while the log entry is applied,
 * so that clients don't have to read and compare first. In the public API they are called `modify`.
 *
 * ```text
 *   current      function  encoding  operand    new
 *   absent       add       decimal   1          1
 *   41           add       decimal   1          42
 *   41           add       decimal   -100       -59
 *   41           max       decimal   7          41
 *   "41 seats"   add       decimal   1          error
 *   2^63 - 1     add       decimal   1          error
 *   2^64 - 1     add       uint64le  2          1
 *   ab           append    -         cd         abcd
 *   ab           keep      -         -          ab
 *   ab           set       -         cd         cd
 *   absent       keep, set                      error
 * ```
 *
 * Decimal numbers must be in canonical form, as in Redis: no `+`, no `-0`, no leading zeros and no
 * whitespace. This way, equal numbers have equal values, and other text isn't mistaken for a
 * counter.
 *
 * @module
 */
import { fromLatin1 } from "../../base/latin1.ts";
import { unreachable } from "../../base/errors.ts";
import type { Reader, Writer } from "../../base/protobuf.ts";
import { type ErrorResult, errorResult } from "../result.ts";

/** The index is the enum's number in `proto/entry.proto`. */
const FUNCTIONS = [
  "add",
  "min",
  "max",
  "append",
  "keep",
  "set",
  "touch",
] as const;
/** The index is the enum's number in `proto/entry.proto`. */
const ENCODINGS = ["decimal", "uint64le"] as const;

/**
 * How the new value is computed from the current one and the operand. `keep` leaves the value as it
 * is and `set` replaces it, but both fail if the key does not exist: they implement etcd's puts
 * with `ignore_value` and `ignore_lease`. `touch` is `keep` for a caller who doesn't get the value, and so
 * needs no permission to read it.
 */
export type AtomicFunction = typeof FUNCTIONS[number];

/**
 * How value and operand encode a number: as the decimal text of a signed 64-bit integer, whose sum
 * must not overflow, or as an unsigned 64-bit little-endian integer, whose sum wraps around like
 * that of a `Deno.KvU64`.
 */
export type NumberEncoding = typeof ENCODINGS[number];

export interface AtomicOperation {
  readonly type: "atomic";
  readonly key: string;
  readonly function: AtomicFunction;
  /** Ignored by `append`, `keep` and `set`. */
  readonly encoding: NumberEncoding;
  /** A number in that encoding; any bytes for `append` and `set`; empty for `keep`. */
  readonly operand: Uint8Array;
  /** The lease to attach the key to; null keeps the current one, 0n detaches the key. */
  readonly lease: bigint | null;
  /** If the key is then attached to no lease, it expires after this time. */
  readonly ttlMs?: number;
  readonly returnPrevious: boolean;
}

const INT64_MIN = -(2n ** 63n);
const INT64_MAX = 2n ** 63n - 1n;
/** The length of `INT64_MIN` as text. */
const DECIMAL_BYTES_MAX = 20;
const DECIMAL_REGEXP = /^(0|-?[1-9][0-9]*)$/;
const UINT64_BYTES = 8;
/** How much of a key or value is quoted in an error message. */
const SHOWN_BYTES = 40;

/** Returns an error if the operand is invalid regardless of the current value. */
export function checkOperand(operation: AtomicOperation): ErrorResult | null {
  const { encoding, operand } = operation;
  switch (operation.function) {
    case "append":
    case "keep":
    case "touch":
    case "set":
      return null;
    case "add":
    case "min":
    case "max":
      break;
    default:
      unreachable(operation.function);
  }
  if (decode(operand, encoding) !== null) return null;
  return errorResult(
    "MALFORMED",
    `The operand of ${operation.function} is not ${nameOf(encoding)}: ${
      shown(operand, encoding)
    }`,
  );
}

/**
 * Computes the new value. `current` is null if the key does not exist; then the new value is the
 * operand, except for `keep` and `set`. All replicas must get the same bytes or the same error.
 */
export function applyAtomicOperation(
  operation: AtomicOperation,
  { current, valueBytesMax }: {
    current: Uint8Array | null;
    valueBytesMax: number;
  },
): Uint8Array | ErrorResult {
  if (operation.function === "append") {
    return appended(operation, { current, valueBytesMax });
  }
  if (
    operation.function === "keep" || operation.function === "touch" ||
    operation.function === "set"
  ) {
    if (current === null) {
      return errorResult(
        "KEY_NOT_FOUND",
        `Key not found: ${quoted(operation.key)}`,
      );
    }
    return operation.function === "set" ? operation.operand : current.slice();
  }
  const error = checkOperand(operation);
  if (error !== null) return error;
  const { key, encoding, operand } = operation;
  if (current === null) return operand;
  const number = decode(current, encoding);
  if (number === null) {
    return errorResult(
      "VALUE_INVALID",
      `The value of key ${quoted(key)} is not ${nameOf(encoding)}: ${
        shown(current, encoding)
      }`,
    );
  }
  const by = decode(operand, encoding)!;
  switch (operation.function) {
    case "add":
      return sum(operation, [number, by]);
    case "min":
      return by < number ? operand : current.slice();
    case "max":
      return by > number ? operand : current.slice();
  }
}

function sum(
  { key, encoding }: AtomicOperation,
  [number, by]: readonly [bigint, bigint],
): Uint8Array | ErrorResult {
  const total = number + by;
  if (encoding === "uint64le") {
    const bytes = new Uint8Array(UINT64_BYTES);
    new DataView(bytes.buffer).setBigUint64(0, total, true);
    return bytes;
  }
  if (total >= INT64_MIN && total <= INT64_MAX) {
    return fromLatin1(total.toString());
  }
  return errorResult(
    "VALUE_INVALID",
    `The value of key ${
      quoted(key)
    } would overflow a signed 64-bit integer: ${number} + ${by}`,
  );
}

function appended(
  { key, operand }: AtomicOperation,
  { current, valueBytesMax }: {
    current: Uint8Array | null;
    valueBytesMax: number;
  },
): Uint8Array | ErrorResult {
  const before = current?.length ?? 0;
  const length = before + operand.length;
  if (length > valueBytesMax) {
    return errorResult(
      "VALUE_TOO_LARGE",
      `The value of key ${
        quoted(key)
      } would be too large: ${length} bytes, at most ${valueBytesMax}`,
    );
  }
  if (current === null) return operand;
  const bytes = new Uint8Array(length);
  bytes.set(current);
  bytes.set(operand, before);
  return bytes;
}

// ------------------------------------------------------------------ numbers

/** The number that the bytes encode, or null. */
function decode(bytes: Uint8Array, encoding: NumberEncoding): bigint | null {
  if (encoding === "uint64le") {
    if (bytes.length !== UINT64_BYTES) return null;
    const { buffer, byteOffset } = bytes;
    return new DataView(buffer, byteOffset, UINT64_BYTES)
      .getBigUint64(0, true);
  }
  if (bytes.length > DECIMAL_BYTES_MAX) return null;
  const text = String.fromCharCode(...bytes);
  if (!DECIMAL_REGEXP.test(text)) return null;
  const number = BigInt(text);
  return number >= INT64_MIN && number <= INT64_MAX ? number : null;
}

function nameOf(encoding: NumberEncoding): string {
  return encoding === "decimal"
    ? "a 64-bit decimal integer"
    : "an 8-byte integer";
}

function shown(bytes: Uint8Array, encoding: NumberEncoding): string {
  return encoding === "uint64le"
    ? `${bytes.length} bytes`
    : quoted(String.fromCharCode(...bytes.subarray(0, SHOWN_BYTES + 1)));
}

/**
 * Quotes a text, shortened if it is long. Messages must stay Latin-1 because sessions store them,
 * and `JSON.stringify` doesn't add other characters.
 */
function quoted(text: string): string {
  return JSON.stringify(
    text.length > SHOWN_BYTES ? `${text.slice(0, SHOWN_BYTES)}...` : text,
  );
}

// ------------------------------------------------------------------ encoding

/** Writes message AtomicOperation of `proto/entry.proto`. */
export function writeAtomicOperation(
  writer: Writer,
  field: number,
  operation: AtomicOperation,
): void {
  const { key, operand, lease, ttlMs } = operation;
  const start = writer.open(field);
  if (key !== "") writer.latin1(1, key);
  const which = FUNCTIONS.indexOf(operation.function);
  if (which !== 0) writer.int64(2, which);
  const encoding = ENCODINGS.indexOf(operation.encoding);
  if (encoding !== 0) writer.int64(3, encoding);
  if (operand.length !== 0) writer.bytes(4, operand);
  if (lease !== null) writer.sfixed64(5, lease);
  if (operation.returnPrevious) writer.int64(6, 1);
  if (ttlMs !== undefined) writer.int64(7, ttlMs);
  writer.close(start);
}

/**
 * Reads message AtomicOperation of `proto/entry.proto`. Throws `DkvError` MALFORMED if the bytes
 * are invalid or hold a function, an encoding or a field that this version does not know.
 */
export function readAtomicOperation(reader: Reader): AtomicOperation {
  let key = "";
  let which = 0;
  let how = 0;
  let operand: Uint8Array = new Uint8Array(0);
  let lease: bigint | null = null;
  let returnPrevious = false;
  let ttlMs: number | undefined;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) key = reader.latin1();
    else if (tag === 2 << 3) which = reader.int64();
    else if (tag === 3 << 3) how = reader.int64();
    else if (tag === (4 << 3 | 2)) operand = reader.bytes();
    else if (tag === (5 << 3 | 1)) lease = reader.sfixed64();
    else if (tag === 6 << 3) returnPrevious = reader.bool();
    else if (tag === 7 << 3) ttlMs = reader.int64();
    else throw reader.unexpected(tag);
  }
  const name = FUNCTIONS[which];
  if (name === undefined) throw reader.malformed(`function ${which}`);
  const encoding = ENCODINGS[how];
  if (encoding === undefined) throw reader.malformed(`encoding ${how}`);
  return {
    type: "atomic",
    key,
    function: name,
    encoding,
    operand,
    lease,
    ...(ttlMs === undefined ? {} : { ttlMs }),
    returnPrevious,
  };
}

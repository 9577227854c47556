/**
 * Encodes the request messages of `proto/kvstore.proto`.
 *
 * An operation is encoded when it is issued, so the caller can reuse its buffers immediately, and a
 * retry sends the same bytes. Operations are written by hand because they are frequent. The timeout is
 * a varint of fixed width, which each attempt fills in.
 *
 * @module
 */

import { DkvError, unreachable } from "../base/errors.ts";
import type { DenoKvValue } from "../proto/formats/denokv_value.ts";
import { Writer } from "../base/protobuf.ts";
import { MESSAGES } from "./messages.ts";
import type {
  Compare,
  DeleteOperation,
  Key,
  KeyRange,
  Keys,
  ModifyOperation,
  Operation,
  PutOperation,
  Target,
  Transaction,
  Value,
} from "./operation.ts";

/** The numbers that identify a pipelined operation. */
export interface OperationNumbers {
  /** Matches the result to the operation. */
  readonly id: number;
  /** The sequence number of a write; 0 for a read. */
  readonly sequence: number;
  /** The sequence number of a write that must take effect first. */
  readonly after?: number;
}

/**
 * A `PipelineOperation` with tag and length, as it appears in the field `operations` of a
 * `PipelineRequest`. The timeout is its first field, so that {@linkcode setTimeoutMs} finds it.
 */
export type EncodedOperation = Uint8Array<ArrayBuffer>;

/**
 * Larger operations are refused here: a node would end the stream, and with it all its operations.
 */
export const OPERATION_BYTES_MAX = 8 * 1024 * 1024;
/** The largest varint of four bytes. */
const TIMEOUT_MS_MAX = 2 ** 28 - 1;
const INT64_MAX = 2n ** 63n - 1n;

const encoder = new TextEncoder();
const writer = new Writer();

/** Encodes text as UTF-8; returns bytes unchanged. */
export function toBytes(text: string | Uint8Array): Uint8Array {
  return typeof text === "string" ? encoder.encode(text) : text;
}

/** The bounds of `keys` as in the message `Range`: an empty `end` means no upper bound. */
export function toRange(
  target: Keys,
): { start: Uint8Array; end: Uint8Array } {
  if ("prefix" in target) {
    const start = toBytes(target.prefix);
    return { start, end: prefixEnd(start) };
  }
  const { start = "", end = "" } = target.range;
  return { start: toBytes(start), end: toBytes(end) };
}

/** The first key after all keys with this prefix; empty if there is none. */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length--;
  const end = prefix.slice(0, length);
  if (length > 0) end[length - 1] = (end[length - 1] ?? 0) + 1;
  return end;
}

export function encodePut(
  numbers: OperationNumbers,
  put: Omit<PutOperation, "type">,
): EncodedOperation {
  begin(numbers, put.value.length);
  writePut(4, put);
  return finish();
}

export function encodeGet(
  numbers: OperationNumbers,
  get: { key: Key; revision: number; serializable: boolean },
): EncodedOperation {
  begin(numbers);
  const at = writer.open(5);
  writeBytes(1, get.key);
  writeNumber(2, get.revision);
  writer.bool(3, get.serializable);
  writer.close(at);
  return finish();
}

export function encodeDelete(
  numbers: OperationNumbers,
  remove: Omit<DeleteOperation, "type"> & Target,
): EncodedOperation {
  begin(numbers);
  writeDelete(6, remove);
  return finish();
}

export function encodeTransaction(
  numbers: OperationNumbers,
  transaction: Transaction,
): EncodedOperation {
  begin(numbers);
  const at = writer.open(7);
  for (const compare of transaction.compares ?? []) writeCompare(1, compare);
  for (const operation of transaction.then ?? []) writeOperation(2, operation);
  for (const operation of transaction.else ?? []) writeOperation(3, operation);
  writer.close(at);
  return finish();
}

/** An `AtomicWriteRequest`. Keys are those of Deno KV, without the prefix of their database. */
export interface AtomicWrite {
  readonly database: string;
  readonly checks: readonly { key: Uint8Array; versionstamp: Uint8Array }[];
  readonly mutations: readonly {
    readonly key: Uint8Array;
    readonly kind: "set" | "setSuffixed" | "delete" | "sum" | "min" | "max";
    readonly value?: DenoKvValue;
    readonly ttlMs?: number | undefined;
  }[];
}

export function encodeAtomicWrite(
  numbers: OperationNumbers,
  { database, checks, mutations }: AtomicWrite,
): EncodedOperation {
  begin(numbers);
  const at = writer.open(9);
  writeBytes(1, database);
  for (const { key, versionstamp } of checks) {
    const inner = writer.open(2);
    writeBytes(1, key);
    writeBytes(2, versionstamp);
    writer.close(inner);
  }
  for (const { key, kind, value, ttlMs } of mutations) {
    const inner = writer.open(3);
    writeBytes(1, key);
    writeBytes(2, kind);
    writeBytes(3, value?.data ?? "");
    writeBytes(4, value?.encoding ?? "");
    writeTtl(5, ttlMs);
    writer.close(inner);
  }
  writer.close(at);
  return finish();
}

/** Sets the time that the node may take for the next attempt. */
export function setTimeoutMs(
  operation: EncodedOperation,
  timeoutMs: number,
): void {
  const ms = Math.max(1, Math.min(Math.ceil(timeoutMs), TIMEOUT_MS_MAX));
  setTimeoutField(operation, ms);
}

/** Writes a varint of four bytes: protobuf allows more bytes than necessary. */
function setTimeoutField(operation: EncodedOperation, ms: number): void {
  let at = 1;
  while (operation[at++]! > 0x7f); // Skips the length; the timeout's tag follows it.
  operation[at + 1] = ms & 0x7f | 0x80;
  operation[at + 2] = ms >>> 7 & 0x7f | 0x80;
  operation[at + 3] = ms >>> 14 & 0x7f | 0x80;
  operation[at + 4] = ms >>> 21;
}

/** Encodes the last `PipelineRequest` of a client. */
export function encodeEndOfSession(client: Uint8Array): Uint8Array {
  writer.reset();
  writeBytes(1, client);
  writer.bool(4, true);
  return writer.finish();
}

/** Encodes the fields of a `PipelineRequest` that precede the operations. */
export function encodeHead(
  client: Uint8Array,
  doneBelow: number,
): Uint8Array<ArrayBuffer> {
  writer.reset();
  writeBytes(1, client);
  writeNumber(2, doneBelow);
  return writer.finish();
}

/** Encodes a `ListRequest`. */
export function encodeList(
  list: {
    readonly range: KeyRange;
    readonly revision: number;
    readonly limit: number;
    readonly keysOnly: boolean | undefined;
    readonly reverse: boolean;
    readonly serializable: boolean | undefined;
  },
): Uint8Array {
  return MESSAGES.encode("ListRequest", {
    ...list,
    range: toRange(list),
    revision: toInt64(list.revision),
    limit: toInt64(list.limit),
  });
}

/** Encodes a `CountRequest`. */
export function encodeCount(
  count: Keys & { readonly revision: number; readonly serializable: boolean },
): Uint8Array {
  return MESSAGES.encode("CountRequest", {
    ...count,
    range: toRange(count),
    revision: toInt64(count.revision),
  });
}

/** Encodes a `WatchRequest` that creates a watch. */
export function encodeWatch(
  target: Target,
  options: {
    readonly from: number;
    readonly withPrevious?: boolean;
    readonly noPuts?: boolean;
    readonly noDeletes?: boolean;
  },
): Uint8Array {
  const { from, withPrevious, noPuts, noDeletes } = options;
  return MESSAGES.encode("WatchRequest", {
    type: "create",
    watchId: 1, // The only watch on its stream.
    ..."key" in target
      ? { key: toBytes(target.key) }
      : { range: toRange(target) },
    fromRevision: toInt64(from),
    withPrevious,
    noPuts,
    noDeletes,
  });
}

/** Encodes a `GrantRequest`. */
export function encodeGrant(lease: bigint, ttlMs: number): Uint8Array {
  return MESSAGES.encode("GrantRequest", { lease, ttlMs: toInt64(ttlMs) });
}

/** Encodes a `RevokeRequest`, `KeepAliveRequest` or `TimeToLiveRequest`. */
export function encodeLease(lease: bigint, withKeys = false): Uint8Array {
  return MESSAGES.encode("TimeToLiveRequest", {
    lease: toInt64(lease),
    withKeys,
  });
}

/** Encodes a `CompactRequest`. */
export function encodeCompact(revision: number, raise = false): Uint8Array {
  return MESSAGES.encode("CompactRequest", {
    revision: toInt64(revision),
    raise,
  });
}

// ------------------------------------------------------------------ messages

/** What `Writer.open` returned for the current operation. Encoding is synchronous, so there is only one. */
let opened = 0;

/** `bytes`: an estimate of the size, which saves moving a large operation afterwards. */
function begin({ id, sequence, after = 0 }: OperationNumbers, bytes = 0): void {
  writer.reset();
  opened = writer.open(3, bytes + 32);
  writer.int64(3, TIMEOUT_MS_MAX);
  writeNumber(1, id);
  writeNumber(2, sequence);
  writeNumber(8, after);
}

function finish(): EncodedOperation {
  writer.close(opened);
  const bytes = writer.finish();
  if (bytes.length > OPERATION_BYTES_MAX) {
    throw new DkvError(
      "REQUEST_TOO_LARGE",
      `The request is too large: ${bytes.length} bytes, at most ${OPERATION_BYTES_MAX}`,
    );
  }
  setTimeoutField(bytes, 0);
  return bytes;
}

function writePut(field: number, put: Omit<PutOperation, "type">): void {
  const at = writer.open(field, put.key.length + put.value.length + 4);
  writeBytes(1, put.key);
  writeBytes(2, put.value);
  if (put.lease !== undefined) writeLease(3, put.lease);
  writer.bool(4, put.returnPrevious === true);
  writeTtl(6, put.ttlMs);
  writer.close(at);
}

function writeDelete(
  field: number,
  remove: Target & { returnPrevious?: boolean },
): void {
  const at = writer.open(field);
  if ("key" in remove) writeBytes(1, remove.key, { always: true });
  else writeRange(2, remove);
  writer.bool(3, remove.returnPrevious === true);
  writer.close(at);
}

function writeRange(field: number, keys: Keys): void {
  const { start, end } = toRange(keys);
  const at = writer.open(field);
  writeBytes(1, start);
  writeBytes(2, end);
  writer.close(at);
}

function writeOperation(field: number, operation: Operation): void {
  const at = writer.open(field);
  switch (operation.type) {
    case "put":
      writePut(1, operation);
      break;
    case "get": {
      const inner = writer.open(2);
      writeBytes(1, operation.key);
      writer.close(inner);
      break;
    }
    case "delete":
      writeDelete(3, operation);
      break;
    case "list": {
      const inner = writer.open(4);
      writeRange(1, operation);
      writeNumber(3, operation.limit ?? 0);
      writer.bool(4, operation.keysOnly === true);
      writer.bool(5, operation.reverse === true);
      writer.close(inner);
      break;
    }
    case "modify":
      writeModify(5, operation);
      break;
    default:
      unreachable(operation);
  }
  writer.close(at);
}

export const FUNCTIONS = {
  add: 0,
  min: 1,
  max: 2,
  append: 3,
  keep: 4,
  set: 5,
} as const;
export const ENCODINGS = { decimal: 0, uint64le: 1 } as const;

function writeModify(field: number, operation: ModifyOperation): void {
  const at = writer.open(field);
  writeBytes(1, operation.key);
  writeNumber(2, FUNCTIONS[operation.function]);
  if (operation.function === "append" || operation.function === "set") {
    writeBytes(4, operation.operand);
  } else if (
    operation.function === "add" || operation.function === "min" ||
    operation.function === "max"
  ) {
    const { operand, encoding = "decimal" } = operation;
    writeNumber(3, ENCODINGS[encoding]);
    writeBytes(4, encodeNumber(operand, encoding));
  }
  if (operation.lease !== undefined) writeLease(5, operation.lease);
  writer.bool(6, operation.returnPrevious === true);
  writeTtl(7, operation.ttlMs);
  writer.close(at);
}

function encodeNumber(
  operand: number | bigint,
  encoding: keyof typeof ENCODINGS,
): Value {
  if (typeof operand === "number" && !Number.isSafeInteger(operand)) {
    throw new RangeError(`Expected a whole number below 2^53, not ${operand}`);
  }
  const number = BigInt(operand);
  const cut = encoding === "decimal"
    ? BigInt.asIntN(64, number)
    : BigInt.asUintN(64, number);
  if (cut !== number) {
    throw new RangeError(
      `${operand} is out of range for a 64-bit number (${encoding})`,
    );
  }
  if (encoding === "decimal") return number.toString();
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, number, true);
  return bytes;
}

export const RELATIONS = {
  equal: 0,
  notEqual: 1,
  less: 2,
  greater: 3,
} as const;

function writeCompare(field: number, compare: Compare): void {
  const at = writer.open(field);
  writeBytes(1, compare.key);
  writeNumber(2, RELATIONS[compare.relation ?? "equal"]);
  // The field that is present selects the member of the `oneof`, so zeros must be written as well.
  if ("version" in compare) writeNumberAlways(3, compare.version);
  else if ("createRevision" in compare) {
    writeNumberAlways(4, compare.createRevision);
  } else if ("modRevision" in compare) {
    writeNumberAlways(5, compare.modRevision);
  } else if ("value" in compare) {
    writeBytes(6, compare.value, { always: true });
  } else if ("lease" in compare) writeLease(7, compare.lease);
  else unreachable(compare);
  writer.close(at);
}

// ------------------------------------------------------------------ fields

/** TextEncoder is faster for longer strings. */
const SHORT_TEXT = 64;

function writeBytes(
  field: number,
  value: string | Uint8Array,
  { always = false } = {},
): void {
  if (value.length === 0 && !always) return;
  if (typeof value === "string" && value.length <= SHORT_TEXT) {
    writer.string(field, value);
  } else writer.bytes(field, toBytes(value));
}

function writeNumber(field: number, value: number): void {
  if (value !== 0) writeNumberAlways(field, value);
}

function writeNumberAlways(field: number, value: number): void {
  if (!Number.isSafeInteger(value)) {
    throw new RangeError(`Expected a whole number below 2^53, not ${value}`);
  }
  writer.int64(field, value);
}

function writeLease(field: number, lease: bigint): void {
  if (BigInt.asIntN(64, lease) !== lease) {
    throw new RangeError(`${lease} is out of range for a lease id`);
  }
  writer.bigint(field, lease);
}

/** Rounds up, so that no key expires early. The node refuses 0: it must not mean "never". */
function writeTtl(field: number, ttlMs: number | undefined): void {
  if (ttlMs !== undefined) writer.bigint(field, toInt64(Math.ceil(ttlMs)));
}

/** Accepts any number: fractions are dropped, and the node checks the range. */
function toInt64(value: number | bigint): bigint {
  if (typeof value === "bigint") return value;
  const whole = Math.trunc(Math.max(-(2 ** 63), value)) || 0;
  return whole < 2 ** 63 ? BigInt(whole) : INT64_MAX;
}

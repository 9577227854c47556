/**
 * Converts between the messages of `proto/kvstore.proto` and the types of `service/key_value_service.ts`. A
 * function `toX` creates an X from a message, and `fromX` creates a message from an X; `WireX` is
 * the type of the message as proto-loader decodes it: 64-bit numbers as decimal strings, which are
 * exact, bytes as Buffers, and absent fields with their defaults.
 *
 * @module
 */

import { SEQUENCE_MAX } from "../../store/sessions.ts";
import { Buffer } from "node:buffer";
import { createHmac } from "node:crypto";
import type { Caller } from "../../store/caller.ts";
import type {
  AtomicOperation,
  AtomicWriteRequest,
  Compare,
  DeleteOperation,
  Key,
  KeyRange,
  Operation,
  PutOperation,
  StoredEntry,
  TransactRequest,
  WriteId,
} from "../../store/command.ts";
import type { Mutation } from "../../store/denokv_atomic_write.ts";
import { printable } from "../../store/operations/validate.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import type { Result } from "../../store/result.ts";
import { rangeOf } from "../../store/range.ts";

// ------------------------------------------------------------------ messages

/** A 64-bit number: a decimal string in requests, a number or a decimal string in responses. */
export type WireInteger = string | number;

export interface WireRange {
  start: Buffer;
  end: Buffer;
}

export interface WireWriteId {
  client: Buffer;
  sequence: WireInteger;
  doneBelow: WireInteger;
}

export interface WirePut {
  key: Buffer | Key;
  value: Uint8Array;
  lease: WireInteger;
  /** Absent: the key doesn't expire. */
  ttlMs?: WireInteger;
  returnPrevious: boolean;
  writeId: WireWriteId | null;
}

export interface WireGet {
  key: Buffer | Key;
  revision: WireInteger;
  serializable: boolean;
}

/** In a valid request, either `key` or `range` is set. */
export interface WireTarget {
  key?: Buffer;
  range?: WireRange | null;
}

export interface WireDelete extends WireTarget {
  returnPrevious: boolean;
  writeId: WireWriteId | null;
}

export interface WireList {
  range: WireRange | null;
  revision: WireInteger;
  limit: WireInteger;
  keysOnly: boolean;
  reverse: boolean;
  serializable: boolean;
}

export interface WireCompare {
  key: Buffer;
  relation: string;
  version?: WireInteger;
  createRevision?: WireInteger;
  modRevision?: WireInteger;
  value?: Buffer;
  lease?: WireInteger;
}

export interface WireModify {
  key: Buffer;
  function: string;
  encoding: string;
  operand: Uint8Array;
  /** Absent: the key keeps its lease or TTL. */
  lease?: WireInteger;
  ttlMs?: WireInteger;
  returnPrevious: boolean;
}

export interface WireOperation {
  put?: WirePut | null;
  get?: WireGet | null;
  delete?: WireDelete | null;
  list?: WireList | null;
  modify?: WireModify | null;
}

export interface WireTransact {
  compares: WireCompare[];
  then: WireOperation[];
  else: WireOperation[];
  writeId: WireWriteId | null;
}

export interface WireAtomicWrite {
  database: string;
  checks: { key: Buffer; versionstamp: Buffer }[];
  mutations: WireMutation[];
}

interface WireMutation {
  key: Buffer;
  kind: string;
  value: Uint8Array;
  encoding: string;
  ttlMs?: WireInteger;
}

// ------------------------------------------------------------------ requests

/** @throws {DkvError} if a number cannot represent the value exactly. */
export function toInteger(wire: WireInteger, name: string): number {
  const value = Number(wire);
  if (!Number.isSafeInteger(value)) {
    throw new DkvError(
      name.includes("revision") ? "REVISION_INVALID" : "MALFORMED",
      `${name} is out of range: ${wire}, at most ${Number.MAX_SAFE_INTEGER}`,
    );
  }
  return value;
}

export function toLease(wire: WireInteger): bigint {
  return wire === "0" ? 0n : BigInt(wire);
}

function toTtl({ ttlMs }: { ttlMs?: WireInteger }): { ttlMs?: number } {
  return ttlMs === undefined ? {} : { ttlMs: toInteger(ttlMs, "ttl_ms") };
}

/** Keys are strings with one character per byte (latin1), which sort like the bytes. */
export function toKey(bytes: Buffer | Key): Key {
  return typeof bytes === "string" ? bytes : bytes.toString("latin1");
}

/** Names are stored as their UTF-8 bytes, like keys, which gives them the same order as in etcd. */
export function toName(text: string): string {
  return toKey(Buffer.from(text));
}

export function fromName(name: string): string {
  return fromKey(name).toString();
}

export function toRange(wire: WireRange | null | undefined): KeyRange {
  if (wire === null || wire === undefined) return { start: "", end: null };
  const start = toKey(wire.start);
  const end = wire.end.length === 0 ? null : toKey(wire.end);
  if (end === null || end > start) return { start, end };
  throw new DkvError(
    "RANGE_INVERTED",
    `The range is empty: its end ${printable(end)} is not after its start ${
      printable(start)
    }`,
  );
}

/** The range that a request selects. For a single key, it ends at the next possible key. */
export function toTarget(wire: WireTarget): KeyRange {
  if (wire.range !== null && wire.range !== undefined) {
    return toRange(wire.range);
  }
  if (wire.key === undefined) {
    throw new DkvError(
      "MALFORMED",
      "The request has neither a key nor a range",
    );
  }
  const key = toKey(wire.key);
  if (key.length === 0) throw new DkvError("KEY_EMPTY", "The key is empty");
  return rangeOf(key);
}

export function toWriteId(
  wire: WireWriteId | null,
  caller: Caller,
): WriteId | null {
  if (wire === null) return null;
  const client = checkClient(toKey(wire.client));
  return checkWriteId({
    client: sessionOf(client, caller),
    sequence: toInteger(wire.sequence, "sequence"),
    doneBelow: toInteger(wire.doneBelow, "done_below"),
  });
}

/**
 * The session in which the results of a client's writes are kept. Users have different ones even if
 * their clients have equal ids: a repeated write gets the first result, which may contain a value.
 */
export function sessionOf(client: string, caller: Caller): string {
  if (caller.type !== "user") return client;
  return createHmac("sha256", Buffer.from(caller.name, "latin1"))
    .update(client, "latin1").digest("latin1");
}

/**
 * Refuses a `write_id` that would be ignored, because transactions and pipelines have their own
 * ids.
 */
export function refuseWriteId(
  wire: { writeId: WireWriteId | null },
  within: string,
): void {
  if (wire.writeId === null) return;
  throw new DkvError(
    "MALFORMED",
    `A write inside a ${within} must not have a write_id: the ${within} has one`,
  );
}

/** @throws {DkvError} MALFORMED */
export function checkClient(client: string): string {
  if (client.length > 0 && client.length <= LIMITS.clientIdBytesMax) {
    return client;
  }
  throw new DkvError(
    "MALFORMED",
    `The client id has ${client.length} bytes, expected 1 to ${LIMITS.clientIdBytesMax}`,
  );
}

/** @throws {DkvError} MALFORMED */
export function checkWriteId(writeId: WriteId): WriteId {
  const { client, sequence, doneBelow } = writeId;
  checkClient(client);
  const isValid = sequence >= 1 && sequence <= SEQUENCE_MAX &&
    doneBelow >= 0 && doneBelow <= sequence;
  if (!isValid) {
    throw new DkvError(
      "MALFORMED",
      `Invalid write_id: sequence ${sequence} must be from 1 to 2^52 - 1, and done_below ${doneBelow} ` +
        "from 0 to the sequence",
    );
  }
  return writeId;
}

export function toPut(wire: WirePut): PutOperation {
  return {
    type: "put",
    key: toKey(wire.key),
    value: wire.value,
    lease: toLease(wire.lease),
    ...toTtl(wire),
    returnPrevious: wire.returnPrevious,
  };
}

export function toDelete(wire: WireDelete): DeleteOperation {
  return {
    type: "delete",
    range: toTarget(wire),
    returnPrevious: wire.returnPrevious,
  };
}

export function toTransact(wire: WireTransact): TransactRequest {
  return {
    type: "transact",
    compares: wire.compares.map(toCompare),
    then: wire.then.map(toOperation),
    else: wire.else.map(toOperation),
  };
}

/** `nowMs` is the Unix time from which TTLs count. */
export function toAtomicWrite(
  wire: WireAtomicWrite,
  nowMs: number,
): AtomicWriteRequest {
  return {
    type: "atomicWrite",
    database: toName(wire.database),
    checks: wire.checks.map(({ key, versionstamp }) => ({
      key: toKey(key),
      versionstamp: toKey(versionstamp),
    })),
    mutations: wire.mutations.map((one) => toMutation(one, nowMs)),
  };
}

function toMutation(wire: WireMutation, nowMs: number): Mutation {
  const { kind: type, encoding } = wire;
  const key = toKey(wire.key);
  if (type === "delete") return { type, key };
  if (encoding !== "v8" && encoding !== "u64" && encoding !== "bytes") {
    const text = `A mutation has an unknown encoding: ${printable(encoding)}`;
    throw new DkvError("MALFORMED", text);
  }
  const value = { encoding, data: wire.value } as const;
  switch (type) {
    case "set":
    case "setSuffixed": {
      const { ttlMs } = toTtl(wire);
      const expireAtMs = ttlMs === undefined
        ? 0
        : Math.max(1, Math.min(nowMs + ttlMs, Number.MAX_SAFE_INTEGER));
      return { type, key, value, expireAtMs };
    }
    case "sum": {
      const none = new Uint8Array(0);
      return { type, key, value, min: none, max: none, clamp: false };
    }
    case "min":
    case "max":
      return { type, key, value };
    default: {
      const text = `A mutation has an unknown kind: ${printable(type)}`;
      throw new DkvError("MALFORMED", text);
    }
  }
}

const RELATIONS: ReadonlyMap<string, Compare["relation"]> = new Map([
  ["EQUAL", "equal"],
  ["NOT_EQUAL", "notEqual"],
  ["LESS", "less"],
  ["GREATER", "greater"],
]);

function toCompare(wire: WireCompare): Compare {
  const relation = RELATIONS.get(wire.relation);
  if (relation === undefined) {
    throw new DkvError(
      "MALFORMED",
      `A comparison has an unknown relation: ${wire.relation}`,
    );
  }
  return { key: toKey(wire.key), relation, target: toCompareTarget(wire) };
}

function toCompareTarget(wire: WireCompare): Compare["target"] {
  if (wire.version !== undefined) {
    return { type: "version", number: toInteger(wire.version, "version") };
  }
  if (wire.createRevision !== undefined) {
    const number = toInteger(wire.createRevision, "create_revision");
    return { type: "createRevision", number };
  }
  if (wire.modRevision !== undefined) {
    return {
      type: "modRevision",
      number: toInteger(wire.modRevision, "mod_revision"),
    };
  }
  if (wire.value !== undefined) return { type: "value", value: wire.value };
  if (wire.lease !== undefined) {
    return { type: "lease", lease: toLease(wire.lease) };
  }
  throw new DkvError(
    "MALFORMED",
    "A comparison has no target: expected version, create_revision, mod_revision, value or lease",
  );
}

const FUNCTIONS: ReadonlyMap<string, AtomicOperation["function"]> = new Map([
  ["ADD", "add"],
  ["MIN", "min"],
  ["MAX", "max"],
  ["APPEND", "append"],
  ["KEEP", "keep"],
  ["SET", "set"],
]);

const ENCODINGS: ReadonlyMap<string, AtomicOperation["encoding"]> = new Map([
  ["DECIMAL", "decimal"],
  ["UINT64_LE", "uint64le"],
]);

function toModify(wire: WireModify): AtomicOperation {
  const name = FUNCTIONS.get(wire.function);
  const encoding = ENCODINGS.get(wire.encoding);
  if (name === undefined || encoding === undefined) {
    throw new DkvError(
      "MALFORMED",
      name === undefined
        ? `A modify operation has an unknown function: ${wire.function}`
        : `A modify operation has an unknown encoding: ${wire.encoding}`,
    );
  }
  if (name === "keep" && wire.operand.length > 0) {
    throw new DkvError(
      "MALFORMED",
      "A modify operation that keeps the value must not have an operand",
    );
  }
  return {
    type: "atomic",
    key: toKey(wire.key),
    function: name,
    encoding,
    operand: wire.operand,
    lease: wire.lease === undefined ? null : toLease(wire.lease),
    ...toTtl(wire),
    returnPrevious: wire.returnPrevious,
  };
}

function toOperation(wire: WireOperation): Operation {
  const write = wire.put ?? wire.delete;
  if (write) refuseWriteId(write, "transaction");
  if (wire.put) return toPut(wire.put);
  if (wire.delete) return toDelete(wire.delete);
  if (wire.modify) return toModify(wire.modify);
  const read = wire.get ?? wire.list;
  if (!read) {
    throw new DkvError("MALFORMED", "An operation of the transaction is empty");
  }
  if (toInteger(read.revision, "revision") !== 0 || read.serializable) {
    throw new DkvError(
      "MALFORMED",
      "A read inside a transaction must not set revision or serializable",
    );
  }
  if (wire.get) return { type: "get", key: toKey(wire.get.key) };
  const list = wire.list as WireList;
  return {
    type: "list",
    range: toRange(list.range),
    limit: toInteger(list.limit, "limit"),
    keysOnly: list.keysOnly,
    reverse: list.reverse,
  };
}

// ------------------------------------------------------------------ responses

export function fromKey(key: Key): Buffer {
  return Buffer.from(key, "latin1");
}

export function fromLease(lease: bigint): WireInteger {
  return lease === 0n ? 0 : lease.toString();
}

export function fromEntry(entry: StoredEntry) {
  return {
    key: fromKey(entry.key),
    value: entry.value,
    createRevision: entry.createRevision,
    modRevision: entry.modRevision,
    version: entry.version,
    lease: fromLease(entry.lease),
  };
}

export function fromOptionalEntry(entry: StoredEntry | null) {
  return entry === null ? null : fromEntry(entry);
}

export function fromPut(result: Extract<Result, { type: "put" }>) {
  const { revision, version, previous } = result;
  return { revision, version, previous: fromOptionalEntry(previous) };
}

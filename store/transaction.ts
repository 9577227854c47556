/**
 * Transactions: comparisons, the operations to run if all of them are true, and those to run
 * otherwise. This module defines the types and their encoding (`proto/entry.proto`, message
 * Transact); `transaction_apply.ts` executes transactions.
 *
 * @module
 */
import { unreachable } from "../base/errors.ts";
import {
  type AtomicOperation,
  readAtomicOperation,
  writeAtomicOperation,
} from "./operations/atomic_op.ts";
import {
  type Key,
  type KeyRange,
  type RangeOperation,
  readRange,
  readRangeOperation,
  writeRange,
  writeRangeOperation,
} from "./range.ts";
import type { Reader, Writer } from "../base/protobuf.ts";

export type { AtomicOperation } from "./operations/atomic_op.ts";
export type { Key, KeyRange, RangeOperation, StoredEntry } from "./range.ts";

export interface PutOperation {
  readonly type: "put";
  readonly key: Key;
  readonly value: Uint8Array;
  /** The lease to attach the key to; 0n detaches the key. */
  readonly lease: bigint;
  /** The key expires after this time. Only without a lease. */
  readonly ttlMs?: number;
  readonly returnPrevious: boolean;
}

export interface DeleteOperation {
  readonly type: "delete";
  readonly range: KeyRange;
  readonly returnPrevious: boolean;
  /** Outside a transaction: see {@linkcode TransactRequest.deferReads}. */
  readonly deferReads?: true;
}

/** Reads one key. Sees the changes of earlier operations of the same transaction. */
export interface GetOperation {
  readonly type: "get";
  readonly key: Key;
}

/** Reads a range. Sees the changes of earlier operations of the same transaction. */
export interface ListOperation {
  readonly type: "list";
  readonly range: KeyRange;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  /** In descending key order. */
  readonly reverse: boolean;
}

export type Operation =
  | PutOperation
  | DeleteOperation
  | GetOperation
  | ListOperation
  | AtomicOperation
  | RangeOperation
  | TransactRequest;

export type CompareTarget =
  | {
    readonly type: "version" | "createRevision" | "modRevision";
    readonly number: number;
  }
  | { readonly type: "value"; readonly value: Uint8Array }
  | { readonly type: "lease"; readonly lease: bigint };

/**
 * A comparison with one key, or with every key in a range. A key that does not exist has version 0,
 * revisions 0 and lease 0n; every comparison with its value is false.
 */
export interface Compare {
  readonly key: Key;
  /**
   * If set, the comparison must be true for all keys from `key` to `end` (exclusive; null for no
   * upper bound). If there are none, the comparison is made with a key that doesn't exist.
   */
  readonly end?: Key | null;
  readonly relation: "equal" | "notEqual" | "less" | "greater";
  readonly target: CompareTarget;
}

/**
 * Runs `then` if all comparisons are true, otherwise `else`, in one revision. The comparisons of a
 * nested transaction see the state before the outermost one, as in etcd.
 */
export interface TransactRequest {
  readonly type: "transact";
  readonly compares: readonly Compare[];
  readonly then: readonly Operation[];
  readonly else: readonly Operation[];
  /**
   * The results only say where to read ranges and previous entries. So these can have any size, and only
   * the client's node reads them. For the outermost transaction, without a write id.
   */
  readonly deferReads?: true;
}

/** Writes message Put as a field. */
export function writePut(
  writer: Writer,
  field: number,
  put: PutOperation,
): void {
  const opened = writer.open(field, put.key.length + put.value.length + 6);
  if (put.key !== "") writer.latin1(1, put.key);
  if (put.value.length !== 0) writer.bytes(2, put.value);
  if (put.lease !== 0n) writer.sfixed64(3, put.lease);
  writer.bool(4, put.returnPrevious);
  if (put.ttlMs !== undefined) writer.int64(5, put.ttlMs);
  writer.close(opened);
}

export function writeDelete(writer: Writer, operation: DeleteOperation): void {
  writeRange(writer, 1, operation.range);
  if (operation.returnPrevious) writer.int64(2, 1);
  if (operation.deferReads) writer.int64(3, 1);
}

/** Writes the fields of message Transact of `proto/entry.proto`. */
export function writeTransact(writer: Writer, request: TransactRequest): void {
  for (const compare of request.compares) writeCompare(writer, compare);
  for (const operation of request.then) writeOperation(writer, 2, operation);
  for (const operation of request.else) writeOperation(writer, 3, operation);
  if (request.deferReads) writer.int64(4, 1);
}

function writeOperation(
  writer: Writer,
  field: number,
  operation: Operation,
): void {
  const outer = writer.open(field);
  switch (operation.type) {
    case "put":
      writePut(writer, 1, operation);
      break;
    case "delete": {
      const start = writer.open(2);
      writeDelete(writer, operation);
      writer.close(start);
      break;
    }
    case "get": {
      const start = writer.open(3);
      if (operation.key !== "") writer.latin1(1, operation.key);
      writer.close(start);
      break;
    }
    case "list": {
      const start = writer.open(4);
      writeRange(writer, 1, operation.range);
      if (operation.limit !== 0) writer.int64(2, operation.limit);
      if (operation.keysOnly) writer.int64(3, 1);
      if (operation.reverse) writer.int64(4, 1);
      writer.close(start);
      break;
    }
    case "atomic":
      writeAtomicOperation(writer, 5, operation);
      break;
    case "range": {
      const start = writer.open(6);
      writeRangeOperation(writer, operation);
      writer.close(start);
      break;
    }
    case "transact": {
      const start = writer.open(7);
      writeTransact(writer, operation);
      writer.close(start);
      break;
    }
    default:
      unreachable(operation);
  }
  writer.close(outer);
}

/** The index is the enum's number in `proto/entry.proto`. */
const RELATIONS = ["equal", "notEqual", "less", "greater"] as const;

function writeCompare(writer: Writer, compare: Compare): void {
  const start = writer.open(1);
  if (compare.key !== "") writer.latin1(1, compare.key);
  const relation = RELATIONS.indexOf(compare.relation);
  if (relation !== 0) writer.int64(2, relation);
  const { target } = compare;
  switch (target.type) {
    case "version":
      writer.int64(3, target.number);
      break;
    case "createRevision":
      writer.int64(4, target.number);
      break;
    case "modRevision":
      writer.int64(5, target.number);
      break;
    case "value":
      writer.bytes(6, target.value);
      break;
    case "lease":
      writer.sfixed64(7, target.lease);
      break;
    default:
      unreachable(target);
  }
  const { end } = compare;
  if (typeof end === "string") writer.latin1(8, end);
  else if (end === null) writer.int64(9, 1);
  writer.close(start);
}

/** Reads a message whose only field is a string with number 1. */
export function readOneString(reader: Reader): string {
  let text = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) text = reader.latin1();
    else throw reader.unexpected(tag);
  }
  return text;
}

const EMPTY_VALUE = new Uint8Array(0);

export function readPut(reader: Reader): PutOperation {
  let key = "";
  let value = EMPTY_VALUE as Uint8Array;
  let lease = 0n;
  let returnPrevious = false;
  let ttlMs: number | undefined;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    switch (tag) {
      case 1 << 3 | 2:
        key = reader.latin1();
        break;
      case 2 << 3 | 2:
        value = reader.bytes();
        break;
      case 3 << 3 | 1:
        lease = reader.sfixed64();
        break;
      case 4 << 3:
        returnPrevious = reader.bool();
        break;
      case 5 << 3:
        ttlMs = reader.int64();
        break;
      default:
        throw reader.unexpected(tag);
    }
  }
  const put = { type: "put", key, value, lease, returnPrevious } as const;
  return ttlMs === undefined ? put : { ...put, ttlMs };
}

export function readDelete(reader: Reader): DeleteOperation {
  let range: KeyRange = { start: "", end: "" };
  let returnPrevious = false;
  let deferReads = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) range = readRange(reader);
    else if (tag === 2 << 3) returnPrevious = reader.bool();
    else if (tag === 3 << 3) deferReads = reader.bool();
    else throw reader.unexpected(tag);
  }
  const operation = { type: "delete", range, returnPrevious } as const;
  return deferReads ? { ...operation, deferReads } : operation;
}

export function readTransact(reader: Reader): TransactRequest {
  const compares: Compare[] = [];
  const then: Operation[] = [];
  const otherwise: Operation[] = [];
  let deferReads = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 4 << 3) {
      deferReads = reader.bool();
      continue;
    }
    if ((tag & 7) !== 2 || tag >> 3 > 3) throw reader.unexpected(tag);
    const outer = reader.enter();
    if (tag >> 3 === 1) compares.push(readCompare(reader));
    else if (tag >> 3 === 2) then.push(readOperation(reader));
    else otherwise.push(readOperation(reader));
    reader.leave(outer);
  }
  const request = {
    type: "transact",
    compares,
    then,
    else: otherwise,
  } as const;
  return deferReads ? { ...request, deferReads } : request;
}

function readOperation(reader: Reader): Operation {
  let operation: Operation | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if ((tag & 7) !== 2) throw reader.unexpected(tag);
    const outer = reader.enter();
    switch (tag >> 3) {
      case 1:
        operation = readPut(reader);
        break;
      case 2:
        operation = readDelete(reader);
        break;
      case 3:
        operation = { type: "get", key: readOneString(reader) };
        break;
      case 4:
        operation = readList(reader);
        break;
      case 5:
        operation = readAtomicOperation(reader);
        break;
      case 6:
        operation = readRangeOperation(reader);
        break;
      case 7:
        operation = readTransact(reader);
        break;
      default:
        throw reader.unexpected(tag);
    }
    reader.leave(outer);
  }
  if (operation === null) throw reader.malformed("empty operation");
  return operation;
}

function readList(reader: Reader): ListOperation {
  let range: KeyRange = { start: "", end: "" };
  let limit = 0;
  let keysOnly = false;
  let reverse = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) range = readRange(reader);
    else if (tag === 2 << 3) limit = reader.int64();
    else if (tag === 3 << 3) keysOnly = reader.bool();
    else if (tag === 4 << 3) reverse = reader.bool();
    else throw reader.unexpected(tag);
  }
  return { type: "list", range, limit, keysOnly, reverse };
}

function readCompare(reader: Reader): Compare {
  let key = "";
  let relation = 0;
  let target: CompareTarget | null = null;
  let end: Key | null | undefined;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    switch (tag) {
      case 1 << 3 | 2:
        key = reader.latin1();
        break;
      case 2 << 3:
        relation = reader.int64();
        break;
      case 3 << 3:
        target = { type: "version", number: reader.int64() };
        break;
      case 4 << 3:
        target = { type: "createRevision", number: reader.int64() };
        break;
      case 5 << 3:
        target = { type: "modRevision", number: reader.int64() };
        break;
      case 6 << 3 | 2:
        target = { type: "value", value: reader.bytes() };
        break;
      case 7 << 3 | 1:
        target = { type: "lease", lease: reader.sfixed64() };
        break;
      case 8 << 3 | 2:
        end = reader.latin1();
        break;
      case 9 << 3:
        end = reader.bool() ? null : end;
        break;
      default:
        throw reader.unexpected(tag);
    }
  }
  const name = RELATIONS[relation];
  if (name === undefined) throw reader.malformed(`relation ${relation}`);
  if (target === null) throw reader.malformed("comparison without a target");
  return end === undefined
    ? { key, relation: name, target }
    : { key, end, relation: name, target };
}

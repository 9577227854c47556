/**
 * Converts the requests of etcd's API to the operations of the store, and validates them. The order
 * of the checks is etcd's, so that a request with several mistakes gets the same error.
 *
 * The decoder returns a known value of an enum as its name, and an unknown value as a number.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type * as etcd from "../../proto/generated/etcd.ts";
import type { DeleteOperation, TransactRequest } from "../../store/command.ts";
import type {
  Compare,
  Operation,
  Range,
} from "../../proto/generated/kvstore.ts";
import { type Key, keyAfter, type RangeOperation } from "../../store/range.ts";
import { EtcdError } from "./errors.ts";

const SORT_TARGETS = {
  key: "key",
  version: "version",
  create: "createRevision",
  mod: "modRevision",
  value: "value",
} as const;

/**
 * Converts etcd's notation of a range. An empty `rangeEnd` means the single key `key`, and one zero
 * byte means all keys from `key` on.
 */
export function toRange(key: Key, rangeEnd: Key): Range {
  if (rangeEnd === "") return { start: key, end: keyAfter(key) };
  return { start: key, end: rangeEnd === "\0" ? null : rangeEnd };
}

function checkKey({ key }: { key: Key }): void {
  if (key === "") throw new EtcdError("KEY_EMPTY");
}

/**
 * True if the request is valid, and only reads the current entry of one key. Such a request can
 * take a faster path. It may have a limit or a sort order, which don't matter for one key.
 */
export function isPlainGet(request: etcd.RangeRequest): boolean {
  return request.key !== "" && request.rangeEnd === "" &&
    request.revision === 0 && !request.keysOnly && !request.countOnly &&
    typeof request.sortOrder === "string" &&
    typeof request.sortTarget === "string" &&
    request.minModRevision === 0 && request.maxModRevision === 0 &&
    request.minCreateRevision === 0 && request.maxCreateRevision === 0;
}

export function toRangeOperation(request: etcd.RangeRequest): RangeOperation {
  checkKey(request);
  const { sortOrder, sortTarget, maxModRevision, maxCreateRevision } = request;
  if (typeof sortOrder === "number" || typeof sortTarget === "number") {
    throw new EtcdError("invalidSortOption");
  }
  // A negative maximum matches no entry. The store takes no negative bounds, so express this with a
  // minimum revision that no entry reaches.
  const isEmpty = maxModRevision < 0 || maxCreateRevision < 0;
  return {
    type: "range",
    range: toRange(request.key, request.rangeEnd),
    revision: request.revision,
    limit: Math.max(0, request.limit),
    sortOrder,
    sortTarget: SORT_TARGETS[sortTarget],
    keysOnly: request.keysOnly,
    countOnly: request.countOnly,
    modRevisionMin: isEmpty
      ? Number.MAX_SAFE_INTEGER
      : Math.max(0, request.minModRevision),
    modRevisionMax: Math.max(0, maxModRevision),
    createRevisionMin: Math.max(0, request.minCreateRevision),
    createRevisionMax: Math.max(0, maxCreateRevision),
  };
}

/** A put that keeps the current value or lease is a `modify` operation, which reads the entry. */
export function toPutOperation(request: etcd.PutRequest) {
  checkKey(request);
  const { key, value, lease, ignoreValue, ignoreLease } = request;
  const returnPrevious = request.prevKv;
  if (!ignoreValue && !ignoreLease) {
    return { type: "put", key, value, lease, returnPrevious } as const;
  }
  if (ignoreValue && value.length > 0) throw new EtcdError("valueProvided");
  if (ignoreLease && lease !== 0n) throw new EtcdError("leaseProvided");
  return {
    type: "modify",
    key,
    function: ignoreValue ? "touch" : "set",
    encoding: "decimal", // Only the arithmetic functions use the encoding.
    operand: value,
    lease: ignoreLease ? undefined : lease,
    returnPrevious,
  } as const;
}

export function toDeleteOperation(
  request: etcd.DeleteRangeRequest,
): DeleteOperation {
  checkKey(request);
  const range = toRange(request.key, request.rangeEnd);
  return { type: "delete", range, returnPrevious: request.prevKv };
}

/**
 * Converts a transaction, whose lists may each have `operationsMax` elements. As in etcd, the limit
 * of a nested transaction is its parent's limit, minus the length of the parent's longest list.
 */
export function toTransact(
  { compare, success, failure }: etcd.TxnRequest,
  operationsMax: number,
): TransactRequest {
  const operations = Math.max(compare.length, success.length, failure.length);
  if (operations > operationsMax) throw new EtcdError("TOO_MANY_OPERATIONS");
  compare.forEach(checkKey);
  const convert = (operation: etcd.RequestOp) =>
    toOperation(operation, operationsMax - operations);
  const [then, otherwise] = [success.map(convert), failure.map(convert)];
  const compares = compare.map(toCompare);
  return { type: "transact", compares, then, else: otherwise };
}

function toOperation(
  { request }: etcd.RequestOp,
  operationsMax: number,
): Operation {
  // etcd answers an empty operation with this error.
  if (request === null) throw new EtcdError("KEY_NOT_FOUND");
  switch (request.type) {
    case "requestRange":
      return toRangeOperation(request);
    case "requestPut":
      return toPutOperation(request);
    case "requestDeleteRange":
      return toDeleteOperation(request);
    case "requestTxn":
      return toTransact(request, operationsMax);
  }
}

function toCompare(request: etcd.Compare): Compare {
  const { key, rangeEnd, result: relation } = request;
  if (typeof relation === "number") throw unknown("result", relation);
  const compare = { key, relation, ...toTarget(request) };
  if (rangeEnd === "") return compare;
  return { ...compare, end: toRange(key, rangeEnd).end };
}

/**
 * What a comparison examines, and the value that it expects. As in etcd, the value is 0 or empty if
 * the request doesn't set the field that matches its `target`.
 */
function toTarget(compare: etcd.Compare): Omit<Compare, "key" | "relation"> {
  switch (compare.target) {
    case "create":
      return { createRevision: compare.createRevision ?? 0 };
    case "mod":
      return { modRevision: compare.modRevision ?? 0 };
    case "value":
      return { value: compare.value ?? NO_BYTES };
    case "lease":
      return { lease: compare.lease ?? 0n };
    case "version":
      return { version: compare.version ?? 0 };
    default:
      throw unknown("target", compare.target);
  }
}

function unknown(field: string, value: number): DkvError {
  const text = `Unknown ${field} of a comparison: ${value}`;
  return new DkvError("MALFORMED", text);
}

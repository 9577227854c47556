/**
 * Converts between the messages of etcd's API and the operations and results of the store. As in
 * `service/grpc/convert.ts`, a function `toX` creates an X from a message, and `fromX` creates a message
 * from an X.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import { AssertionError, DkvError } from "../../base/errors.ts";
import type {
  Compare,
  Key,
  KeyRange,
  Operation,
  RangeOperation,
  StoredEntry,
  TransactRequest,
} from "../../store/command.ts";
import { fromKey, fromLease, toKey, toLease } from "../grpc/convert.ts";
import { keyAfter } from "../../store/range.ts";

// ------------------------------------------------------------------ messages

/** A 64-bit integer as a decimal string. */
export type Int64 = string;

export interface WireRange {
  key: Buffer;
  range_end: Buffer;
  limit: Int64;
  revision: Int64;
  /** The name of the enum value; a number if it is unknown. */
  sort_order: string | number;
  sort_target: string | number;
  serializable: boolean;
  keys_only: boolean;
  count_only: boolean;
  min_mod_revision: Int64;
  max_mod_revision: Int64;
  min_create_revision: Int64;
  max_create_revision: Int64;
}

export interface WirePut {
  key: Buffer;
  value: Buffer;
  lease: Int64;
  prev_kv: boolean;
  ignore_value: boolean;
  ignore_lease: boolean;
}

export interface WireDelete {
  key: Buffer;
  range_end: Buffer;
  prev_kv: boolean;
}

export interface WireCompare {
  result: string | number;
  target: string | number;
  key: Buffer;
  range_end: Buffer;
  version?: Int64;
  create_revision?: Int64;
  mod_revision?: Int64;
  value?: Buffer;
  lease?: Int64;
}

export interface WireOperation {
  request_range?: WireRange | null;
  request_put?: WirePut | null;
  request_delete_range?: WireDelete | null;
  request_txn?: WireTxn | null;
}

export interface WireTxn {
  compare: WireCompare[];
  success: WireOperation[];
  failure: WireOperation[];
}

// ------------------------------------------------------------------ requests

export const SORT_ORDERS: ReadonlyMap<unknown, RangeOperation["sortOrder"]> =
  new Map(
    [["NONE", "none"], ["ASCEND", "ascend"], ["DESCEND", "descend"]],
  );

export const SORT_TARGETS: ReadonlyMap<unknown, RangeOperation["sortTarget"]> =
  new Map([
    ["KEY", "key"],
    ["VERSION", "version"],
    ["CREATE", "createRevision"],
    ["MOD", "modRevision"],
    ["VALUE", "value"],
  ]);

/**
 * Clamps a number to the safe integers. etcd accepts any 64-bit number as a revision, and one that
 * is higher than all revisions must stay higher.
 */
export function toClamped(wire: Int64): number {
  const { MAX_SAFE_INTEGER: max } = Number;
  return Math.max(-max, Math.min(max, Number(wire)));
}

/** Without `range_end`, a single key; with one zero byte as `range_end`, all keys from `key` on. */
export function toRange(
  wire: { readonly key: Buffer; readonly range_end: Buffer },
): KeyRange {
  const start = toKey(wire.key);
  const end = toEnd(wire.range_end);
  return { start, end: end === undefined ? keyAfter(start) : end };
}

/** Undefined for a single key, null for a range without an upper bound. */
function toEnd(wire: Buffer): Key | null | undefined {
  if (wire.length === 0) return undefined;
  return wire.length === 1 && wire[0] === 0 ? null : toKey(wire);
}

/** True for a read of one key's current entry. Neither a limit nor an order changes its result. */
export function isPlainGet(wire: WireRange): boolean {
  return wire.range_end.length === 0 && wire.revision === "0" &&
    !wire.keys_only && !wire.count_only &&
    wire.min_mod_revision === "0" && wire.max_mod_revision === "0" &&
    wire.min_create_revision === "0" && wire.max_create_revision === "0";
}

export function toRangeOperation(wire: WireRange): RangeOperation {
  const modRevisionMax = toClamped(wire.max_mod_revision);
  const createRevisionMax = toClamped(wire.max_create_revision);
  // No entry has a negative revision, so nothing may match: the lower bound below excludes all.
  const isEmpty = modRevisionMax < 0 || createRevisionMax < 0;
  return {
    type: "range",
    range: toRange(wire),
    revision: toClamped(wire.revision),
    limit: Math.max(0, toClamped(wire.limit)),
    sortOrder: SORT_ORDERS.get(wire.sort_order) ?? "none",
    sortTarget: SORT_TARGETS.get(wire.sort_target) ?? "key",
    keysOnly: wire.keys_only,
    countOnly: wire.count_only,
    modRevisionMin: isEmpty
      ? Number.MAX_SAFE_INTEGER
      : Math.max(0, toClamped(wire.min_mod_revision)),
    modRevisionMax: Math.max(0, modRevisionMax),
    createRevisionMin: Math.max(0, toClamped(wire.min_create_revision)),
    createRevisionMax: Math.max(0, createRevisionMax),
  };
}

/** A put that keeps the current value or lease is a `modify` operation, which reads the entry. */
export function toPutOperation(wire: WirePut) {
  const key = toKey(wire.key);
  const lease = toLease(wire.lease);
  const { value, prev_kv: returnPrevious } = wire;
  if (!wire.ignore_value && !wire.ignore_lease) {
    return { type: "put", key, value, lease, returnPrevious } as const;
  }
  return {
    type: "atomic",
    key,
    function: wire.ignore_value ? "touch" : "set",
    encoding: "decimal",
    operand: value,
    lease: wire.ignore_lease ? null : lease,
    returnPrevious,
  } as const;
}

function toOperation(wire: WireOperation): Operation {
  if (wire.request_range) return toRangeOperation(wire.request_range);
  if (wire.request_put) return toPutOperation(wire.request_put);
  if (wire.request_delete_range) {
    const { prev_kv: returnPrevious } = wire.request_delete_range;
    const range = toRange(wire.request_delete_range);
    return { type: "delete", range, returnPrevious };
  }
  if (wire.request_txn) return toTransact(wire.request_txn);
  throw new AssertionError(
    "A request of a transaction is empty although it was checked",
  );
}

export function toTransact(wire: WireTxn): TransactRequest {
  return {
    type: "transact",
    compares: wire.compare.map(toCompare),
    then: wire.success.map(toOperation),
    else: wire.failure.map(toOperation),
  };
}

const RELATIONS: ReadonlyMap<unknown, Compare["relation"]> = new Map([
  ["EQUAL", "equal"],
  ["GREATER", "greater"],
  ["LESS", "less"],
  ["NOT_EQUAL", "notEqual"],
]);

const EMPTY_VALUE: Uint8Array = new Uint8Array(0);

function toCompare(wire: WireCompare): Compare {
  const relation = RELATIONS.get(wire.result);
  if (relation === undefined) {
    throw new DkvError(
      "MALFORMED",
      `Unknown result of a comparison: ${wire.result}`,
    );
  }
  const compare = { key: toKey(wire.key), relation, target: toTarget(wire) };
  const end = toEnd(wire.range_end);
  return end === undefined ? compare : { ...compare, end };
}

/** Without the field that belongs to the target, etcd compares with 0 or an empty value. */
function toTarget(wire: WireCompare): Compare["target"] {
  switch (wire.target) {
    case "CREATE":
      return {
        type: "createRevision",
        number: toClamped(wire.create_revision ?? "0"),
      };
    case "MOD":
      return {
        type: "modRevision",
        number: toClamped(wire.mod_revision ?? "0"),
      };
    case "VALUE":
      return { type: "value", value: wire.value ?? EMPTY_VALUE };
    case "LEASE":
      return { type: "lease", lease: toLease(wire.lease ?? "0") };
    case "VERSION":
      return { type: "version", number: toClamped(wire.version ?? "0") };
    default:
      throw new DkvError(
        "MALFORMED",
        `Unknown target of a comparison: ${wire.target}`,
      );
  }
}

// ------------------------------------------------------------------ responses

/** As in etcd, an empty field is absent: Go programs can tell the difference. */
export function fromBytes(bytes: Uint8Array): Uint8Array | null {
  return bytes.length === 0 ? null : bytes;
}

/** A `KeyValue` message. */
export function fromEntry(entry: StoredEntry) {
  return {
    key: fromKey(entry.key),
    create_revision: entry.createRevision,
    mod_revision: entry.modRevision,
    version: entry.version,
    value: fromBytes(entry.value),
    lease: fromLease(entry.lease),
  };
}

export function fromOptionalEntry(entry: StoredEntry | null) {
  return entry === null ? null : fromEntry(entry);
}

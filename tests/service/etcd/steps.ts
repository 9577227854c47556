/**
 * The steps of the differential fuzzer. Each is one request, as plain data that can be printed,
 * shrunk and replayed.
 *
 * A request has the fields of `proto/etcd/rpc.proto`. Bytes are latin1 strings; `ab*5` is short for
 * `ababa`. Revisions are decimal strings, or relative, so that a sequence does not depend on the
 * revision at which it starts:
 * `current-3` (the newest revision before the request), `start+2` (the revision at the
 * beginning of the sequence) or `compacted+1` (the latest compaction).
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { readsUsers, type UserCall } from "./auth_requests.ts";
import type { ServiceCall } from "./service_requests.ts";

/** A request's fields. */
export type Request = { [field: string]: Value };
/** What a field may hold. */
export type Value = string | number | boolean | Request | Value[];

/** What a step does. All `Watch` steps of a sequence share one gRPC stream. */
export type Call =
  | `KV.${"Range" | "Put" | "DeleteRange" | "Txn" | "Compact"}`
  | `Lease.Lease${"Grant" | "Revoke" | "KeepAlive" | "TimeToLive" | "Leases"}`
  | UserCall
  | ServiceCall
  | "Watch.create"
  | "Watch.cancel"
  | "Watch.progress";

/** One request. */
export interface Step {
  readonly call: Call;
  readonly request: Request;
  /** Set if the request goes through the HTTP/JSON gateway. */
  readonly isJson?: true;
}

/** What relative revisions refer to. */
export interface Revisions {
  start: number;
  current: number;
  compacted: number;
}

/**
 * The keys of most sequences. At most 12, because etcd's sort is stable only up to that number of
 * entries.
 */
export const KEYS: readonly string[] = [
  "\0",
  "a",
  "a\0",
  "aa",
  "ab",
  "b",
  "c",
  "d\xff",
  "e",
  "\xff",
];

const BYTES_FIELDS = new Set(["key", "range_end", "value"]);
/**
 * `name` is text in the requests about users, and bytes in the requests about locks and elections.
 */
const LOCK_NAME_REGEXP = /^of-?\d+$/;
const REPEATED_REGEXP = /^(.+)\*(\d+)$/;
const RELATIVE_REGEXP = /^(start|current|compacted)([+-]\d+)?$/;

/** Whether a step only reads, so that it may run concurrently with other reads. */
export function isRead({ call, request }: Step): boolean {
  switch (call) {
    case "KV.Range":
    case "Lease.LeaseTimeToLive":
    case "Lease.LeaseLeases":
      return true;
    case "KV.Txn":
      return isReadOnly(request);
    default:
      return isUserCall(call) && readsUsers(call);
  }
}

/** Whether a call is about users and roles. */
export function isUserCall(call: Call): call is UserCall {
  return call.startsWith("Auth.");
}

/** Whether a request names a key that is not one of {@linkcode KEYS}. */
export function hasOtherKey(request: Value): boolean {
  return typeof request === "object" &&
    Object.entries(request).some(([name, value]) =>
      name === "key"
        ? value !== "" && !KEYS.includes(String(value))
        : hasOtherKey(value)
    );
}

/** A request as proto-loader takes it: with binary bytes and absolute revisions. */
export function resolve(request: Request, revisions: Revisions): object {
  return resolved(request, revisions) as object;
}

/** Whether a key is in the range given by `key` and `range_end` of an etcd request. */
export function covers(key: string, rangeEnd: string, wanted: string): boolean {
  if (rangeEnd === "") return wanted === key;
  if (rangeEnd === "\0") return wanted >= key;
  return wanted >= key && wanted < rangeEnd;
}

function resolved(
  value: Value,
  revisions: Revisions,
  field = "",
): unknown {
  if (typeof value === "string") {
    if (BYTES_FIELDS.has(field) || LOCK_NAME_REGEXP.test(value)) {
      const [, text = value, size = value.length] =
        REPEATED_REGEXP.exec(value) ?? [];
      return Buffer.alloc(Number(size), text, "latin1");
    }
    const [, base, plus = "0"] = RELATIVE_REGEXP.exec(value) ?? [];
    return base === undefined
      ? value
      : String(revisions[base as keyof Revisions] + Number(plus));
  }
  if (Array.isArray(value)) {
    return value.map((item) => resolved(item, revisions));
  }
  if (typeof value !== "object") return value;
  return Object.fromEntries(
    Object.entries(value).filter(([name, inner]) =>
      // Left out, as clients do. etcd would take a present but empty one for the end of all keys.
      name !== "range_end" || inner !== ""
    ).map(([name, inner]) => [name, resolved(inner, revisions, name)]),
  );
}

function isReadOnly(txn: Request): boolean {
  const operations = [txn["success"], txn["failure"]].flatMap((list) =>
    Array.isArray(list) ? list as Request[] : []
  );
  return operations.every((operation) =>
    "request_range" in operation ||
    ("request_txn" in operation &&
      isReadOnly(operation["request_txn"] as Request))
  );
}

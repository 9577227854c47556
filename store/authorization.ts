/**
 * The permissions that each request needs. All APIs and all replicas decide with
 * {@linkcode refusalOf}, so a request without a rule here doesn't compile:
 *
 * ```text
 *   request ──▶ service/key_value_service.ts ── is it worth a log entry? ──▶ log ──▶ store.ts, on every replica
 *   read    ──▶ service/key_value_service.ts ── after the state is up to date
 * ```
 *
 * What a request returns counts as much as what it changes: a transaction needs the permissions for
 * both of its branches, and returning a previous value is a read.
 *
 * @module
 */

import { unreachable } from "../base/errors.ts";
import type {
  AtomicOperation,
  LeaseRequest,
  Operation,
  Request,
} from "./command.ts";
import { entryRange } from "../proto/formats/denokv_keys.ts";
import { covers, type Grant } from "./grant.ts";
import type { Key, KeyRange } from "./range.ts";
import { type ErrorResult, errorResult } from "./result.ts";
import type { PutOperation, TransactRequest } from "./transaction.ts";

/** What a caller wants to do: change something with a command, or one of these. */
export type Access =
  | Request
  /** Read, count or watch the keys of a range. */
  | { readonly type: "read"; readonly range: KeyRange }
  /** Learn which keys are attached to a lease. */
  | { readonly type: "readLease"; readonly lease: bigint }
  /** Renew or revoke a lease, or grant one with 0n. See {@linkcode accessOf}. */
  | { readonly type: "useLease"; readonly lease: bigint }
  | { readonly type: "listLeases" }
  /** Learn something about a database but its keys, such as its revision. */
  | { readonly type: "inspect" }
  /** Read the roles of a user or the permissions of a role. */
  | { readonly type: "readUser"; readonly user: string }
  | { readonly type: "readRole"; readonly role: string }
  /** Learn something that any user may know, such as the members of the cluster. */
  | { readonly type: "look" }
  /** Learn when a lease expires. */
  | { readonly type: "inspectLease" }
  /** Everything else. `action` completes "has no permission to". */
  | { readonly type: "administer"; readonly action: string };

/** True if the access reads or changes the keys, leases or history of a database. */
export function usesData({ type }: Access): boolean {
  return !WITHOUT_DATA.has(type);
}

const WITHOUT_DATA: ReadonlySet<Access["type"]> = new Set([
  "administer",
  "changeCatalogue",
  "changeUsers",
  "endSessions",
  "identify",
  "inspect",
  "look",
  "readRole",
  "readUser",
  "restore",
]);

/** What the rules need to know about leases. */
export interface LeaseRules {
  ids(): readonly bigint[];
  keys(lease: bigint): readonly Key[];
  /** True if the user may write all keys that are attached to the lease. */
  isWritable(lease: bigint, grant: Grant): boolean;
}

/**
 * The access that a node checks before it proposes a request. As in etcd 3.5.30, replicas check less for
 * leases: only that a revocation deletes no forbidden key.
 */
export function accessOf(request: Request): Access {
  switch (request.type) {
    case "grant":
      return { type: "useLease", lease: 0n };
    case "keepAlive":
    case "revoke":
      return { type: "useLease", lease: request.lease };
    default:
      return request;
  }
}

/** The error if the user may not do this, otherwise null. */
export function refusalOf(
  access: Access,
  grant: Grant,
  leases: LeaseRules,
): ErrorResult | null {
  if (access.type === "revoke" && !isWithinWritable(access, leases)) {
    const text =
      `The user has no permission to write all keys of lease ${access.lease}`;
    return errorResult("PERMISSION_DENIED", text);
  }
  if (grant.isRoot) return null;
  switch (access.type) {
    case "put":
    case "delete":
      return refusalOfOperation(access, grant, leases);
    case "transact":
      return refusalOfOperation(access, grant, leases) ??
        refusalOfDatabase(grant);
    case "read":
      return grant.refusal("read", access.range);
    case "readLease":
      return refusalOfKeysOf([access.lease], grant, leases);
    case "listLeases":
      return refusalOfDatabase(grant) ??
        refusalOfKeysOf(leases.ids(), grant, leases);
    case "revoke":
      return refusalOfLease(access.lease, grant, leases);
    case "useLease":
      return refusalOfLeases(grant) ??
        refusalOfLease(access.lease, grant, leases);
    case "readUser":
      return access.user === grant.user
        ? null
        : grant.denied("read other users");
    case "readRole":
      return grant.roles.includes(access.role)
        ? null
        : grant.denied("read roles of others");
    case "inspect":
    case "inspectLease":
      return refusalOfDatabase(grant);
    case "look":
    case "grant":
    case "keepAlive":
      return null;
    case "administer":
      return grant.denied(access.action);
    case "changeUsers":
      return grant.denied("change users and roles");
    case "changeCatalogue":
      return grant.denied("change databases");
    case "restore":
      return grant.denied("restore a backup");
    case "compact":
      return grant.denied("compact the history");
    case "atomicWrite":
      return refusalOfDenoKv(access.database, grant);
    case "identify":
    case "endSessions":
      // Only nodes send them, for themselves.
      return grant.denied(`send ${access.type}`);
    default:
      return unreachable(access);
  }
}

/** The checks and sums of an atomic write also read. */
function refusalOfDenoKv(database: string, grant: Grant): ErrorResult | null {
  const range = entryRange(database);
  const refusal = grant.refusal("read", range) ?? grant.refusal("write", range);
  return refusal && grant.denied(`write to the Deno KV database ${database}`);
}

/** The error names neither the forbidden key nor its lease. */
function refusalOfKeysOf(
  ids: readonly bigint[],
  grant: Grant,
  leases: LeaseRules,
): ErrorResult | null {
  const isReadable = (key: Key) => grant.refusal("read", oneKey(key)) === null;
  return ids.every((lease) => leases.keys(lease).every(isReadable))
    ? null
    : grant.denied("read all keys of a lease");
}

function refusalOfDatabase(grant: Grant): ErrorResult | null {
  return grant.mayUse() ? null : grant.denied("do anything");
}

function refusalOfLeases(grant: Grant): ErrorResult | null {
  return grant.mayUseLeases ? null : grant.denied("use leases");
}

function isWithinWritable(
  { lease, writable }: LeaseRequest,
  leases: LeaseRules,
): boolean {
  return writable === undefined ||
    leases.keys(lease).every((key) => covers(writable, oneKey(key)));
}

function refusalOfOperation(
  operation: Operation | TransactRequest,
  grant: Grant,
  leases: LeaseRules,
): ErrorResult | null {
  switch (operation.type) {
    case "put":
    case "atomic":
      return refusalOfPut(operation, grant, leases);
    case "delete": {
      const { range, returnPrevious } = operation;
      return grant.refusal("write", range) ??
        (returnPrevious ? grant.refusal("read", range) : null);
    }
    case "get":
      return grant.refusal("read", oneKey(operation.key));
    case "list":
    case "range":
      return grant.refusal("read", operation.range);
    case "transact": {
      for (const { key, end = key + "\0" } of operation.compares) {
        const refusal = grant.refusal("read", { start: key, end });
        if (refusal !== null) return refusal;
      }
      for (const one of [...operation.then, ...operation.else]) {
        const refusal = refusalOfOperation(one, grant, leases);
        if (refusal !== null) return refusal;
      }
      return null;
    }
    default:
      return unreachable(operation);
  }
}

function refusalOfPut(
  put: PutOperation | AtomicOperation,
  grant: Grant,
  leases: LeaseRules,
): ErrorResult | null {
  const key = oneKey(put.key);
  // The result of an atomic operation has the new value, which depends on the current one.
  const reads = put.returnPrevious ||
    put.type === "atomic" && put.function !== "set" && put.function !== "touch";
  return grant.refusal("write", key) ??
    (reads ? grant.refusal("read", key) : null) ??
    (put.lease ? refusalOfLease(put.lease, grant, leases) : null);
}

/**
 * Who attaches a key to a lease, or revokes the lease, can delete all of its keys. The error doesn't
 * name them.
 */
function refusalOfLease(
  lease: bigint,
  grant: Grant,
  leases: LeaseRules,
): ErrorResult | null {
  return leases.isWritable(lease, grant)
    ? null
    : grant.denied(`write all keys of lease ${lease}`);
}

function oneKey(key: Key): KeyRange {
  return { start: key, end: key + "\0" };
}

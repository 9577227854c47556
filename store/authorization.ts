/**
 * Decides whether a user has the permissions for a request, from the request's footprint
 * (`store/users/footprint.ts`). All APIs and all replicas decide with {@linkcode refusalOf}. A
 * write is checked twice: by the client's node, so that a forbidden write costs no log entry, and
 * by every replica that applies it, because the permissions may have changed in between. A read is
 * checked once, after the node's state is up to date.
 *
 * A transaction needs the permissions for both of its branches. A write that returns the previous
 * value also needs the permission to read.
 *
 * To use leases, a user needs the permission to write some keys of the database. To see the
 * database's revision, a user needs any permission in that database. As in etcd, the database
 * `default` has neither rule, except for users who belong to other databases.
 *
 * A command in the log names its user, at the cost of a few bytes. So the log decides whether a
 * write or a change of roles comes first, and all replicas decide alike.
 *
 * @module
 */

import type { Steps } from "../base/resources/scheduler.ts";
import type { StepTimer } from "../base/resources/step_timer.ts";
import { KEYS_PER_STEP, stepsOf, WORK } from "../base/resources/work.ts";
import { isBookkeeping } from "../proto/formats/bookkeeping.ts";
import type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
import { entryRange } from "../proto/formats/denokv_keys.ts";
import {
  type Access,
  accessesOf,
  findIn,
  type Footprint,
  rangeOfAccess,
  someOf,
  type StoreAccess,
} from "./users/footprint.ts";
import type { MaybeSteps } from "./budgets/maybe_steps.ts";
import type { Privileges } from "./users/privileges.ts";
import type { Leases } from "./deadlines/leases.ts";
import { type Key, overlap, rangeOf } from "./range.ts";
import { type ErrorResult, errorResult } from "./result.ts";
import { INDEX_KEYS, prefixRange } from "./indexes/layout.ts";

/** The accesses that touch no keys, leases or history, and so are allowed during a restore. */
const WITHOUT_DATA: ReadonlySet<Access["type"]> = new Set([
  "administer",
  "backUp",
  "inspect",
  "look",
  "readRole",
  "readUser",
]);

/** True if a request reads or changes the keys, leases or history of a database. */
export function usesData(footprint: Footprint): boolean {
  return someOf(footprint, ({ type }) => !WITHOUT_DATA.has(type));
}

/**
 * What the check of a request looks at: the user's permissions, and the current keys and leases.
 */
export interface Rules {
  readonly privileges: Privileges;
  readonly leases: Pick<Leases, "isWithin" | "size">;
  readonly keys: {
    find(key: Key): { readonly lease: LeaseOrDeadline } | undefined;
  };
  /**
   * True if a replica is applying the request from the log, and false before the request is
   * proposed. As in etcd 3.5.30, a replica skips the permission checks for granting and renewing
   * leases. It still checks that a revocation deletes no key that the user may not write.
   */
  readonly isApplying: boolean;
  readonly timer: StepTimer;
}

/**
 * The error if the user may not do this, otherwise null. The check may pause between the leases
 * that a write uses, so it never pauses for a read, or for a write with at most one lease.
 */
export function refusalOf(
  footprint: Footprint,
  rules: Rules,
): MaybeSteps<ErrorResult | null> {
  const reserved = findIn(footprint, refusalOfIndexKeys);
  if (reserved !== null || rules.privileges.isRoot) return reserved;
  return footprint.type === "all" || footprint.type === "either"
    ? refusalOfEach(accessesOf(footprint), withEachLeaseOnce(rules))
    : refusalOfAccess(footprint, rules);
}

function* refusalOfEach(
  accesses: readonly Access[],
  rules: Rules,
): Steps<ErrorResult | null> {
  const meter = stepsOf(KEYS_PER_STEP, rules.timer);
  let lookups = 0;
  for (const access of accesses) {
    if (needsLookup(access) && lookups++ > 0 && meter(WORK.lookup)) yield;
    const refusal = refusalOfAccess(access, rules);
    if (refusal !== null) return refusal;
  }
  return null;
}

/** True if the check of an access may look up a lease's keys, or the lease of a renamed key. */
function needsLookup(access: Access): boolean {
  if (access.type !== "store") return "lease" in access;
  const { key, lease, from = key } = access;
  return lease !== 0n || from !== key;
}

/** Thousands of puts may have the same lease, and each search of its keys may read the disk. */
function withEachLeaseOnce(rules: Rules): Rules {
  const { leases } = rules;
  const known = new Map<LeaseOrDeadline, boolean>();
  const isWithin: Leases["isWithin"] = (lease, writable) =>
    known.getOrInsertComputed(lease, () => leases.isWithin(lease, writable));
  return { ...rules, leases: { size: leases.size, isWithin } };
}

/**
 * Refuses a range with keys of secondary indexes, even for root. These keys contain the fields of
 * records, but don't begin with the records' prefix, so no permission could protect them.
 */
function refusalOfIndexKeys(access: Access): ErrorResult | null {
  const range = rangeOfAccess(access);
  if (range === null || !isBookkeeping(range.start)) return null;
  if (!INDEX_KEYS.some((keys) => overlap(keys, range))) return null;
  const text = "The keys in which the store keeps its indexes are reserved";
  return errorResult("MALFORMED", text);
}

function refusalOfAccess(access: Access, rules: Rules): ErrorResult | null {
  const { privileges, isApplying } = rules;
  switch (access.type) {
    case "store":
      return refusalOfStore(access, rules);
    case "delete":
      return privileges.refusal("write", access.range);
    case "read":
    case "compare":
      return privileges.refusal("read", access.range);
    case "return":
      return privileges.refusal("read", access.selection.range);
    case "useDenoKv":
      return refusalOfDenoKv(access.database, privileges);
    case "useQueue":
      return privileges.refusal("write", prefixRange(access.queue));
    case "changeIndex":
      return privileges.refusal("read", access.range) ??
        privileges.refusal("write", access.range);
    case "grantLease":
      return refusalOfLeases(rules);
    case "renewLease":
      return refusalOfLeases(rules) ??
        (isApplying ? null : refusalOfLease(access.lease, rules));
    case "revokeLease":
      return refusalOfLeases(rules) ?? refusalOfLease(access.lease, rules);
    case "readLeased":
      return refusalOfLeased(access.keys, privileges);
    case "readUser":
      return access.user === privileges.user
        ? null
        : privileges.denied("read other users");
    case "readRole":
      return privileges.roles.includes(access.role)
        ? null
        : privileges.denied("read roles of others");
    // Facts about a database other than its keys, such as its revision or when a lease expires.
    case "inspect":
    case "inspectData":
      return refusalOfDatabase(privileges);
    // What any user may know, such as the members of the cluster.
    case "look":
      return null;
    case "backUp":
      return privileges.mayBackUp ? null : privileges.denied("read a backup");
    case "administer":
      return privileges.denied(access.action);
  }
}

function refusalOfStore(
  { key, lease, from }: StoreAccess,
  rules: Rules,
): ErrorResult | null {
  const { privileges, keys, leases } = rules;
  // A rename gives the new key the lease of the old key. So the user needs the same permission as
  // for attaching a key to that lease. `writable` is null if the user may write all keys.
  const mayRefuseLease = privileges.writable !== null && leases.size > 0;
  const moved = from === undefined || from === key || !mayRefuseLease
    ? undefined
    : keys.find(from);
  const attached = moved?.lease ?? lease;
  return privileges.refusal("write", rangeOf(key)) ??
    (from === undefined ? null : privileges.refusal("read", rangeOf(from)) ??
      privileges.refusal("write", rangeOf(from))) ??
    (attached === 0n ? null : refusalOfLease(attached, rules));
}

/**
 * An atomic write needs the permission to read and to write the whole Deno KV database, because its
 * checks and sums reveal stored values.
 */
function refusalOfDenoKv(
  database: string,
  privileges: Privileges,
): ErrorResult | null {
  const range = entryRange(database);
  const refusal = privileges.refusal("read", range) ??
    privileges.refusal("write", range);
  return refusal &&
    privileges.denied(`write to the Deno KV database ${database}`);
}

/**
 * Refuses unless the user may read all these keys of a lease. The error names neither the forbidden
 * key nor the lease, since that would reveal what the user may not read.
 */
function refusalOfLeased(
  keys: readonly Key[],
  privileges: Privileges,
): ErrorResult | null {
  const isReadable = (key: Key) =>
    privileges.refusal("read", rangeOf(key)) === null;
  return keys.every(isReadable)
    ? null
    : privileges.denied("read all keys of a lease");
}

function refusalOfDatabase(privileges: Privileges): ErrorResult | null {
  return privileges.mayUse() ? null : privileges.denied("do anything");
}

function refusalOfLeases(
  { privileges, isApplying }: Rules,
): ErrorResult | null {
  return isApplying || privileges.mayUseLeases
    ? null
    : privileges.denied("use leases");
}

/**
 * Refuses unless the user may write all keys of a lease. Revoking a lease deletes all its keys, and
 * renewing it keeps them alive; as in etcd, attaching a key needs the same permission. The error
 * doesn't name the keys, which the user may not know.
 */
function refusalOfLease(
  lease: LeaseOrDeadline,
  { privileges, leases }: Rules,
): ErrorResult | null {
  return privileges.writable === null ||
      leases.isWithin(lease, privileges.writable)
    ? null
    : privileges.denied(`write all keys of lease ${lease}`);
}

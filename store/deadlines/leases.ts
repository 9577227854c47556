/**
 * Leases. A lease ends unless its client keeps it alive, and the keys that are attached to it are
 * then deleted. This module keeps the deadlines, in log time. The key index has the keys of each
 * lease, and `store/deletes/expiry.ts` deletes them.
 *
 * A key with a TTL has no lease, but a deadline (`proto/formats/deadline.ts`).
 *
 * @module
 */
import sortedBtree from "sorted-btree";
import type { Steps } from "../../base/resources/scheduler.ts";
import { pathOf } from "../../proto/formats/bookkeeping.ts";
import { isLease, type LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import { positionOfLatin1 } from "../../proto/formats/shard_layout.ts";
import { assert } from "../../base/errors.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import { endOf, type Key, rangeOf } from "../range.ts";
import { covering } from "../users/privileges.ts";
import { type ErrorResult, errorResult, type Result } from "../result.ts";
import type { RestoredLease } from "../../proto/generated/entry.ts";
import type { GrantRequest, Range } from "../../proto/generated/kvstore.ts";
import type { LogPosition } from "../command.ts";
import type { LeaseRow, Rows } from "../rows.ts";
import type { Digest } from "../verification/digest.ts";
import { SegmentedMap } from "../../base/collections/segmented_map.ts";
import { WORK } from "../../base/resources/work.ts";
import type { StoreLimits } from "../limits.ts";

/**
 * The package is a CommonJS module, so the class is the property `default` of its default export.
 */
const BTree = sortedBtree.default;

/**
 * Leases with the same deadline are sorted by id, so that they end in the same order on all
 * replicas.
 */
function compareDeadlines(a: LeaseRow, b: LeaseRow): number {
  return a.deadlineMs - b.deadlineMs ||
    (a.lease < b.lease ? -1 : a.lease > b.lease ? 1 : 0);
}

/**
 * The size of the lease ids that the store chooses. Larger ids don't fit into JavaScript's numbers,
 * and some generated clients throw on them.
 */
const ID_BITS = 53;
/**
 * 2^64 divided by the golden ratio. The upper bits of its products with consecutive numbers are far
 * apart (Fibonacci hashing).
 */
const MULTIPLIER = 0x9e3779b97f4a7c15n;

/**
 * The `deadlineMs` of an ending lease, by the cause of its end. Rows and backups thus carry that
 * state, and these leases sort before all others.
 */
const ENDING_MS = { revoked: -2, expired: -1 } as const;

export function unknownLease(lease: bigint): ErrorResult {
  return errorResult("LEASE_NOT_FOUND", `Lease not found: ${lease}`);
}

/** The leases in memory. It writes no rows, so it can be loaded before there is a store. */
export class LeaseIndex {
  readonly byId = new SegmentedMap<bigint, LeaseRow>();
  /** The same leases, sorted by deadline. */
  readonly byDeadline = new BTree<LeaseRow, undefined>(
    undefined,
    compareDeadlines,
  );

  insert(row: LeaseRow): void {
    this.byId.set(row.lease, row);
    this.byDeadline.set(row, undefined);
  }
}

/** What {@linkcode Leases} needs from the store. */
export interface LeasesNeeds {
  readonly index: Pick<KeyIndex, "leased">;
  readonly rows: Pick<Rows, "putLease" | "removeLease">;
  readonly limits: Pick<StoreLimits, "leasesMax">;
  readonly digest: Digest;
  readonly stepBudget: Pick<StepBudget, "meter">;
  /** The number of shards with which the database was created; undefined if it has none. */
  readonly shardBase?: number | undefined;
}

/**
 * A lease's `deadlineMs` tells its state:
 *
 * ```text
 *   state    deadlineMs           the lease
 *   alive    after the log time   can be kept alive, and can get new keys
 *   due      up to the log time   can do neither, but still has all its keys
 *   ending   negative             is losing its keys, a batch at a time
 * ```
 *
 * A lease that is due or revoked ends at once if one revision can delete all its keys. Otherwise,
 * it is ending until `expire` commands have deleted its last key.
 */
export class Leases {
  readonly #store: LeasesNeeds;
  readonly #index: LeaseIndex;

  constructor(store: LeasesNeeds, index: LeaseIndex) {
    this.#store = store;
    this.#index = index;
  }

  get size(): number {
    return this.#index.byId.size;
  }

  get(lease: bigint): LeaseRow | undefined {
    return this.#index.byId.get(lease);
  }

  /**
   * True if all keys of a lease are within these sorted ranges, which a user may write. After each
   * key it jumps to the end of that key's range. So its time depends on the number of ranges, and
   * not on the number of keys.
   */
  isWithin(lease: LeaseOrDeadline, ranges: readonly Range[]): boolean {
    for (let from: Key | null = ""; from !== null;) {
      const key: Key | undefined = this.keys(lease, from).next().value;
      if (key === undefined) break;
      const range = covering(ranges, rangeOf(key));
      if (range === undefined) return false;
      // Continues after the end of the range. For a reserved key, such as a lock, the range covers
      // the name without the reserved prefix (`head`), so that prefix must be added to the end.
      const head = key.slice(0, key.length - pathOf(key).length);
      from = endOf({ start: key, end: range.end && head + range.end });
    }
    return true;
  }

  /** The lease that expires next, among the leases that haven't begun to end. */
  get next(): LeaseRow | undefined {
    return this.firstAfter(ENDING_MS.expired);
  }

  /** The first lease whose deadline is after a log time. */
  firstAfter(timeMs: number): LeaseRow | undefined {
    const { byDeadline } = this.#index;
    const first = byDeadline.minKey();
    if (first === undefined || first.deadlineMs > timeMs) return first;
    return byDeadline.nextHigherKey({
      ...first,
      deadlineMs: timeMs,
      // Above all ids, so that the search passes every lease with this very deadline.
      lease: 2n ** 63n,
    });
  }

  /** A lease that has begun to end. */
  get ending(): LeaseRow | undefined {
    const first = this.#index.byDeadline.minKey();
    return first && first.deadlineMs <= ENDING_MS.expired ? first : undefined;
  }

  /** Why a lease has begun to end; null if it hasn't, or if it is gone. */
  causeOfEnd(lease: bigint): keyof typeof ENDING_MS | null {
    const deadlineMs = this.get(lease)?.deadlineMs;
    if (deadlineMs === ENDING_MS.revoked) return "revoked";
    return deadlineMs === ENDING_MS.expired ? "expired" : null;
  }

  /** Notes that the remaining keys of a lease go in later revisions. */
  markEnding(lease: bigint, cause: keyof typeof ENDING_MS): void {
    this.#renew(this.get(lease)!, ENDING_MS[cause]);
  }

  /** The current leases. Later changes don't affect the result: the tree is copied on write. */
  rows(): Iterable<LeaseRow> {
    return this.#index.byDeadline.clone().keys();
  }

  /** The keys of a lease from `from` on, sorted. The caller may delete the keys that it has got. */
  keys(lease: bigint, from?: Key): IteratorObject<Key, undefined> {
    return this.#store.index.leased.of(lease, from);
  }

  /** The number of keys of a lease, even if it is unknown. Default: of all leases. */
  countKeys(lease?: bigint): number {
    return this.#store.index.leased.count(lease);
  }

  grant(request: GrantRequest, at: LogPosition): Result {
    const { ttlMs, key } = request;
    const error = checkTtl(ttlMs, at.timeMs);
    if (error !== null) return error;
    // Some negative ids are reserved, because they encode the deadlines and renewals of TTLs.
    const isReserved = request.lease !== 0n && !isLease(request.lease);
    if (isReserved || this.#index.byId.has(request.lease)) {
      return errorResult(
        "LEASE_EXISTS",
        `Lease already exists: ${request.lease}`,
      );
    }
    if (this.size >= this.#store.limits.leasesMax) {
      return errorResult(
        "OVERLOADED",
        `Too many leases: at most ${this.#store.limits.leasesMax}`,
      );
    }
    const lease = request.lease || this.#choose(at);
    const deadlineMs = at.timeMs + ttlMs;
    const position = key === undefined ? undefined : this.#positionOf(key);
    this.#add({ lease, ttlMs, deadlineMs, position });
    return { type: "lease", lease, ttlMs };
  }

  /** Forgets all leases, whose rows must have been removed. */
  clear(): void {
    this.#index.byId.clear();
    this.#index.byDeadline.clear();
  }

  /** Adds a lease of a backup, after its keys. Returns an error if the lease is invalid. */
  *restore(restored: RestoredLease, timeMs: number): Steps<ErrorResult | null> {
    const { lease, ttlMs, remainingMs } = restored;
    const error = checkTtl(ttlMs, timeMs);
    if (error !== null) return error;
    if (!isLease(lease) || this.#index.byId.has(lease)) {
      return errorResult("LEASE_EXISTS", `Lease id is in use: ${lease}`);
    }
    const deadlineMs = timeMs + Math.max(0, Math.min(remainingMs, ttlMs));
    // In a backup of an old release, a lease may have keys of several shard keys. It stays unbound.
    const position = yield* this.#commonPosition(lease);
    this.#add({ lease, ttlMs, deadlineMs, position });
    return null;
  }

  /** Returns the error with which a put would fail because of its lease or its TTL. */
  checkPut(
    { lease, ttlMs }: { lease: bigint; ttlMs?: number | undefined },
    timeMs: number,
  ): ErrorResult | null {
    if (ttlMs !== undefined) return checkTtl(ttlMs, timeMs);
    const isKnown = lease === 0n || this.#alive(lease, timeMs) !== undefined;
    return isKnown ? null : unknownLease(lease);
  }

  /** Moves the deadline of a lease to one TTL after the log time. */
  keepAlive(lease: bigint, timeMs: number): Result {
    const old = this.#alive(lease, timeMs);
    if (old === undefined) return unknownLease(lease);
    const { ttlMs } = old;
    this.#renew(old, timeMs + ttlMs);
    this.#store.digest.tag("leaseRenewal");
    this.#store.digest.bigint(lease);
    return { type: "lease", lease, ttlMs };
  }

  /** Removes a lease. The caller must have deleted its keys. */
  end(lease: bigint): void {
    const old = this.#index.byId.get(lease);
    assert(old !== undefined, `Unknown lease ended: ${lease}`);
    this.#index.byId.delete(lease);
    this.#index.byDeadline.delete(old);
    this.#store.rows.removeLease(lease);
    this.#store.digest.tag("leaseEnd");
    this.#store.digest.bigint(lease);
  }

  /**
   * In a sharded database, a lease is bound to one shard key, so that no split separates its keys:
   * to the shard key that its grant names, or else to the shard key of its first key. The lease
   * stores only the _position_ of that shard key: a number from its hash, by which shards divide
   * their keys (`proto/formats/shard_layout.ts`). An unbound lease has no position.
   *
   * Call this method before a key is attached.
   */
  bind(lease: bigint, key: Key): void {
    const old = this.#index.byId.get(lease);
    assert(
      old !== undefined,
      () => `Key attached to an unknown lease: ${lease}`,
    );
    if (this.#store.shardBase === undefined || old.position !== undefined) {
      return;
    }
    // A lease that has keys but no position stays unbound: see `restore` and `#positionOf`.
    if (this.countKeys(lease) > 0) return;
    this.#replace(old, { ...old, position: this.#positionOf(key) });
  }

  /**
   * Chooses the id of a new lease: positive, unused, and computed from the position of the command
   * in the log, so that all replicas choose the same one. The position is hashed, so that a client
   * with the id of a lease that has ended is very unlikely to find a later lease under that id.
   */
  #choose({ index, offset }: LogPosition): bigint {
    const seed = BigInt(index) << 20n | BigInt(offset);
    let lease = BigInt.asUintN(64, seed * MULTIPLIER) >> BigInt(64 - ID_BITS);
    // A client may have chosen this id for its own lease. The next attempt is far away, because a
    // client could also have taken any number of consecutive ids.
    while (lease === 0n || this.#index.byId.has(lease)) {
      lease = BigInt.asUintN(ID_BITS, lease * MULTIPLIER + 1n);
    }
    return lease;
  }

  /** The lease of a declaration's listener has no position, so both halves of a split keep it. */
  #positionOf(key: Key): number | undefined {
    if (isDeclaration(pathOf(key))) return undefined;
    const { shardBase } = this.#store;
    return shardBase && positionOfLatin1(key, shardBase);
  }

  /** The position of the shard key that all keys have; undefined if there is no such shard key. */
  *#commonPosition(lease: bigint): Steps<number | undefined> {
    const keys = this.keys(lease);
    const first = keys.next().value;
    const position = first === undefined ? undefined : this.#positionOf(first);
    if (position === undefined) return undefined;
    for (const key of keys) {
      if (this.#store.stepBudget.meter(WORK.row)) yield;
      if (this.#positionOf(key) !== position) return undefined;
    }
    return position;
  }

  #alive(lease: bigint, timeMs: number): LeaseRow | undefined {
    const row = this.get(lease);
    return row && row.deadlineMs > timeMs ? row : undefined;
  }

  #add(row: LeaseRow): void {
    this.#index.insert(row);
    this.#store.rows.putLease(row);
    this.#store.digest.tag("leaseGrant");
    this.#store.digest.bigint(row.lease);
    this.#store.digest.number(row.ttlMs);
  }

  #renew(old: LeaseRow, deadlineMs: number): void {
    if (old.deadlineMs === deadlineMs) return;
    this.#replace(old, { ...old, deadlineMs });
  }

  #replace(old: LeaseRow, changed: LeaseRow): void {
    this.#index.byDeadline.delete(old);
    this.#index.insert(changed);
    this.#store.rows.putLease(changed);
  }
}

function checkTtl(ttlMs: number, timeMs: number): ErrorResult | null {
  if (!Number.isSafeInteger(ttlMs) || ttlMs <= 0) {
    return errorResult(
      "LEASE_INVALID",
      `TTL is not a positive integer: ${ttlMs} ms`,
    );
  }
  if (Number.isSafeInteger(timeMs + ttlMs)) return null;
  return errorResult("LEASE_INVALID", `TTL is too long: ${ttlMs} ms`);
}

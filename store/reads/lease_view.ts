/**
 * The leases and TTLs of a store, as one caller may see them. Leases have no history, so the view
 * shows their newest state. Only the keys of a lease can be read at a revision, because each
 * version of a key names its lease.
 *
 * A key with a TTL has its deadline in place of a lease id (`proto/formats/deadline.ts`), and a
 * client may ask about that id as about any lease. The view then presents the TTL as a lease that
 * has no keys.
 *
 * `cluster/group/views.ts` creates the view. `withKeys` and `ids` check that the caller may read
 * the keys of the leases. The other methods check no permissions, and leave that to the service.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP, stepsOf } from "../../base/resources/work.ts";
import { QUEUE_KEYS } from "../../proto/formats/bookkeeping.ts";
import {
  deadlineOf,
  isDeadline,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import type { LeaseInfo } from "../timers.ts";
import type { Store } from "../../store.ts";
import type { Access } from "../users/footprint.ts";
import type { LeasedPage } from "../key_index/leased_keys.ts";
import { isQueueKey } from "../queues/keys.ts";
import { printableKey } from "../validate.ts";
import { type Key, NO_END } from "../range.ts";

export type LeaseSource = Pick<
  Store,
  | "isPaused"
  | "expiry"
  | "timers"
  | "leases"
  | "keys"
  | "revision"
  | "ownership"
>;

export interface LeaseViewOptions {
  /** Leases end by the log time, and TTLs by the Unix time. */
  readonly replica: {
    readonly logTimeMs: number;
    readonly clock: { readonly wallMs: number };
  };
  /** The permissions of the caller. `check` throws where `isAllowed` is false. */
  readonly permissions: {
    isAllowed(access: Access): boolean;
    check(access: Access): void;
  };
}

/** A lease with the keys that it had at one revision. */
export interface LeaseWithKeys extends LeaseInfo {
  /** The sum of `sizeOf` over the keys. */
  readonly bytes: number;
  /** Reads the keys in order, one page per step. A page may be empty. */
  pages(): IteratorObject<Key[]>;
}

const ALL_KEYS = { start: "", end: null };

export class LeaseView {
  readonly #source: () => LeaseSource;
  readonly #options: LeaseViewOptions;

  /** `source` returns the current store: a snapshot may replace the store between two steps. */
  constructor(source: () => LeaseSource, options: LeaseViewOptions) {
    this.#source = source;
    this.#options = options;
  }

  /** Null if the lease doesn't exist, or belongs to another shard. */
  find(lease: LeaseOrDeadline): LeaseInfo | null {
    const { replica } = this.#options;
    if (!isDeadline(lease)) {
      const store = this.#source();
      if (!store.ownership.ownsLease(lease)) return null;
      return store.timers.leaseInfo(lease, replica.logTimeMs);
    }
    // The store keeps only the deadline of a TTL, so the remaining time is reported as the TTL's
    // length.
    const remainingMs = Math.max(0, deadlineOf(lease) - replica.clock.wallMs);
    return { lease, ttlMs: Math.max(1, remainingMs), remainingMs };
  }

  /** @throws {DkvError} LEASE_NOT_FOUND */
  get(lease: LeaseOrDeadline): LeaseInfo {
    const info = this.find(lease);
    if (info !== null) return info;
    throw new DkvError("LEASE_NOT_FOUND", `Lease ${lease} does not exist`);
  }

  /**
   * The lease or the TTL of a key. The result has the lease 0n if the key doesn't expire.
   *
   * @throws {DkvError} KEY_NOT_FOUND
   */
  ofKey(key: Key): LeaseInfo {
    const store = this.#source();
    const lease = store.timers.leaseOfKey(key);
    // A key whose deadline is up to `untilMs` has expired, even if it isn't deleted yet.
    if (lease === null || deadlineOf(lease) <= store.expiry.untilMs) {
      throw new DkvError(
        "KEY_NOT_FOUND",
        `Key not found: ${printableKey(key)}`,
      );
    }
    return this.find(lease) ?? { lease, ttlMs: 0, remainingMs: 0 };
  }

  /**
   * Measures the keys of a lease, and keeps none of them in memory. As for a range
   * (`range_read.ts`), a second pass reads the same keys at the pace of the client.
   *
   * @throws {DkvError} LEASE_NOT_FOUND; PERMISSION_DENIED unless the caller may read all the keys
   */
  *withKeys(
    lease: LeaseOrDeadline,
    sizeOf: (key: Key) => number,
  ): Steps<LeaseWithKeys> {
    // A paused command may be ending the lease.
    while (this.#source().isPaused) yield;
    const info = this.get(lease);
    if (isDeadline(lease)) {
      return {
        ...info,
        bytes: 0,
        pages: () => [].values(),
      };
    }
    const pages = this.#pagesOf(lease, this.#source().revision);
    let bytes = 0;
    for (const { keys, next } of pages()) {
      this.#checkReadable(keys);
      for (const key of keys) bytes += sizeOf(key);
      if (next !== NO_END) yield;
    }
    return { ...info, bytes, pages: () => pages().map(({ keys }) => keys) };
  }

  /**
   * The ids of all leases, the next one to expire first.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the caller may read the keys of all leases
   */
  *ids(): Steps<bigint[]> {
    const ids: bigint[] = [];
    const meter = stepsOf(KEYS_PER_STEP, this.#source().keys.timer);
    for (const lease of this.#ownedIds()) {
      const pages = this.#mayReadAll ? [] : this.#pagesOf(lease, Infinity)();
      for (const { keys, next } of pages) {
        this.#checkReadable(keys);
        if (meter(keys.length) || next !== NO_END) yield;
      }
      ids.push(lease);
      if (meter(1)) yield;
    }
    return ids;
  }

  /**
   * The ids of the leases that no listener of a queue has, the next one to expire first. Clearing a
   * database (`client/admin/clear.ts`) revokes these leases, and the listeners must go on
   * listening. This method checks no permissions, so the caller must be allowed to read all keys.
   */
  *idsWithoutListeners(): Steps<bigint[]> {
    const ids: bigint[] = [];
    const meter = stepsOf(KEYS_PER_STEP, this.#source().keys.timer);
    for (const lease of this.#ownedIds()) {
      const [first = ""] = this.#source().leases.keys(lease, QUEUE_KEYS);
      if (!isQueueKey(first)) ids.push(lease);
      if (meter(1)) yield;
    }
    return ids;
  }

  /** The leases that exist when the iteration begins, however long the iteration pauses. */
  *#ownedIds(): Iterable<bigint> {
    const { leases, ownership } = this.#source();
    for (const { lease } of leases.rows()) {
      if (ownership.ownsLease(lease)) yield lease;
    }
  }

  get #mayReadAll(): boolean {
    return this.#options.permissions.isAllowed({
      type: "read",
      range: ALL_KEYS,
    });
  }

  #checkReadable(keys: readonly Key[]): void {
    if (this.#mayReadAll) return;
    this.#options.permissions.check({ type: "readLeased", keys });
  }

  /**
   * Returns a function that reads the keys of a lease at a revision, one page per step. With the
   * revision Infinity, each page has the keys that are attached when that page is read.
   */
  #pagesOf(lease: bigint, revision: number): () => Generator<LeasedPage> {
    const source = this.#source;
    // A lease from an old backup may have keys of several shard keys, and so of another shard.
    const isOwned = source().ownership.currentFilter;
    return function* () {
      for (let from = ""; from !== NO_END;) {
        const query = { from, revision, keysMax: KEYS_PER_STEP };
        const { keys, next } = source().keys.leasedAt(lease, query);
        yield { keys: isOwned === null ? keys : keys.filter(isOwned), next };
        from = next;
      }
    };
  }
}

/**
 * Tells when keys, leases and schedules are due. The store has no clock, so its group asks here,
 * and proposes a log entry when the time has come. Nothing is due while a restore loads keys.
 *
 * @module
 */

import { deadlineOf, type LeaseOrDeadline } from "../proto/formats/deadline.ts";
import { fillSlots, sumSlots } from "./budgets/key_slots.ts";
import type { StoreParts } from "./parts.ts";
import {
  allTimers,
  type CronTimer,
  unplannedTimers,
} from "./queues/schedules.ts";
import { isWithin, type Key } from "./range.ts";
import type { Range } from "../proto/generated/kvstore.ts";

/**
 * How many expired keys `hasExpired` examines at most, so that it stays cheap during a mass expiry.
 * A long key counts as several "slots" (`budgets/key_slots.ts`).
 */
const EXPIRED_KEYS_SEARCHED_MAX = 256;

export interface LeaseInfo {
  readonly lease: LeaseOrDeadline;
  readonly ttlMs: number;
  /** Log time until the lease expires; 0 if it expires with the next entry. */
  readonly remainingMs: number;
}

/** What {@linkcode Timers} needs from the store. */
type TimersNeeds = Pick<
  StoreParts,
  "state" | "visible" | "leases" | "expiry" | "queues" | "kinds" | "restore"
>;

export class Timers {
  readonly #store: TimersNeeds;

  constructor(store: TimersNeeds) {
    this.#store = store;
  }

  /** The Unix time at which the next key expires or a queue's timer is due; Infinity if never. */
  get dueWallMs(): number {
    if (this.#store.restore.isLoading) return Infinity;
    let dueMs = Infinity;
    for (const kind of this.#store.kinds) {
      dueMs = Math.min(dueMs, kind.dueWallMs());
    }
    return dueMs;
  }

  /**
   * The log time at which the next lease expires; Infinity if never. The leader asks, to know when
   * it must propose an entry.
   */
  get dueLogMs(): number {
    if (this.#store.restore.isLoading) return Infinity;
    let dueMs = Infinity;
    for (const kind of this.#store.kinds) {
      dueMs = Math.min(dueMs, kind.dueLogMs());
    }
    return dueMs;
  }

  /**
   * True if one of these keys, or a key in one of these ranges, has expired by the Unix time
   * `wallMs`, but not yet by the log's time. If that would take a long search, it returns true.
   * After true, a linearizable read first waits for a log entry with a later time
   * (`cluster/group/read_gate.ts`), so a needless true only delays the read.
   */
  hasExpired(targets: readonly (Key | Range)[], wallMs: number): boolean {
    const period = { afterMs: this.#store.expiry.untilMs, untilMs: wallMs };
    let due: Key[] | undefined;
    return targets.some((target) => {
      if (typeof target === "string") {
        const deadlineMs = deadlineOf(this.leaseOfKey(target) ?? 0n);
        return deadlineMs > period.afterMs && deadlineMs <= wallMs;
      }
      // The paused command may have replaced such a key, which reads still see.
      if (this.#store.visible.isPaused) return true;
      due ??= fillSlots(
        this.#store.visible.deadlines.due(period),
        EXPIRED_KEYS_SEARCHED_MAX,
      );
      return sumSlots(due) >= EXPIRED_KEYS_SEARCHED_MAX ||
        due.some((key) => isWithin(target, key));
    });
  }

  /**
   * The log time at which the next lease expires; null if none does. Leases that have run out, and
   * only wait for their delete (`deletes/expiry.ts`), count only while a command is paused. The
   * group asks, to find a lease that has run out since the last log entry (`hasExpiredLease` in
   * `cluster/group/group_clock.ts`).
   */
  get nextLeaseDeadlineMs(): number | null {
    if (this.#store.restore.isLoading) return null;
    // A paused entry may be about to end the leases of its time.
    const next = this.#store.visible.isPaused
      ? this.#store.leases.next
      : this.#store.leases.firstAfter(this.#store.state.timeMs);
    return next?.deadlineMs ?? null;
  }

  /**
   * The TTL and the remaining time of a lease; null if the lease doesn't exist. Pass the current
   * log time as `timeMs` if it is known. Otherwise, the time counts from the last applied log
   * entry.
   */
  leaseInfo(lease: bigint, timeMs = 0): LeaseInfo | null {
    const row = this.#store.leases.get(lease);
    if (row === undefined) return null;
    const nowMs = Math.max(timeMs, this.#store.state.timeMs);
    const remainingMs = Math.max(0, row.deadlineMs - nowMs);
    return { lease, ttlMs: row.ttlMs, remainingMs };
  }

  /** The lease or the deadline of a key, 0n for none; null if the key doesn't exist. */
  leaseOfKey(key: Key): LeaseOrDeadline | null {
    return this.#store.visible.find(key)?.lease ?? null;
  }

  /** The cron schedules whose next occurrence the leader must compute, the oldest first. */
  unplannedSchedules(): IteratorObject<CronTimer> {
    if (this.#store.restore.isLoading) return [].values();
    return unplannedTimers(this.#store.visible, this.#store.queues.schedules);
  }

  /**
   * The timers of all schedules. A null follows each queue, so that the caller can pause among many
   * queues without schedules. The store may change in between.
   */
  cronTimers(): Iterator<CronTimer | null> {
    return allTimers(() => this.#store.visible);
  }
}

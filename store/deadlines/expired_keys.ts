/**
 * Tells commands which keys have expired. Such keys exist until `store/deletes/expiry.ts` has
 * deleted them, but no command may depend on them.
 *
 * @module
 */

import {
  deadlineOf,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import { expiryOf } from "../key_index/deadline_order.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { StoreState } from "../rows.ts";
import type { Mvcc } from "../versions/mvcc.ts";

export interface ExpiredKeysNeeds {
  readonly mvcc: Pick<Mvcc, "find" | "deadlines">;
  readonly state: Pick<StoreState, "expiredUntilMs" | "wallTimeMs" | "restore">;
}

export class ExpiredKeys {
  /** The keys that {@linkcode isInTheWay} has found. The store deletes them after the command. */
  readonly inTheWay = new Set<Key>();
  readonly #store: ExpiredKeysNeeds;

  constructor(store: ExpiredKeysNeeds) {
    this.#store = store;
  }

  /**
   * The Unix time up to which keys have expired. It is the wall time, but doesn't go back with the
   * clocks while expired keys await their delete.
   */
  get untilMs(): number {
    return this.#store.state.expiredUntilMs;
  }

  /** True if any expired key awaits its delete. Nothing expires during a restore. */
  get exist(): boolean {
    const { mvcc, state } = this.#store;
    return mvcc.deadlines.firstDeadlineMs <= this.untilMs &&
      !state.restore?.isLoading;
  }

  has(record: KeyVersion): boolean {
    return expiryOf(record) <= this.untilMs;
  }

  /** The newest version of a key that exists and hasn't expired. */
  findAlive(key: Key): KeyVersion | undefined {
    const record = this.#store.mvcc.find(key);
    return record && this.has(record) ? undefined : record;
  }

  /**
   * True if a key has expired, but still exists. The command must then leave the work that depends
   * on the key to a later command. Call it for a key that the command's footprint doesn't name,
   * such as the owner of a unique value. The store has deleted the expired keys of the footprint
   * before the command runs, but other expired keys may remain.
   */
  isInTheWay(key: Key): boolean {
    const record = this.exist ? this.#store.mvcc.find(key) : undefined;
    if (record === undefined || !this.has(record)) return false;
    this.inTheWay.add(key);
    return true;
  }

  /**
   * True if a new key with this deadline would count as expired before its time, because the clocks
   * were set back. The write must wait until `untilMs` has followed the clocks.
   */
  wouldEndEarly(lease: LeaseOrDeadline): boolean {
    const deadlineMs = deadlineOf(lease);
    return deadlineMs <= this.untilMs &&
      deadlineMs > this.#store.state.wallTimeMs;
  }
}

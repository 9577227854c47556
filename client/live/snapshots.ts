/**
 * Lets the live views of a client share their reads.
 *
 * A _snapshot_ is one state of the store, with the answers that runs have got there. A run either
 * opens a snapshot at the store's current revision, or joins one that another run has opened. If a
 * write outdates many views, their equal reads are sent once.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import type { SnapshotResult } from "../operations/transact.ts";
import type { Measured } from "./read.ts";

/**
 * The limit for all answers of one snapshot. An answer that doesn't fit serves only the runs that
 * are already waiting for it.
 */
const SNAPSHOT_BYTES_MAX = 8 * 1024 * 1024;

/** The times are by `performance.now()`. @internal */
export interface Shared<Answer> extends Measured<Answer> {
  readonly sentMs: number;
  readonly answeredMs: number;
}

/** @internal */
export class SharedSnapshot {
  /** The response that has chosen the revision, without its `results`. */
  readonly chosen: SnapshotResult;
  /** By the id of the read. Null after an error. */
  readonly #answers = new Map<string, Promise<Shared<unknown> | null>>();
  #bytes = 0;

  constructor(chosen: SnapshotResult) {
    this.chosen = { ...chosen, results: [] };
  }

  /** True if the answer to a read is known, or on its way. */
  has(id: string): boolean {
    return this.#answers.has(id);
  }

  /**
   * Calls `send`, unless an equal read has been sent and succeeds. Errors are never shared, because
   * each run has its own timeout and signal.
   */
  async answer<Answer>(
    id: string,
    send: () => Promise<Measured<Answer>>,
  ): Promise<Shared<Answer>> {
    for (let other; (other = this.#answers.get(id));) {
      const shared = await other;
      if (shared !== null) return shared as Shared<Answer>;
    }
    const sentMs = performance.now();
    const own = send().then((measured) => {
      const fits = this.#bytes + measured.bytes <= SNAPSHOT_BYTES_MAX;
      if (fits) this.#bytes += measured.bytes;
      else this.#answers.delete(id);
      return { ...measured, sentMs, answeredMs: performance.now() };
    });
    this.#answers.set(id, own.catch(() => (this.#answers.delete(id), null)));
    return await own;
  }
}

/** What the views with one shard key share, while one of them runs or is about to. @internal */
export class SharedShardKey {
  users = 0;
  #newest: SharedSnapshot | undefined;
  /** A request that is choosing a revision. It never rejects. */
  #choosing: Promise<unknown> | undefined;

  /**
   * A snapshot with at least this revision. If there is none, and no request is expected to open
   * one, it calls `choose`, which asks the store for the current revision.
   */
  async join(
    revision: number,
    choose: () => Promise<SharedSnapshot>,
  ): Promise<SharedSnapshot> {
    while (true) {
      const newest = this.#newest;
      if (newest && newest.chosen.storeRevision >= revision) return newest;
      if (this.#choosing === undefined) return await choose();
      await this.#choosing;
    }
  }

  /** Makes other views wait for a request that will {@linkcode open} a snapshot. */
  expect(opened: Promise<SharedSnapshot>): void {
    const end = () => {
      if (this.#choosing === choosing) this.#choosing = undefined;
    };
    const choosing = this.#choosing = opened.then(end, end);
  }

  /** The snapshot of a state that a request has just chosen. */
  open(chosen: SnapshotResult): SharedSnapshot {
    const before = this.#newest?.chosen;
    // Keys can expire without a new revision. Reads leave out the keys that have expired by
    // `hiddenUntilMs`, so two states with different times can have different answers.
    const isSame = before?.storeRevision === chosen.storeRevision &&
      before.hiddenUntilMs === chosen.hiddenUntilMs;
    return isSame ? this.#newest! : this.#newest = new SharedSnapshot(chosen);
  }
}

/** The snapshots of one client. @internal */
export class Snapshots {
  /** By `Shards.hashOf`. */
  readonly #byHash = new Map<number, SharedShardKey>();

  /** The newest snapshot of a shard key stays until each user has called `leave`, once. */
  enter(hash: number): { shared: SharedShardKey; leave(): void } {
    const shared = this.#byHash.get(hash) ?? new SharedShardKey();
    this.#byHash.set(hash, shared);
    shared.users++;
    const leave = () => {
      if (--shared.users === 0) this.#byHash.delete(hash);
    };
    return { shared, leave };
  }
}

/**
 * Lets the live views of a client share their reads. A _live view_ (`live_view.ts`) calls a
 * program's function again when a change has outdated one of its reads. Each such call is a _run_.
 *
 * A _snapshot_ here is a revision that views are reading, with the answers that they have got at
 * that revision. To _pin_ here only means to let the store choose the revision of a snapshot, which
 * it returns as `storeRevision`. `view_reader.ts` takes each run through these steps:
 *
 * 1. At its first read, the run calls `enter`, and gets the state that all views with the same
 *    shard key share.
 * 2. If the view's last run has succeeded with the same shard key, and the view has missed no
 *    change since then, the run calls `join`. The run gets the newest snapshot, if that snapshot
 *    has the changes that the run must see. Otherwise, `join` waits while another run pins, and
 *    looks again.
 * 3. A run that hasn't got a snapshot pins one itself. It announces its request with `expect`,
 *    unless an earlier write holds the request up, and passes the response to `open`.
 * 4. The run's reads go through the snapshot's `answer`, so equal reads are sent once. Errors are
 *    never shared, because each run has its own timeout and signal.
 * 5. At its end, the run calls `leave`.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import type { SnapshotResult } from "../operations/transact.ts";

/** Beyond this size, an answer serves only the runs that are already waiting for it. */
const SNAPSHOT_BYTES_MAX = 8 * 1024 * 1024;

/** An answer of the store, and what decides whether it is shared and kept. @internal */
export interface Measured<Answer> {
  readonly answer: Answer;
  /** About the memory of the answer. */
  readonly bytes: number;
  /** True if the answer shows a TTL, which can be renewed without a revision or a change. */
  readonly hasTtl: boolean;
}

/** The times are by `performance.now()`. @internal */
export interface Shared<Answer> extends Measured<Answer> {
  readonly sentMs: number;
  readonly answeredMs: number;
}

/** One state of the store, and the answers that runs have got there. @internal */
export class SharedSnapshot {
  /** The response that has chosen the revision, without its `results`. */
  readonly pinned: SnapshotResult;
  /** By the id of the read. Null after an error. */
  readonly #answers = new Map<string, Promise<Shared<unknown> | null>>();
  #bytes = 0;

  constructor(pinned: SnapshotResult) {
    this.pinned = { ...pinned, results: [] };
  }

  /** True if the answer to a read is known, or on its way. */
  has(id: string): boolean {
    return this.#answers.has(id);
  }

  /** Calls `send` unless an equal read has been sent, or if that read fails. */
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
  #pinning: Promise<unknown> | undefined;

  /**
   * A snapshot with at least this revision. If there is none, and no request is expected to open
   * one, it calls `pin`, which asks the store for the current revision.
   */
  async join(
    revision: number,
    pin: () => Promise<SharedSnapshot>,
  ): Promise<SharedSnapshot> {
    while (true) {
      const newest = this.#newest;
      if (newest && newest.pinned.storeRevision >= revision) return newest;
      if (this.#pinning === undefined) return await pin();
      await this.#pinning;
    }
  }

  /** Makes other views wait for a request that will {@linkcode open} a snapshot. */
  expect(opened: Promise<SharedSnapshot>): void {
    const end = () => {
      if (this.#pinning === pinning) this.#pinning = undefined;
    };
    const pinning = this.#pinning = opened.then(end, end);
  }

  /** The snapshot of a state that a request has just chosen. */
  open(pinned: SnapshotResult): SharedSnapshot {
    const before = this.#newest?.pinned;
    // Keys can expire without a new revision. Reads leave out the keys that have expired by
    // `hiddenUntilMs`, so two states with different times can have different answers.
    const isSame = before?.storeRevision === pinned.storeRevision &&
      before.hiddenUntilMs === pinned.hiddenUntilMs;
    return isSame ? this.#newest! : this.#newest = new SharedSnapshot(pinned);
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

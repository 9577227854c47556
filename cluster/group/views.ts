/**
 * What one read may see of a replica. Only `read_gate.ts` creates these views, so a handler that
 * has one has passed all the steps of the gate.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Store, StoreState } from "../../store.ts";
import type { KeyFilter } from "../../store/ownership.ts";
import type { QueueReader } from "../../store/queues/reader.ts";
import type { Key } from "../../store/range.ts";
import { HistoryView } from "../../store/reads/history.ts";
import { LeaseView } from "../../store/reads/lease_view.ts";
import { View, type ViewOptions } from "../../store/reads/view.ts";
import type { Caller } from "../../store/users/caller.ts";
import type { Footprint } from "../../store/users/footprint.ts";
import type { Point } from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";
import type { RowRemoval } from "./compaction.ts";

export type { Point };

/** What the views need from their replica. `Group` explains each member. */
export interface ViewedReplica {
  readonly store: Store;
  readonly rowRemoval: Pick<RowRemoval, "pin">;
  readonly isClosed: boolean;
  readonly divergence: DkvError | null;
  readonly logTimeMs: number;
  readonly clock: { readonly wallMs: number; readonly isHeld: boolean };
  timeline(isReached: (point: Point) => boolean): Boundary;
}

export interface Permissions {
  isAllowed(access: Footprint, caller: Caller): boolean;
  /** Throws a `DkvError` where `isAllowed` is false. */
  check(access: Footprint, caller: Caller): void;
}

/** When the entries of the log were written, and what time it is now. */
export interface TimelineView {
  /** The state after the last complete command. */
  readonly state: StoreState;
  readonly logTimeMs: number;
  readonly wallMs: number;
  /** True while the only node of a cluster ignores a jump of its clock. */
  readonly isClockHeld: boolean;
  /** Finds the first entry for which a condition holds. It must hold for all later entries, too. */
  search(isReached: (point: Point) => boolean): Boundary;
}

export interface ViewsOptions extends ViewOptions {
  readonly permissions: Permissions;
  readonly caller: Caller;
  /**
   * Checks that the shard can serve the read now, at a revision, 0 for the newest. Returns the
   * filter for the keys that the read may see there, or null if it may see all.
   *
   * @throws {DkvError} WRONG_SHARD
   */
  readonly filterAt: (revision: number) => KeyFilter | null;
}

/**
 * Until {@linkcode close}, the replica keeps the rows of all revisions that are readable now, even
 * if they are compacted meanwhile. The methods of all views throw `DkvError` SHUTTING_DOWN once the
 * replica is closed, and NO_LEADER once it is known to have wrong data.
 *
 * Only `keys` stays at one revision. The other views read the newest state, so they throw
 * WRONG_SHARD if the shard has split since the views were opened. But if the read names a revision
 * from before the split, `history` still shows the keys that the shard had then.
 */
export class Views implements Disposable {
  readonly keys: View;
  readonly close: () => void;
  readonly #replica: ViewedReplica;
  readonly #options: ViewsOptions;

  constructor(replica: ViewedReplica, options: ViewsOptions) {
    this.#replica = replica;
    this.#options = options;
    this.keys = new View(this.#store, options);
    const { rowRemoval, store, logTimeMs } = replica;
    this.close = rowRemoval.pin(store.compactRevision, logTimeMs);
  }

  get history(): HistoryView {
    return new HistoryView(this.#store, (revision) => {
      this.#checkShard(this.#options.revision ?? 0);
      return this.#options.filterAt(revision);
    });
  }

  get leases(): LeaseView {
    const options = { replica: this.#replica, permissions: this };
    return new LeaseView(this.#newestStore, options);
  }

  /** Valid only during the current step of the read. */
  get queues(): QueueReader {
    return this.#newestStore().queues;
  }

  /** False for a queue that this shard still holds after a split, but that another shard owns. */
  ownsQueue(queue: Key): boolean {
    return this.#options.filterAt(0)?.(queue) ?? true;
  }

  get timeline(): TimelineView {
    const replica = this.#replica;
    const { logTimeMs, clock: { wallMs, isHeld: isClockHeld } } = replica;
    const { state } = this.#store();
    const search = replica.timeline.bind(replica);
    return { state, logTimeMs, wallMs, isClockHeld, search };
  }

  /** True if the caller may do this now: for a read that finds out on its way what it reads. */
  isAllowed(access: Footprint): boolean {
    return this.#options.permissions.isAllowed(access, this.#options.caller);
  }

  /** Throws a `DkvError` where {@linkcode isAllowed} is false. */
  check(access: Footprint): void {
    this.#options.permissions.check(access, this.#options.caller);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /**
   * A shard can split between two steps of a read, so each step checks it again.
   *
   * @throws {DkvError} WRONG_SHARD
   */
  #checkShard(revision: number): void {
    this.#options.filterAt(revision);
  }

  /** The store, for a view of its newest state. */
  readonly #newestStore = (): Store => {
    const store = this.#store();
    this.#checkShard(0);
    return store;
  };

  /** A function, because a snapshot may replace the store between two steps of a read. */
  readonly #store = (): Store => {
    const { isClosed, divergence, store } = this.#replica;
    if (divergence !== null) throw divergence;
    if (!isClosed) return store;
    const text = "The node is stopping, or no longer has this database";
    throw new DkvError("SHUTTING_DOWN", text);
  };
}

/**
 * The counts of one replica, for statuses, metrics and load reports. Their readers go through all
 * replicas of the node, and must neither read every file nor fail because of one damaged file.
 *
 * @module
 */

import type { Store } from "../store.ts";
import type { Contents } from "../store/key_index/key_census.ts";
import type { LargestShardKey } from "../store/shard_key_sizes.ts";
import type { SqliteRows } from "./disk/sqlite.ts";

export interface ReplicaCountsOptions {
  readonly store: () => Pick<
    Store,
    "contents" | "largestShardKey" | "appliedIndex" | "isPaused"
  >;
  readonly rows: Pick<SqliteRows, "damage" | "failure">;
  /** True once the file may be closed. */
  readonly isHalted: () => boolean;
  /** Gives a dormant replica its ticks again. */
  readonly rouse: () => void;
}

export class ReplicaCounts {
  readonly #options: ReplicaCountsOptions;
  #contents: Contents = { keys: 0, messages: 0 };
  /** The applied index at which `#contents` was counted. */
  #index = -1;

  constructor(options: ReplicaCountsOptions) {
    this.#options = options;
  }

  /** The current counts; the last known counts if the file can't be read. */
  get contents(): Contents {
    const store = this.#options.store();
    const isEstimate = this.#contents.countedWidth === 0;
    if (store.appliedIndex !== this.#index || store.isPaused || isEstimate) {
      this.#contents = this.#read(() => store.contents) ?? this.#contents;
      this.#index = store.appliedIndex;
    }
    return this.#contents;
  }

  largestShardKey(): LargestShardKey | undefined {
    return this.#read(() => this.#options.store().largestShardKey());
  }

  /** Returns undefined if the file can't be read. The replica's next tick deals with the fault. */
  #read<T>(read: () => T): T | undefined {
    const { rows, isHalted, rouse } = this.#options;
    if (isHalted()) return undefined;
    try {
      return read();
    } catch (error) {
      if (error !== rows.damage && error !== rows.failure) throw error;
      rouse();
      return undefined;
    }
  }
}

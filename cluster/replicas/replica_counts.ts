/**
 * The counts of one replica, for statuses, metrics and load reports. Their readers go through all
 * replicas of the node, and must neither read every file nor fail because of one damaged file.
 *
 * @module
 */

import type { GroupHistory, GroupHold } from "../../proto/generated/peer.ts";
import type { HistoryExtent } from "../../proto/generated/kvstore.ts";
import { startOfHistory } from "../group/compaction.ts";
import type { Store } from "../../store.ts";
import type { Contents } from "../../store/key_index/key_census.ts";
import type { LargestShardKey } from "../../store/splits/shard_key_sizes.ts";
import type { SqliteRows } from "../disk/sqlite.ts";

export interface ReplicaCountsOptions {
  /** The size of the data, including the history. */
  readonly quotaBytes: () => number;
  /** What the jobs of queues take besides that size. */
  readonly jobBytes: () => number;
  readonly oldestHold: () => GroupHold | undefined;
  readonly store: () => Pick<Store, "appliedIndex" | "state" | "isPaused"> & {
    readonly usage: Pick<
      Store["usage"],
      "contents" | "historyBytes" | "largestShardKey"
    >;
  };
  readonly rows: Pick<SqliteRows, "searchTimeline"> & {
    readonly file: Pick<SqliteRows["file"], "damage" | "failure">;
  };
  /** True once the file may be closed. */
  readonly isHalted: () => boolean;
  /** Gives an idle replica its ticks again, if they have stopped (`dormancy.ts`). */
  readonly rouse: () => void;
}

export class ReplicaCounts {
  readonly #options: ReplicaCountsOptions;
  #contents: Contents = { keys: 0, messages: 0 };
  /** The applied index at which `#contents` was counted. */
  #index = -1;
  #quotaBytes = 0;
  /** The first time in the history, and the applied index at which it was searched. */
  #oldest = { timeMs: 0, index: -1 };

  constructor(options: ReplicaCountsOptions) {
    this.#options = options;
  }

  /** The current counts; the last known counts if the file can't be read. */
  get contents(): Contents {
    const store = this.#options.store();
    // After a split, `countedWidth` is 0 until the shard has counted the keys of its new range.
    const isEstimate = this.#contents.countedWidth === 0;
    if (store.appliedIndex !== this.#index || store.isPaused || isEstimate) {
      this.#contents = this.#read(() => store.usage.contents) ?? this.#contents;
      this.#index = store.appliedIndex;
    }
    return this.#contents;
  }

  /** The size of the data, including the history; the last known size if the file can't be read. */
  get quotaBytes(): number {
    return this.#quotaBytes = this.#read(this.#options.quotaBytes) ??
      this.#quotaBytes;
  }

  /** How far back the history of old versions reaches, and how much space it takes. */
  get history(): GroupHistory {
    const { rows, store, jobBytes, oldestHold } = this.#options;
    const { state, usage: { historyBytes } } = store();
    if (state.appliedIndex !== this.#oldest.index) {
      const start = this.#read(() =>
        startOfHistory((isReached) => rows.searchTimeline(isReached), state)
      );
      this.#oldest = {
        timeMs: start?.oldestMs ?? 0,
        index: state.appliedIndex,
      };
    }
    // `historyBytes` is an estimate that can exceed the size of all data, because the file stores
    // similar keys in less space than the estimate assumes.
    const bytes = Math.min(historyBytes, this.quotaBytes);
    return {
      oldestMs: Math.max(0, this.#oldest.timeMs),
      bytes: Math.max(0, bytes),
      jobBytes: this.#read(jobBytes),
      oldestHold: oldestHold(),
    };
  }

  largestShardKey(): LargestShardKey | undefined {
    return this.#read(() => this.#options.store().usage.largestShardKey());
  }

  /** Returns undefined if the file can't be read. The replica's next tick deals with the fault. */
  #read<T>(read: () => T): T | undefined {
    const { rows, isHalted, rouse } = this.#options;
    if (isHalted()) return undefined;
    try {
      return read();
    } catch (error) {
      if (error !== rows.file.damage && error !== rows.file.failure) {
        throw error;
      }
      rouse();
      return undefined;
    }
  }
}

/** The history of some shards together, at a Unix time. It reaches as far as the shortest. */
export function extentOf(
  shards: readonly GroupHistory[],
  nowMs: number,
): HistoryExtent {
  const oldestMs = Math.max(...shards.map((shard) => shard.oldestMs || nowMs));
  const jobBytes = shards.reduce(
    (sum, shard) => sum + (shard.jobBytes ?? 0),
    0,
  );
  // The revisions of two shards can't be compared, but the starts of their histories can.
  const [held] = shards.filter(({ oldestHold }) => oldestHold !== undefined)
    .sort((a, b) => a.oldestMs - b.oldestMs);
  return {
    ...jobBytes > 0 && { jobBytes },
    ...held && { oldestHold: held.oldestHold },
    reachMs: Math.max(0, Math.round(nowMs - oldestMs)),
    bytes: shards.reduce((sum, { bytes }) => sum + bytes, 0),
  };
}

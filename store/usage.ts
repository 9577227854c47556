/**
 * Counts what a store holds, for quotas, metrics and the status.
 *
 * After a split, both shards have a copy of everything until they are trimmed, so their plain
 * counts would add up to twice the data. `contents` therefore leaves out foreign state, which
 * `metrics` and `quotaKeys` include. To do so, a shard goes through these stages:
 *
 * 1. A split narrows the shard's range. `ownership.currentFilter`, which is null while a shard has
 *    nothing foreign, now tells which keys the shard owns.
 * 2. Two counts start again, and `advanceCensus` makes a step of each on every tick. The _census_
 *    counts the owned keys (`key_index/key_census.ts`), and estimates the keys that it hasn't
 *    reached. `heads.groups` adds up the messages of the owned queues (`queues/queue_groups.ts`).
 * 3. Once both counts are complete, `contents` is exact.
 * 4. Trimming ends, the filter is null again, and `contents` uses the store's plain counts.
 *
 * The _width_ of a shard is the number of hashes in its range, which only a split reduces. After a
 * split, `contents.countedWidth` is the width that the counts cover, or 0 during stage 2.
 *
 * @module
 */

import type { Footprint } from "./users/footprint.ts";
import { predictGrowth, type Prediction } from "./indexes/growth.ts";
import type { Contents } from "./key_index/key_census.ts";
import { widthOf } from "./ownership.ts";
import type { StoreParts } from "./parts.ts";
import {
  type LargestShardKey,
  ShardKeySizes,
} from "./splits/shard_key_sizes.ts";
import { INITIAL_WIDTH } from "../proto/formats/shard_layout.ts";

export interface StoreMetrics {
  /** The number of keys that exist now, including the bookkeeping keys of queues and locks. */
  readonly keys: number;
  readonly sessions: number;
  readonly leases: number;
}

/** What {@linkcode Usage} needs from the store. */
type UsageNeeds = Pick<
  StoreParts,
  | "state"
  | "mvcc"
  | "visible"
  | "index"
  | "leases"
  | "kinds"
  | "ownership"
  | "messageIndex"
  | "queueReader"
  | "indexDefinitions"
  | "indexLifecycle"
>;

export class Usage {
  readonly #store: UsageNeeds;
  readonly #shardKeySizes: ShardKeySizes;
  #isCounted = true;

  constructor(store: UsageNeeds) {
    this.#store = store;
    this.#shardKeySizes = new ShardKeySizes(store);
  }

  /**
   * The counts without foreign state. They include the finished steps of a paused command. Reading
   * them also notices a new split, and makes a step of counting the queues.
   */
  get contents(): Contents {
    this.#followSplits();
    const { census } = this.#store.index;
    const { shard, currentFilter: isOwned } = this.#store.ownership;
    const indexes = this.#store.indexLifecycle.countsOf(isOwned);
    const { heads } = this.#store.messageIndex;
    const areQueuesCounted = heads.groups.advance(this.#store.ownership);
    const isExact = census.isExact && (areQueuesCounted || isOwned === null);
    const width = shard === null ? INITIAL_WIDTH : widthOf(shard.range);
    return {
      keys: census.keys,
      messages: (isOwned === null ? heads.totals : heads.groups).unfinished,
      ...indexes && { indexes },
      ...width < INITIAL_WIDTH && { countedWidth: isExact ? width : 0 },
    };
  }

  /**
   * Makes a step of both counts. Call it on every tick, even without a split: `heads.groups` also
   * has the sums over the queues of each declaration, which would otherwise be outdated.
   */
  advanceCensus(): void {
    const { index: { census }, queueReader } = this.#store;
    this.#followSplits();
    census.advance();
    this.#isCounted = queueReader.advanceGroups() && census.isExact;
  }

  /** False if the last {@linkcode advanceCensus} has left something to count. */
  get isCounted(): boolean {
    return this.#isCounted;
  }

  get metrics(): StoreMetrics {
    return {
      keys: this.#store.visible.size,
      sessions: this.#store.state.openSessions,
      leases: this.#store.leases.size,
    };
  }

  /** Estimates from a sample which shard key has the most data; undefined if it can't tell. */
  largestShardKey(): LargestShardKey | undefined {
    return this.#shardKeySizes.largest();
  }

  /** What a quota of keys counts: all keys, and the messages of queues as the keys they equal. */
  get quotaKeys(): number {
    return this.#store.kinds.reduce((sum, kind) => sum + kind.quotaKeys(), 0);
  }

  /**
   * The size of the results of jobs that a quota of bytes doesn't count. Quotas ignore results up
   * to an allowance (`queues/kept_messages.ts`).
   */
  get exemptBytes(): number {
    return this.#store.messageIndex.heads.exemptResults.bytes;
  }

  /** The size of the entries of indexes, with their history, for a quota of bytes. */
  get entryBytes(): number {
    return this.#store.index.entryBytes;
  }

  /** About how much disk space the replaced and deleted versions take. Differs between replicas. */
  get historyBytes(): number {
    return this.#store.mvcc.historyBytes;
  }

  /** About how much memory the messages of queues take. Only their _heads_ stay in memory. */
  get headBytes(): number {
    return this.#store.messageIndex.heads.totals.bytes;
  }

  /** Predicts what a request would add to the indexes; null if it changes no index. */
  indexGrowth(footprint: Footprint): Prediction | null {
    const definitions = this.#store.indexDefinitions;
    return predictGrowth(footprint, { keys: this.#store.visible, definitions });
  }

  #followSplits(): void {
    const { index: { census }, ownership } = this.#store;
    const isOwned = ownership.currentFilter;
    census.follow(
      isOwned && { isOwned, width: widthOf(ownership.shard!.range) },
    );
  }
}

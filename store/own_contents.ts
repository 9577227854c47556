/**
 * Counts what a database or shard holds, as users see it. After a split, both shards have a copy of
 * everything until they are trimmed, so their plain counts would add up to twice the data.
 *
 * @module
 */

import { INITIAL_WIDTH } from "../proto/formats/shard_layout.ts";
import type { Contents } from "./key_index/key_census.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import { type Ownership, widthOf } from "./ownership.ts";
import type { MessageIndex } from "./queues/message_index.ts";
import type { IndexLifecycle } from "./indexes/lifecycle.ts";

/** What {@linkcode contentsOf} needs from the store. */
export interface ContentsNeeds {
  readonly index: Pick<KeyIndex, "census">;
  readonly ownership: Pick<Ownership, "shard" | "currentFilter">;
  readonly messageIndex: Pick<MessageIndex, "heads">;
  readonly indexLifecycle: Pick<IndexLifecycle, "countsOf">;
}

/** Makes one step of the search for foreign keys, if a split has left such keys to be found. */
export function advanceCensus(
  store: Pick<ContentsNeeds, "index" | "ownership">,
): void {
  followSplits(store);
  store.index.census.advance();
}

function followSplits(
  { index: { census }, ownership }: Pick<ContentsNeeds, "index" | "ownership">,
): void {
  const isOwned = ownership.currentFilter;
  census.follow(
    isOwned && { isOwned, width: widthOf(ownership.shard!.range) },
  );
}

/** The counts without foreign state. They include the finished steps of a paused command. */
export function contentsOf(store: ContentsNeeds): Contents {
  followSplits(store);
  const { census } = store.index;
  const { shard, currentFilter: isOwned } = store.ownership;
  const indexes = store.indexLifecycle.countsOf(isOwned);
  const { heads } = store.messageIndex;
  const areQueuesCounted = heads.groups.advance(store.ownership);
  const isExact = census.isExact && (areQueuesCounted || isOwned === null);
  const width = shard === null ? INITIAL_WIDTH : widthOf(shard.range);
  return {
    keys: census.keys,
    messages: (isOwned === null ? heads.totals : heads.groups).unfinished,
    ...indexes && { indexes },
    ...width < INITIAL_WIDTH && { countedWidth: isExact ? width : 0 },
  };
}

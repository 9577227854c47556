/**
 * `split` gives the upper part of a shard's range to a new shard, and `trimShard` deletes a part of
 * what a shard no longer owns. `store/splits/` does the work of both. No client sends these
 * commands: the shard's leader proposes them (`cluster/split/splits.ts`,
 * `cluster/group/trim_steps.ts`).
 *
 * @module
 */

import type { Split, TrimShard } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const SPLIT: CommandDefinition<Split, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "split a shard" }),

  apply(split, { store: { splitting, queues } }) {
    // The split itself happens at the end of the log entry. `request` returns false if the split
    // has happened already, because a new leader may propose it again. Both successors get each
    // declared queue, and without the reset, both would report its counts of past messages.
    if (splitting.request(split)) queues.resetDeclaredTotals();
    return { type: "done" };
  },
};

export const TRIM_SHARD: CommandDefinition<TrimShard, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "split a shard" }),

  *apply({ shardsMin }, { store: { trimming, restore } }) {
    // `shardsMin` is how many shards a client must know to use this shard. Each split of the shard
    // raises that number, so `advance` can ignore a step that was proposed before the latest split.
    // The end of a restore begins the trimming anew.
    if (!restore.isLoading) yield* trimming.advance(shardsMin);
    return { type: "done" };
  },
};

/**
 * `split` gives the upper part of a shard's range to a new shard, and `trimShard` deletes a part of
 * what a shard no longer owns. `store/splits/` does the work of both.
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
    if (splitting.request(split)) queues.resetDeclaredTotals();
    return { type: "done" };
  },
};

export const TRIM_SHARD: CommandDefinition<TrimShard, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "split a shard" }),

  *apply({ shardsMin }, { store: { trimming, restore } }) {
    if (!restore.isLoading) yield* trimming.advance(shardsMin);
    return { type: "done" };
  },
};

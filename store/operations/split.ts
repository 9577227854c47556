/**
 * The two commands by which a shard splits. No client sends them: the shard's leader proposes them.
 * `store/splits/` does the work of both.
 *
 * 1. `split` gives the upper part of the shard's range to the child (`cluster/split/splits.ts`). It
 *    deletes nothing: the child begins as a copy of the parent after the whole log entry.
 * 2. Both successors now hold foreign state. Their leaders propose one `trimShard` after the other
 *    (`cluster/group/trim_steps.ts`), each of which deletes a part of that state.
 *
 * Either command may have no effect, and still has the result "done":
 *
 * - `split`, if the split has happened already. A new leader may propose it again.
 * - `trimShard`, if the shard has split again since the proposal. The command carries the shard's
 *   `shardsMin`, which is how many shards a client must know to use this shard. Each split of the
 *   shard raises that number, so another value reveals a later split.
 * - `trimShard`, while a restore loads the shard. A backup may contain foreign state, so the end of
 *   the restore begins the trimming anew.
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
    // `request` notes the split for the end of the log entry, or returns false. Both successors get
    // each declared queue, and without the reset, both would report its counts of past messages.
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

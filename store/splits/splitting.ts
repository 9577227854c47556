/**
 * Narrows the range of a shard when it splits. That changes no key: the new shard begins as a copy
 * of the whole store (`childState` in `store/ownership.ts`), and both shards then delete what they
 * don't own (`trimming.ts`).
 *
 * A shard's range is a range of hash positions, and `child` is the number of the new shard.
 * `ShardState` in `store/rows.ts` has the state that a split changes.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { Split } from "../../proto/generated/entry.ts";
import type { Ownership } from "../ownership.ts";
import type { StoreState } from "../rows.ts";
import type { Digest } from "../verification/digest.ts";

/** What {@linkcode Splitting} needs from the store. */
export interface SplittingNeeds {
  readonly state:
    & Mutable<Pick<StoreState, "shard">>
    & Pick<StoreState, "revision" | "compactRevision">;
  readonly digest: Digest;
  readonly ownership: Pick<Ownership, "shard">;
}

export class Splitting {
  readonly #store: SplittingNeeds;
  /** The split that a command of the current log entry has asked for. */
  #requested: Split | null = null;

  constructor(store: SplittingNeeds) {
    this.#store = store;
  }

  /**
   * Notes a split for the end of the current log entry. Returns false for a split that has happened
   * already: a new leader may propose it again.
   */
  request(split: Split): boolean {
    const { shard } = this.#store.ownership;
    // A client must know at least `shardsMin` shards, or it has missed a split of this shard. So
    // each child of an earlier split has a lower number.
    if (shard === null || split.child < shard.shardsMin) return false;
    if (split.cut <= shard.range.start || split.cut >= shard.range.end) {
      return false;
    }
    // A log entry makes at most one split. The catalogue runs one split of a database at a time.
    this.#requested ??= split;
    return true;
  }

  /**
   * Makes the requested split, if there is one. Call it after all other changes of the log entry at
   * `index`. The new shard copies the state after the whole entry, so the parent must own its old
   * range until then.
   */
  endEntry(index: number): void {
    if (this.#requested === null) return;
    const { child, group, cut, founders } = this.#requested;
    this.#requested = null;
    const { state, digest, ownership } = this.#store;
    const { revision } = state;
    const old = ownership.shard!;
    const { range, trimmedRevision } = old;
    // True if the trimming after an earlier split is still running, or if the history still has
    // revisions from before its end, `trimmedRevision`. This doesn't use `physicalRevision`, which
    // differs between replicas.
    const hasForeignRows = old.trimCursor !== null ||
      state.compactRevision < trimmedRevision;
    const split = { child, group, cut, end: range.end, index, revision };
    state.shard = {
      range: { base: range.base, start: range.start, end: cut },
      shardsMin: child + 1,
      splits: [...old.splits, split],
      // Tells the replicas to create the new shard's group, whose first members are `founders`.
      handover: { child, group, founders, index },
      // Trimming starts from the beginning.
      trimCursor: "",
      trimmedRevision,
      // The revisions that trimming has taken don't count towards the length of the history. Their
      // number starts again at 0 if the history no longer has any of these revisions.
      trimRevisions: hasForeignRows ? old.trimRevisions ?? 0 : 0,
    };
    digest.tag("split");
    digest.number(child);
    digest.number(cut);
  }
}

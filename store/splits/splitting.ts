/**
 * Narrows the range of a shard when it splits. That changes no key: the new shard begins as a copy
 * of the whole store (`childState` in `store/ownership.ts`), and both shards then delete what they
 * don't own (`trimming.ts`).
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
    if (shard === null || split.child < shard.shardsMin) return false;
    if (split.cut <= shard.range.start || split.cut >= shard.range.end) {
      return false;
    }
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
    // Not `physicalRevision`, which differs between replicas.
    const hasForeignRows = old.trimCursor !== null ||
      state.compactRevision < trimmedRevision;
    const split = { child, group, cut, end: range.end, index, revision };
    state.shard = {
      range: { base: range.base, start: range.start, end: cut },
      shardsMin: child + 1,
      splits: [...old.splits, split],
      handover: { child, group, founders, index },
      trimCursor: "",
      trimmedRevision,
      trimRevisions: hasForeignRows ? old.trimRevisions ?? 0 : 0,
    };
    digest.tag("split");
    digest.number(child);
    digest.number(cut);
  }
}

/**
 * Discards old versions in two stages. First, a command in the log calls `compact`, which makes the
 * older revisions unreadable on all replicas at once. Later, each replica calls `removeCompacted`
 * again and again, whenever it has time (`cluster/group/compaction.ts`), to remove the versions
 * from its key index and its disk. A _removal_ is one such pass over the versions.
 *
 * `StoreState` (`store/rows.ts`) tracks both stages, from `compactRevision` to `physicalPosition`.
 *
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import { assert } from "../../base/errors.ts";
import { isIndexKey, prefixRange } from "../indexes/layout.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import { changedAfter } from "../lsm/tree_reader.ts";
import type { Ownership } from "../ownership.ts";
import type { Key } from "../range.ts";
import type { Rows, StoreState } from "../rows.ts";
import {
  type DeletedSpan,
  spanOf,
  summarize,
  withoutNames,
} from "../versions/removed_deletes.ts";

/** What {@linkcode Compactor} needs from the store. */
export interface CompactorNeeds {
  readonly index: Pick<
    KeyIndex,
    "obsoleteRows" | "forgetReplaced" | "rowRemoved" | "mergeIfBehind" | "visit"
  >;
  readonly rows: Pick<Rows, "removeVersions">;
  readonly state: Mutable<
    Pick<
      StoreState,
      | "revision"
      | "compactRevision"
      | "watchableRevision"
      | "removedDeletes"
      | "physicalRevision"
      | "physicalPosition"
    >
  >;
  readonly ownership: Pick<Ownership, "historyFilter">;
}

/**
 * A removal goes through these phases:
 *
 * 1. It sets `physicalRevision` to the compact revision, or to an older pinned revision, and
 *    `physicalPosition` to 1. The key index forgets the versions that were replaced by that
 *    revision. A later compaction doesn't change that goal, but waits for the next removal.
 * 2. The key index lists the positions of the obsolete rows (`obsoleteRows`). Each call takes some
 *    of these positions, and removes their rows. While the key index is behind with its merges, a
 *    call works on a merge instead.
 * 3. The key index frees the pages of that list, and `physicalPosition` returns to 0.
 */
export class Compactor {
  readonly #index: CompactorNeeds["index"];
  readonly #rows: CompactorNeeds["rows"];
  readonly #state: CompactorNeeds["state"];
  readonly #ownership: CompactorNeeds["ownership"];
  /** The positions that the current removal has yet to take; null before its first step. */
  #positions: Iterator<number | null, undefined> | null = null;
  /** The positions that the removal has taken, and whose rows are still on the disk. */
  #taken: number[] = [];

  constructor(store: CompactorNeeds) {
    this.#index = store.index;
    this.#rows = store.rows;
    this.#state = store.state;
    this.#ownership = store.ownership;
  }

  /** Forgets all compactions. A restore calls this after it has removed all rows. */
  clear(): void {
    this.#positions = null;
    this.#taken = [];
    const state = this.#state;
    state.compactRevision = state.physicalRevision = state.physicalPosition = 0;
  }

  /**
   * Makes the revisions before `revision` unreadable. `removeCompacted` removes their rows later.
   * If the store hasn't reached `revision`, it jumps there. After an automatic compaction, a watch
   * of keys that haven't changed may still start at an older revision; after a manual compaction,
   * no watch may.
   */
  compact(revision: number, { isAutomatic = false } = {}): void {
    assert(
      revision > this.#state.compactRevision,
      `Cannot compact to ${revision}: compacted to ${this.#state.compactRevision}`,
    );
    this.#state.compactRevision = revision;
    if (!isAutomatic) {
      this.#state.watchableRevision = revision;
      this.#state.removedDeletes = this.#state.removedDeletes.filter((span) =>
        span.revision >= revision
      );
    }
    this.#state.revision = Math.max(this.#state.revision, revision);
  }

  /**
   * Lets later compactions remove even the names of the keys that were deleted below a prefix, as
   * the erase of a tenant needs. The summary in `store/versions/removed_deletes.ts` would otherwise
   * keep some of these names. If the newest revision has changed such a key, the store also moves
   * on to a revision without changes, because the deletes of the newest revision are never removed.
   */
  releaseNames(prefix: Key): void {
    const state = this.#state;
    const { revision } = state;
    state.removedDeletes = withoutNames(state.removedDeletes, {
      prefix,
      revision,
    });
    this.#index.visit(prefixRange(prefix), changedAfter(revision - 1), () => {
      state.revision++;
      return false;
    });
  }

  /**
   * Removes rows that can't be read anymore: versions that had been replaced by the compact
   * revision, and deletes before it. A delete at the compact revision itself is kept until the next
   * compaction, because a watch may start there. Each call removes up to `rowsMax` rows, and
   * returns true if there is more to do. Replicas do this independently of each other.
   *
   * ```text
   *   compact to 7   k: put 2   put 5   delete 6   put 9        j: put 3   delete 7
   *   removed           put 2   put 5   delete 6                   put 3
   *   kept           k: put 9                                   j: delete 7
   * ```
   *
   * The rows are removed in the order of their positions, for two reasons. The disk stores
   * consecutive rows in blocks, and must rewrite a block to remove some of its rows. And if a
   * delete were removed before the older versions of its key, a backup in between would bring the
   * key back.
   *
   * `pinnedRevision` is the oldest revision that an unfinished read uses. The rows that it needs
   * are kept.
   */
  removeCompacted(rowsMax: number, pinnedRevision = Infinity): boolean {
    const state = this.#state;
    const wanted = Math.min(state.compactRevision, pinnedRevision);
    if (state.physicalPosition === 0) {
      if (state.physicalRevision >= wanted) return false;
      state.physicalPosition = 1;
      state.physicalRevision = wanted;
      this.#index.forgetReplaced(wanted);
    }
    // A removal writes to the key index, too: it deletes the renewals of the removed versions.
    if (this.#index.mergeIfBehind()) return true;
    const hasMore = this.#takePositions(rowsMax);
    this.#removeTaken();
    if (hasMore || this.#taken.length > 0) return true;
    // All rows are gone. The key index now frees the pages that listed them, which may take steps.
    if (this.#index.obsoleteRows.dropRemoved(state.physicalRevision)) {
      return true;
    }
    this.#positions = null;
    state.physicalPosition = 0;
    return state.physicalRevision < wanted;
  }

  /** Fills `#taken` with up to `countMax` positions. Returns false if no more will follow. */
  #takePositions(countMax: number): boolean {
    const { physicalRevision: revision, physicalPosition: from } = this.#state;
    this.#positions ??= this.#index.obsoleteRows.positions({ revision, from });
    while (this.#taken.length < countMax) {
      const { value, done } = this.#positions.next();
      // Null means that the search for positions wants to pause.
      if (done || value === null) return !done;
      this.#taken.push(value);
    }
    return true;
  }

  /**
   * Removes the first of the taken rows. It adds the deletes among them to the summary in
   * `store/versions/removed_deletes.ts`, except for the keys that no watch of this shard sees.
   *
   * A watch may start between `watchableRevision` and `compactRevision` if its keys haven't changed
   * since. A removed delete leaves no row, so such a watch could miss the delete without the
   * summary.
   */
  #removeTaken(): void {
    const state = this.#state;
    const spans: DeletedSpan[] = [];
    const isOwned = this.#ownership.historyFilter;
    const count = this.#rows.removeVersions(this.#taken, (row) => {
      this.#index.rowRemoved(row);
      state.physicalPosition = row.position + 1;
      if (row.version > 0 || row.revision < state.watchableRevision) return;
      const { key, revision } = row;
      if (!isIndexKey(key) && (isOwned?.(key) ?? true)) {
        spans.push(spanOf(key, revision));
      }
    });
    this.#taken.splice(0, count);
    if (spans.length > 0) {
      state.removedDeletes = summarize([...state.removedDeletes, ...spans]);
    }
  }
}

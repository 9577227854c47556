/**
 * Discards old versions in two stages. A command in the log raises the compact revision, which
 * makes the older revisions unreadable on all replicas at once. Each replica then removes the
 * versions from its index and its disk in small steps, whenever it has time.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { Mutable } from "../base/protobuf.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import { PositionQueue } from "./key_index/position_queue.ts";
import type { Ownership } from "./ownership.ts";
import { type DeletedSpan, spanOf, summarize } from "./removed_deletes.ts";
import type { Renewals } from "./renewals.ts";
import type { Rows, StoreState } from "./rows.ts";

/**
 * Removing a row from the disk takes about as long as dropping this many versions from the index.
 */
const DROPS_PER_ROW = 8;
/** The bytes of memory for each row that is waiting to be removed from the disk. */
const DROPPED_BYTES = 8;

/** What {@linkcode Compactor} needs from the store. */
export interface CompactorNeeds {
  readonly index: Pick<KeyIndex, "records" | "dropCompacted">;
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
  readonly renewals: Pick<Renewals, "remove">;
  readonly ownership: Pick<Ownership, "historyFilter">;
}

export class Compactor {
  readonly #index: CompactorNeeds["index"];
  readonly #rows: CompactorNeeds["rows"];
  readonly #state: CompactorNeeds["state"];
  readonly #renewals: CompactorNeeds["renewals"];
  readonly #ownership: CompactorNeeds["ownership"];
  /**
   * The positions of the rows whose versions the index has dropped, but which are still on the
   * disk.
   */
  #dropped = new PositionQueue();

  constructor(store: CompactorNeeds) {
    this.#index = store.index;
    this.#rows = store.rows;
    this.#state = store.state;
    this.#renewals = store.renewals;
    this.#ownership = store.ownership;
  }

  /** About how many bytes of memory the list of rows that await their removal takes. */
  get bytes(): number {
    return DROPPED_BYTES * this.#dropped.size;
  }

  /** Forgets all compactions. A restore calls this after it has removed all rows. */
  clear(): void {
    this.#dropped = new PositionQueue();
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
      this.#state.removedDeletes = [];
    }
    this.#state.revision = Math.max(this.#state.revision, revision);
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
   * The index first drops all of these versions. Their rows are then removed in the order of their
   * positions, for two reasons. The disk stores consecutive rows in blocks, and must rewrite a
   * block to remove some of its rows. And if a delete were removed before the older versions of its
   * key, a restart in between would bring the key back.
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
    }
    const target = state.physicalRevision;
    if (this.#dropVersions(target, DROPS_PER_ROW * rowsMax)) return true;
    const dropped = this.#dropped;
    const positions = dropped.first(rowsMax);
    const count = this.#rows.removeVersions(positions);
    for (const position of positions.slice(0, count)) {
      this.#renewals.remove(position);
    }
    dropped.removeFirst(count);
    state.physicalPosition = dropped.size === 0 ? 0 : positions[count - 1]! + 1;
    return dropped.size > 0 || target < wanted;
  }

  /**
   * Drops up to `countMax` versions from the index that a compaction to `target` has made
   * unreadable. It adds the deletes among them to the summary in `removed_deletes.ts`, except for
   * the keys of other shards, which no watch of this shard sees. Returns true if more versions may
   * be left.
   */
  #dropVersions(target: number, countMax: number): boolean {
    const spans: DeletedSpan[] = [];
    const isOwned = this.#ownership.historyFilter;
    const hasMore = this.#index.dropCompacted(
      target,
      countMax,
      (position, deleted) => {
        this.#dropped.add(position);
        if (
          deleted === undefined ||
          deleted.revision < this.#state.watchableRevision
        ) return;
        const key = this.#index.records.keys.key(deleted.id);
        if (isOwned?.(key) ?? true) spans.push(spanOf(key, deleted.revision));
      },
    );
    if (spans.length > 0) {
      this.#state.removedDeletes = summarize([
        ...this.#state.removedDeletes,
        ...spans,
      ]);
    }
    return hasMore;
  }
}

/**
 * The rows that a compaction will remove: replaced puts, and deletes. Each write appends to this
 * queue on disk, so that a compaction needn't search the keys. A _removal_ is the deletion of these
 * rows from the file, which follows a compaction.
 *
 * Each record of the queue has the position of a row, and the lowest compact revision that removes
 * it. The records are nearly sorted: the row of a delete is due one revision later than the puts
 * that its revision replaces, so a record's revision is at most one below the revision of an
 * earlier record. The deleted entry of a secondary index has no row, and so the position 0,
 * followed by the length of its key.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { type Meter, stepsOf } from "../../base/resources/work.ts";
import type { PageFile } from "../lsm/page_file.ts";
import { type LogState, PageLog } from "../lsm/page_log.ts";
import { BLOCK_MEMORY_BYTES, PositionWindow } from "./position_window.ts";

/** A removal sorts positions in this share of the node's budget for key indexes, at most. */
const WINDOW_PART = 1 / 16;
/** A step reads pages of the size of this many leaves. */
const STEP_LEAVES = 16;

/** The queue as the manifest (`../lsm/page_file.ts`) describes it. */
export interface ObsoleteRowsState extends LogState {
  /** The revision of the last removal that has ended. The first pages may still have its rows. */
  readonly removedRevision: number;
}

/** The rows that a compaction to `revision` removes, from the position `from` on. */
export interface Removal {
  readonly revision: number;
  readonly from: number;
}

/** How many entries were deleted, and the total length of their keys. */
export interface DeletedEntries {
  count: number;
  keyBytes: number;
}

/** `keyBytes` is 0 for a row. */
type RecordVisitor = (
  position: number,
  revision: number,
  keyBytes: number,
) => void;

export class ObsoleteRows {
  readonly #file: PageFile;
  readonly #log: PageLog;
  readonly #onForgotten: (entries: DeletedEntries) => void;
  /** The entries of the current removal, as {@linkcode positions} has counted them. */
  #dueEntries: DeletedEntries = { count: 0, keyBytes: 0 };
  #removedRevision: number;
  /** The highest revision among the records that this object has added. */
  #highestRevision = 0;

  /** `onForgotten` gets the deleted entries whose history a removal has ended. */
  constructor(
    file: PageFile,
    { onForgotten, ...state }: ObsoleteRowsState & {
      onForgotten: (entries: DeletedEntries) => void;
    },
  ) {
    this.#file = file;
    this.#onForgotten = onForgotten;
    this.#log = new PageLog(file, state);
    this.#removedRevision = state.removedRevision;
  }

  save(): ObsoleteRowsState {
    return { ...this.#log.flush(), removedRevision: this.#removedRevision };
  }

  /** `revision` must be above the revision of every removal that has begun. */
  add(position: number, revision: number): void {
    // A reader would take the record for an entry, and misread the rest of the page.
    assert(position > 0, "An obsolete row has no position");
    this.#beginRecord(revision);
    this.#log.writer.varint(position);
    this.#log.endRecord();
  }

  /** Like {@linkcode add}, for a deleted entry, which counts for merges and quotas until then. */
  addEntry(keyBytes: number, revision: number): void {
    this.#beginRecord(revision);
    this.#log.writer.varint(0);
    this.#log.writer.varint(keyBytes);
    this.#log.endRecord();
  }

  /**
   * Yields the positions of a removal in ascending order, and null where the caller should pause.
   * A window sorts as many of the lowest positions as fit into its memory. If any are left, the
   * next window reads the same pages again.
   */
  *positions({ revision, from }: Removal): Generator<number | null, undefined> {
    const { end } = this.#log.flush();
    const windowBytes = WINDOW_PART * this.#file.rows.share.memory.bytesMax;
    while (from < Infinity) {
      const window = new PositionWindow(
        Math.ceil(windowBytes / BLOCK_MEMORY_BYTES),
      );
      const entries = this.#dueEntries = { count: 0, keyBytes: 0 };
      const offer: RecordVisitor = (position, dueRevision, keyBytes) => {
        const isDue = dueRevision > this.#removedRevision &&
          dueRevision <= revision;
        if (!isDue) return;
        if (position === 0) {
          entries.count++;
          entries.keyBytes += keyBytes;
        } else if (position >= from) window.offer(position);
      };
      const meter = this.#stepMeter();
      for (let page = this.#log.first; page < end; page++) {
        const { lastRevision, bytes } = this.#readPage(page, offer);
        // After a record of `revision + 1`, a record of `revision` may still follow.
        if (lastRevision > revision + 1) break;
        if (meter(bytes)) yield null;
      }
      yield* window.ascending();
      from = window.end;
    }
  }

  /**
   * Call after all rows of a removal are gone. Drops some of the pages that have only such rows,
   * and returns true if there may be more.
   */
  dropRemoved(revision: number): boolean {
    const log = this.#log;
    const meter = this.#stepMeter();
    if (revision > this.#removedRevision) this.#onForgotten(this.#dueEntries);
    this.#removedRevision = revision;
    this.#file.changed();
    while (log.first < log.end) {
      const { lastRevision, bytes } = this.#readPage(log.first);
      if (lastRevision > revision) break;
      log.dropBefore(log.first + 1);
      if (meter(bytes)) return true;
    }
    return false;
  }

  /** A removal stops reading at the first page that is too new, and would miss a late record. */
  #beginRecord(revision: number): void {
    assert(
      revision >= this.#highestRevision - 1,
      "The obsolete rows are out of order",
    );
    this.#highestRevision = Math.max(this.#highestRevision, revision);
    this.#log.writer.varint(revision);
  }

  /**
   * Counts the pages that a step reads, by their size. Even a tiny page takes a read of the disk.
   */
  #stepMeter(): Meter {
    const { leafBytes } = this.#file.sizes;
    const meter = stepsOf(STEP_LEAVES * leafBytes, this.#file.rows.timer);
    return (bytes) => meter(Math.max(bytes, leafBytes));
  }

  /** Visits the records of a page. Returns their highest revision, and the size of the page. */
  #readPage(
    page: number,
    visit?: RecordVisitor,
  ): { lastRevision: number; bytes: number } {
    const reader = this.#log.read(page);
    let lastRevision = 0;
    while (reader.hasMore) {
      const revision = reader.varint();
      const position = reader.varint();
      const keyBytes = position === 0 ? reader.varint() : 0;
      visit?.(position, revision, keyBytes);
      lastRevision = Math.max(lastRevision, revision);
    }
    return { lastRevision, bytes: reader.at };
  }
}

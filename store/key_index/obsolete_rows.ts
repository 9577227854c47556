/**
 * The rows that a compaction will remove: replaced puts, and deletes. Each write appends to this
 * queue on disk, so that a compaction needn't search the keys.
 *
 * A record has the position of a row, and the lowest compact revision that removes it. That
 * revision is never more than one below the revision of an earlier record. The deleted entry of a
 * secondary index has no row, and so the position 0, followed by the length of its key.
 *
 * @module
 */

import { type Meter, stepsOf } from "../../base/work.ts";
import type { PageFile } from "../lsm/page_file.ts";
import { type LogState, PageLog } from "../lsm/page_log.ts";
import { BLOCK_MEMORY_BYTES, PositionWindow } from "./position_window.ts";

/** A removal sorts positions in this share of the node's budget for key indexes, at most. */
const WINDOW_PART = 1 / 16;
/** A step reads pages of the size of this many leaves. */
const STEP_LEAVES = 16;

/** The queue as the manifest describes it. */
export interface ObsoleteRowsState extends LogState {
  /** The revision of the last removal that has ended. The first pages may still have its rows. */
  readonly removedRevision: number;
}

/** The rows that a compaction to `revision` removes, from the position `from` on. */
export interface Removal {
  readonly revision: number;
  readonly from: number;
}

export class ObsoleteRows {
  readonly #file: PageFile;
  readonly #log: PageLog;
  readonly #onEntryDropped: (keyBytes: number) => void;
  #removedRevision: number;

  /** `onEntryDropped` gets the length of an entry's key once its delete has left the history. */
  constructor(
    file: PageFile,
    { onEntryDropped, ...state }: ObsoleteRowsState & {
      onEntryDropped: (keyBytes: number) => void;
    },
  ) {
    this.#file = file;
    this.#onEntryDropped = onEntryDropped;
    this.#log = new PageLog(file, state);
    this.#removedRevision = state.removedRevision;
  }

  save(): ObsoleteRowsState {
    return { ...this.#log.flush(), removedRevision: this.#removedRevision };
  }

  /** `revision` must be above the revision of every removal that has begun. */
  add(position: number, revision: number): void {
    this.#log.writer.varint(revision);
    this.#log.writer.varint(position);
    this.#log.endRecord();
  }

  /** Like {@linkcode add}, for a deleted entry. It only tells the merges how much they can drop. */
  addEntry(keyBytes: number, revision: number): void {
    this.#log.writer.varint(revision);
    this.#log.writer.varint(0);
    this.#log.writer.varint(keyBytes);
    this.#log.endRecord();
  }

  /**
   * Yields the positions of a removal in ascending order, and null where the caller should pause.
   */
  *positions({ revision, from }: Removal): Generator<number | null, undefined> {
    const { end } = this.#log.flush();
    const windowBytes = WINDOW_PART * this.#file.rows.share.memory.bytesMax;
    while (from < Infinity) {
      const window = new PositionWindow(
        Math.ceil(windowBytes / BLOCK_MEMORY_BYTES),
      );
      const offer = (position: number, dueRevision: number) => {
        const isDue = dueRevision > this.#removedRevision &&
          dueRevision <= revision;
        if (isDue && position >= from) window.offer(position);
      };
      const meter = this.#stepMeter();
      for (let page = this.#log.first; page < end; page++) {
        const { lastRevision, bytes } = this.#readPage(page, offer);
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
    this.#removedRevision = revision;
    this.#file.changed();
    while (log.first < log.end) {
      const { lastRevision, bytes, entries } = this.#readPage(log.first);
      if (lastRevision > revision) break;
      for (const keyBytes of entries) this.#onEntryDropped(keyBytes);
      log.dropBefore(log.first + 1);
      if (meter(bytes)) return true;
    }
    return false;
  }

  /**
   * Counts the pages that a step reads, by their size. Even a tiny page takes a read of the disk.
   */
  #stepMeter(): Meter {
    const { leafBytes } = this.#file.sizes;
    const meter = stepsOf(STEP_LEAVES * leafBytes, this.#file.rows.timer);
    return (bytes) => meter(Math.max(bytes, leafBytes));
  }

  /**
   * Visits the rows of a page. Returns the highest revision of its records, its size, and the
   * lengths of its entries' keys.
   */
  #readPage(
    page: number,
    visit?: (position: number, revision: number) => void,
  ): { lastRevision: number; bytes: number; entries: number[] } {
    const reader = this.#log.read(page);
    const entries: number[] = [];
    let lastRevision = 0;
    while (reader.hasMore) {
      const revision = reader.varint();
      const position = reader.varint();
      if (position === 0) entries.push(reader.varint());
      else visit?.(position, revision);
      lastRevision = Math.max(lastRevision, revision);
    }
    return { lastRevision, bytes: reader.at, entries };
  }
}

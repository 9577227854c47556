/**
 * Frees the SQLite pages that a removal of versions leaves half empty in table `event`, whose rows
 * are blocks of versions (`version_table.ts`). SQLite merges a page with its neighbours only when
 * two thirds of it are empty. After a split, each shard removes about every second version, so its
 * file, and its use of the quota, would hardly shrink.
 *
 * The packer follows the removal, one _stretch_ of consecutive blocks at a time. If little is left
 * of a stretch, the packer deletes its blocks and inserts them again.
 *
 * @module
 */

import { KIB } from "../../base/limits.ts";
import { PAGE_BYTES, type Statements } from "./schema.ts";

/** The packer looks at a stretch of the table whenever a removal has freed this much of it. */
const FREED_BYTES = 32 * KIB;
/** A stretch is rewritten only if at most this much is left of it. Otherwise, it is full enough. */
const LEFT_BYTES_MAX = 4 * FREED_BYTES;
/** The packer measures and rewrites at most this many blocks of a stretch, to keep a step short. */
const BLOCKS_MAX = 1024;
/** The packer measures this many blocks first, and reads no further if these blocks are full. */
const FIRST_BLOCKS = 128;

export class PagePacker {
  readonly #sql: Pick<
    Statements,
    "eventRange" | "eventRangeSize" | "eventRemove" | "eventInsert"
  >;
  /** The position of the first block in the current stretch. */
  #first = Infinity;
  /** How much has been removed from the current stretch. */
  #freedBytes = 0;

  constructor(sql: Statements) {
    this.#sql = sql;
  }

  /** Call after each block that a removal shrinks or deletes, in the order of their positions. */
  noteRemoval({ position }: { position: number }, freedBytes: number): void {
    if (position < this.#first) {
      this.#first = position;
      this.#freedBytes = 0;
    }
    this.#freedBytes += freedBytes;
    if (this.#freedBytes < FREED_BYTES) return;
    this.#pack(this.#first, position);
    this.#first = Infinity;
  }

  /** Deletes the blocks of a stretch, which frees their pages, and inserts the blocks again. */
  #pack(first: number, last: number): void {
    const { eventRange, eventRemove, eventInsert } = this.#sql;
    if (!this.#isLoose(first, last)) return;
    const blocks = eventRange.all(first, last, BLOCKS_MAX);
    for (const [position] of blocks) eventRemove.run(position);
    for (const columns of blocks) eventInsert.run(...columns);
  }

  #isLoose(first: number, last: number): boolean {
    for (let limit = FIRST_BLOCKS;; limit *= 2) {
      const [count, bytes] = this.#sql.eventRangeSize.get(first, last, limit)!;
      if (bytes > LEFT_BYTES_MAX) return false;
      if (count === limit && limit < BLOCKS_MAX) continue;
      // A block that is larger than a page has pages of its own, which are full.
      return count > 1 && bytes < count * PAGE_BYTES;
    }
  }
}

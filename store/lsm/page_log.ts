/**
 * A queue on disk, in pages of the key index (`page_file.ts`). Its _records_ are bytes that only
 * its owner can parse. They are appended at the end, and dropped from the front in whole pages.
 *
 * Each tree logs its writes here, so that a restarted node can rebuild the memtables (`tree.ts`).
 * Another such log lists the rows that await their removal (`../key_index/obsolete_rows.ts`).
 *
 * @module
 */

import { ByteReader, ByteWriter } from "./buffers.ts";
import type { PageFile } from "./page_file.ts";

/** The ids of the pages of a log, from `first` to `end` (exclusive). */
export interface LogState {
  readonly first: number;
  readonly end: number;
}

/** A page of a log is as large as this many leaves of a tree, unless a commit ends it early. */
const PAGE_LEAVES = 8;
const IDS_PER_LOG = 2 ** 48;

/**
 * A new log. The logs of a file are numbered from 1. Their pages have negative ids, so that the
 * pages of runs (`run.ts`) come last in their table, where SQLite inserts fastest.
 */
export function emptyLog(number: number): LogState {
  return { first: -number * IDS_PER_LOG, end: -number * IDS_PER_LOG };
}

export class PageLog implements LogState {
  first: number;
  end: number;
  /** Takes the next record. Call {@linkcode endRecord} after each. */
  writer: ByteWriter = new ByteWriter();
  readonly #file: PageFile;

  constructor(file: PageFile, { first, end }: LogState) {
    this.#file = file;
    this.first = first;
    this.end = end;
  }

  endRecord(): void {
    // Makes the next commit save the key index, even if this record doesn't fill a page.
    this.#file.changed();
    const bytesMax = PAGE_LEAVES * this.#file.sizes.leafBytes;
    if (this.writer.length >= bytesMax) this.#writePage();
  }

  /** Writes the buffered records, and frees their buffer. */
  flush(): LogState {
    if (this.writer.length > 0) this.#writePage();
    this.writer = new ByteWriter();
    return { first: this.first, end: this.end };
  }

  read(id: number): ByteReader {
    return new ByteReader(this.#file.read(id, "once"));
  }

  dropBefore(id: number): void {
    const ids: number[] = [];
    while (this.first < id) ids.push(this.first++);
    this.#file.remove(ids);
  }

  #writePage(): void {
    this.#file.rows.write(this.end++, this.writer.written());
    this.writer.length = 0;
  }
}

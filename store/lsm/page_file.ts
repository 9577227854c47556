/**
 * The pages of one replica's key index, with their cache. A _page_ is a block of bytes with an id,
 * stored in the replica's SQLite file. It never changes once it is written. The _manifest_ says
 * which pages form the index, and is saved with each commit of SQLite that changes the index.
 *
 * @module
 */

import type { StepTimer } from "../../base/resources/step_timer.ts";
import type { MemoryShare, TreeSizes } from "./memory.ts";

/** The pages on disk. Writes belong to the open transaction, like all rows (`../rows.ts`). */
export interface PageRows {
  /** This file's part of the memory for key indexes, which caches its pages. */
  readonly share: MemoryShare;
  /** Gets the time of all reads of the file, also of its other rows. */
  readonly timer: StepTimer;
  /** @throws {DkvError} DATA_CORRUPT if the page is damaged or missing */
  read(id: number): Uint8Array;
  /** Adds a copy of a page. */
  write(id: number, data: Uint8Array): void;
  remove(ids: readonly number[]): void;
  /** The newest manifest; undefined if the index is empty. */
  manifest(): unknown;
  /** Calls `save` before the next commit, and stores its result as JSON. `save` may write pages. */
  defer(save: () => unknown): void;
}

/**
 * How likely a page is read again. Many lookups pass each `inner` page: a branch or a filter. A
 * page that is read `once` isn't cached.
 */
export type PageUse = "inner" | "leaf" | "once";

export interface PageFileOptions {
  /** The highest id that a page of a run has had. */
  readonly lastId: number;
  /** Writes all buffered pages, and returns the manifest. */
  readonly save: () => unknown;
}

export class PageFile {
  /** May be replaced by another connection to the same file, after a commit. */
  rows: PageRows;
  lastId: number;
  readonly #save: () => unknown;

  constructor(rows: PageRows, { lastId, save }: PageFileOptions) {
    this.rows = rows;
    this.lastId = lastId;
    this.#save = save;
  }

  get sizes(): TreeSizes {
    return this.rows.share.memory.sizes;
  }

  read(id: number, use: PageUse): DataView {
    const { share } = this.rows;
    const cached = share.cached(id);
    if (cached !== undefined) return cached;
    const { buffer, byteOffset, length } = this.rows.read(id);
    const data = new DataView(buffer, byteOffset, length);
    if (use === "once") return data;
    share.memory.cacheMisses++;
    // A full cache soon drops most new pages unless they are read again, or have `isUsed`.
    share.cache(id, data, { isUsed: use === "inner" });
    return data;
  }

  remove(ids: readonly number[]): void {
    if (ids.length === 0) return;
    for (const id of ids) this.rows.share.evict(id);
    this.rows.remove(ids);
    this.changed();
  }

  /** Call after each change that the manifest must show. */
  changed(): void {
    this.rows.defer(this.#save);
  }
}

/**
 * Changes of pages that take effect together. A merge collects them over several steps. If it wrote
 * each page as soon as it had made it, a commit in between would store pages that its manifest
 * doesn't know.
 */
export class PageBatch {
  readonly file: PageFile;
  /** The size of the added pages. */
  bytes = 0;
  readonly #added = new Map<number, Uint8Array>();
  readonly #removed: number[] = [];

  constructor(file: PageFile) {
    this.file = file;
  }

  /** Returns the id of the new page. Consecutive calls return consecutive ids. */
  add(data: Uint8Array): number {
    this.#added.set(++this.file.lastId, data);
    this.bytes += data.length;
    return this.file.lastId;
  }

  remove(id: number): void {
    this.#removed.push(id);
  }

  /** Removes first, so that the new pages can take the freed space. */
  apply(): void {
    this.file.remove(this.#removed);
    for (const [id, data] of this.#added) this.file.rows.write(id, data);
    this.file.changed();
  }
}

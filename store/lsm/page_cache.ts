/**
 * The pages of key indexes that a node keeps in memory, for all its replicas. `memory.ts` decides
 * how large the cache may be.
 *
 * A new page is on probation in a short queue. If the cache is full, the page stays only if it is
 * read again meanwhile, or if it is a branch or a Bloom filter of a B-tree (`run.ts`). So a scan
 * can't push out the pages that every lookup needs. The main queue gives each page that was read a
 * second chance. This follows Yang et al., "FIFO Queues are All You Need for Cache Eviction", 2023.
 *
 * @module
 */

import { KIB } from "../../base/limits.ts";

/** About how much memory a cached page takes besides its data. */
const PAGE_OVERHEAD_BYTES = 400;
/** Pages leave this queue so soon that V8 collects them in its young generation. */
const PROBATION_BYTES_MAX = 256 * KIB;
/**
 * One in this many pages stays without a second read. Otherwise, a full cache would never take a
 * leaf that is read often, but not twice in a row.
 */
const ADMISSION_INTERVAL = 16;

export class CachedPage {
  readonly id: number;
  /** The cached pages of the same file, by their ids. */
  readonly file: Map<number, CachedPage>;
  readonly data: DataView;
  /** Readers set this flag, and the cache clears it when it keeps the page. */
  isUsed = false;
  /** The page's queue, and its neighbours there. Only that queue changes these fields. */
  queue: PageQueue | null = null;
  older: CachedPage | null = null;
  newer: CachedPage | null = null;

  constructor(id: number, file: Map<number, CachedPage>, data: DataView) {
    this.id = id;
    this.file = file;
    this.data = data;
  }
}

/**
 * Pages in the order of their arrival, as a linked list. With a `Set`, the dropped pages would stay
 * in memory until a full collection, because V8's outgrown hash tables still refer to them.
 */
class PageQueue {
  bytes = 0;
  #oldest: CachedPage | null = null;
  #newest: CachedPage | null = null;

  push(page: CachedPage): void {
    this.#join(this.#newest, page);
    this.#newest = page;
    page.queue = this;
    this.bytes += page.data.byteLength + PAGE_OVERHEAD_BYTES;
  }

  /** Takes the oldest page. The queue must not be empty. */
  shift(): CachedPage {
    const page = this.#oldest!;
    this.delete(page);
    return page;
  }

  delete(page: CachedPage): void {
    this.#join(page.older, page.newer);
    page.queue = page.older = page.newer = null;
    this.bytes -= page.data.byteLength + PAGE_OVERHEAD_BYTES;
  }

  /** Makes two pages neighbours. Null marks an end of the queue. */
  #join(older: CachedPage | null, newer: CachedPage | null): void {
    if (older === null) this.#oldest = newer;
    else older.newer = newer;
    if (newer === null) this.#newest = older;
    else newer.older = older;
  }
}

export class PageCache {
  readonly #probation = new PageQueue();
  readonly #main = new PageQueue();
  #arrivals = 0;

  get bytes(): number {
    return this.#probation.bytes + this.#main.bytes;
  }

  /** Call {@linkcode shrinkTo} afterwards. */
  add(page: CachedPage): void {
    page.file.set(page.id, page);
    page.isUsed ||= ++this.#arrivals % ADMISSION_INTERVAL === 0;
    this.#probation.push(page);
  }

  delete(page: CachedPage): void {
    page.file.delete(page.id);
    page.queue?.delete(page);
  }

  /** Drops pages until the cache has at most this size. */
  shrinkTo(bytesMax: number): void {
    const probationBytesMax = Math.min(PROBATION_BYTES_MAX, bytesMax / 2);
    while (this.#probation.bytes > probationBytesMax) {
      const hasRoom = this.bytes <= bytesMax;
      const page = this.#probation.shift();
      page.isUsed ||= hasRoom;
      this.#keepIfUsed(page);
    }
    while (this.bytes > bytesMax) this.#keepIfUsed(this.#main.shift());
  }

  #keepIfUsed(page: CachedPage): void {
    if (page.isUsed) this.#main.push(page);
    else page.file.delete(page.id);
    page.isUsed = false;
  }
}

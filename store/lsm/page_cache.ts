/**
 * The pages of key indexes that a node keeps in memory, for all its replicas.
 *
 * A new page is on probation in a short queue. If the cache is full, the page stays only if it is
 * read again meanwhile, or if it is a branch or a filter. So a scan can't push out the pages that
 * every lookup needs. The main queue gives each page that was read a second chance. This follows
 * Yang et al., "FIFO Queues are All You Need for Cache Eviction", 2023.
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

export interface CachedPage {
  readonly id: number;
  /** The cached pages of the same file, by their ids. */
  readonly file: Map<number, CachedPage>;
  readonly data: DataView;
  /** Readers set this flag, and the cache clears it when it keeps the page. */
  isUsed: boolean;
}

/** Pages in the order of their arrival. */
class PageQueue {
  bytes = 0;
  readonly #pages = new Set<CachedPage>();
  /** A new iterator would have to pass the holes of all pages that were taken before. */
  #oldest: Iterator<CachedPage, undefined> | null = null;

  push(page: CachedPage): void {
    this.#pages.add(page);
    this.bytes += page.data.byteLength + PAGE_OVERHEAD_BYTES;
  }

  /** Takes the oldest page. The queue must not be empty. */
  shift(): CachedPage {
    const oldest = this.#oldest ?? this.#pages.values();
    const page = oldest.next().value!;
    this.delete(page);
    this.#oldest = oldest;
    return page;
  }

  delete(page: CachedPage): void {
    if (!this.#pages.delete(page)) return;
    this.bytes -= page.data.byteLength + PAGE_OVERHEAD_BYTES;
    // An iterator that stands still keeps all earlier hash tables of its set in memory.
    this.#oldest = null;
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
    this.#probation.delete(page);
    this.#main.delete(page);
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

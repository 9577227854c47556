/**
 * Keeps the key indexes of all replicas of a node within their memory. Beyond it, the node refuses the writes
 * of its clients that would add keys or versions. It still applies the log, so it never falls behind.
 *
 * @module
 */

import type { Logger } from "../base/log.ts";
import type { Group } from "./group/group.ts";

/** Long keys are in the heap, and may be nearly all of an index. */
const HEAP_PART = 3 / 4;
/** Above this share of the limit, compacted versions are removed sooner, so that they cause no refusals. */
const TIGHT_PART = 3 / 4;
const TIGHT_ROWS_PER_KEY = 1 / 8;

export interface IndexMemoryOptions {
  /** The setting `indexBytesMax`. */
  readonly bytesMax: number;
  readonly heapBytesMax: number;
  readonly logger: Logger;
}

export class IndexMemory {
  readonly bytesMax: number;
  /** The memory of all key indexes at the last measurement. */
  bytes = 0;
  readonly #options: IndexMemoryOptions;

  constructor(options: IndexMemoryOptions) {
    const heapBytes = Math.floor(HEAP_PART * options.heapBytesMax);
    this.bytesMax = Math.min(options.bytesMax, heapBytes);
    this.#options = options;
  }

  /** Why the node refuses to add keys or versions; null if it has memory for them. */
  get refusal(): string | null {
    if (this.bytes < this.bytesMax) return null;
    const remedy = this.bytesMax < this.#options.bytesMax
      ? "raise the heap limit of V8"
      : "raise the setting indexBytesMax";
    return `The keys and their history take ${this.bytes} bytes of memory on this node, at most ` +
      `${this.bytesMax}. Delete keys and compact the history, or ${remedy}`;
  }

  /** Call about twice a second. */
  measure(replicas: readonly { readonly group: Group }[]): void {
    const wasFull = this.refusal !== null;
    this.bytes = 0;
    for (const { group } of replicas) this.bytes += group.store.indexBytes;
    const { refusal } = this;
    const { logger } = this.#options;
    if (refusal !== null && !wasFull) {
      logger.warn("refusing writes", { reason: refusal });
    } else if (refusal === null && wasFull) {
      logger.info("the keys fit in memory again: accepting writes");
    }
    const isTight = this.bytes >= TIGHT_PART * this.bytesMax;
    const rowsPerKey = refusal !== null ? 0 : isTight ? TIGHT_ROWS_PER_KEY : 1;
    for (const { group } of replicas) {
      group.rowRemoval.rowsPerKeyMin = rowsPerKey;
    }
  }
}

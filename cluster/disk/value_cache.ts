/**
 * Keeps the values that range reads have needed more than once, for all replicas of a node. A statement of
 * SQLite and its checksums cost several times as much as sending a small value.
 *
 * A value enters only when it is read again soon, so a scan of a large range leaves the cache alone
 * (the "doorkeeper" of Einziger et al., "TinyLFU", 2017). A full cache starts over.
 *
 * @module
 */

/** How many reads the doorkeeper remembers, at most. A power of two. */
const RECENT_POSITIONS = 16 * 1024;
/** Copying a larger value costs more than finding it. */
const VALUE_BYTES_MAX = 16 * 1024;
/** The objects for a value in the heap, approximately. */
const VALUE_OVERHEAD_BYTES = 200;

/** The values of one table by position. A position never gets another value. */
export type CachedValues = Map<number, Uint8Array>;

export class ValueCache {
  readonly #bytesMax: number;
  readonly #recent = new Float64Array(RECENT_POSITIONS);
  readonly #tables = new Set<CachedValues>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Call with a value that `table` lacks. The cache may add it, and may empty any table. */
  offer(
    table: CachedValues,
    { position, value }: { position: number; value: Uint8Array },
  ): void {
    const slot = position % RECENT_POSITIONS;
    const isRepeated = this.#recent[slot] === position;
    this.#recent[slot] = position;
    if (!isRepeated || value.length > VALUE_BYTES_MAX) return;
    const bytes = value.length + VALUE_OVERHEAD_BYTES;
    if (this.#bytes + bytes > this.#bytesMax) {
      for (const one of this.#tables) one.clear();
      this.#tables.clear();
      this.#recent.fill(0);
      this.#bytes = 0;
      return;
    }
    this.#bytes += bytes;
    this.#tables.add(table);
    // A view would keep its whole block in memory.
    const isView = value.length < value.buffer.byteLength;
    table.set(position, isView ? new Uint8Array(value) : value);
  }
}

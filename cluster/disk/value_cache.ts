/**
 * Keeps the values that reads have needed, for all replicas of a node. A statement of SQLite and
 * its checksums cost several times as much as sending a small value.
 *
 * Values are packed into chunks outside the heap, so the garbage collector has no object per value.
 * A chunk is never overwritten, so readers get views. A full cache starts over.
 *
 * @module
 */

/** How many reads the doorkeeper remembers, at most. A power of two. */
const RECENT_POSITIONS = 16 * 1024;
/** Copying a larger value costs more than finding it. */
const VALUE_BYTES_MAX = 16 * 1024;
/** A view keeps its whole chunk in memory, so chunks are small. */
const CHUNK_BYTES = 32 * 1024;
/** Each value follows its length. */
const LENGTH_BYTES = 2;
/** The entry of a value in its map, approximately. */
const VALUE_OVERHEAD_BYTES = 40;

/** The addresses of one table's values by position. A position never gets another value. */
export type CachedValues = Map<number, number>;

export class ValueCache {
  readonly #bytesMax: number;
  readonly #recent = new Float64Array(RECENT_POSITIONS);
  readonly #tables = new Set<CachedValues>();
  #chunks: Uint8Array[] = [];
  /** The address after the last value, counted from the start of the first chunk. */
  #end = 0;
  #count = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(table: CachedValues, position: number): Uint8Array | undefined {
    const address = table.get(position);
    if (address === undefined) return undefined;
    const chunk = this.#chunks[Math.floor(address / CHUNK_BYTES)]!;
    const at = address % CHUNK_BYTES;
    const start = at + LENGTH_BYTES;
    return chunk.subarray(start, start + (chunk[at]! << 8 | chunk[at + 1]!));
  }

  /**
   * Like {@linkcode add}, but only for a value that is read again soon. So a scan of a large range
   * leaves the cache alone (the "doorkeeper" of Einziger et al., "TinyLFU", 2017).
   */
  offer(table: CachedValues, position: number, value: Uint8Array): void {
    const slot = position % RECENT_POSITIONS;
    if (this.#recent[slot] === position) this.add(table, position, value);
    this.#recent[slot] = position;
  }

  /** Call with a value that `table` lacks. The cache may add it, and may empty any table. */
  add(table: CachedValues, position: number, value: Uint8Array): void {
    if (value.length > VALUE_BYTES_MAX) return;
    const bytes = LENGTH_BYTES + value.length;
    const usedBytes = this.#end + this.#count * VALUE_OVERHEAD_BYTES;
    if (usedBytes + bytes > this.#bytesMax) return this.#startOver();
    if (this.#end + bytes > this.#chunks.length * CHUNK_BYTES) {
      this.#end = this.#chunks.length * CHUNK_BYTES;
      this.#chunks.push(new Uint8Array(CHUNK_BYTES));
    }
    const chunk = this.#chunks.at(-1)!;
    const at = this.#end % CHUNK_BYTES;
    chunk[at] = value.length >> 8;
    chunk[at + 1] = value.length & 0xff;
    chunk.set(value, at + LENGTH_BYTES);
    this.#tables.add(table.set(position, this.#end));
    this.#end += bytes;
    this.#count++;
  }

  #startOver(): void {
    for (const table of this.#tables) table.clear();
    this.#tables.clear();
    this.#recent.fill(0);
    this.#chunks = [];
    this.#end = this.#count = 0;
  }
}

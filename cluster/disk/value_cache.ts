/**
 * A cache of the values that were read from SQLite, shared by all replicas of a node. Without it,
 * each read runs a statement and verifies checksums, which costs several times as much as sending a
 * small value.
 *
 * Values are packed into chunks outside the heap, so the garbage collector has no object per value.
 * A chunk is never overwritten, so readers get views instead of copies. When the cache is full, it
 * drops all values.
 *
 * @module
 */

/**
 * How many recently read positions {@linkcode ValueCache.offer} remembers, at most. A power of two.
 */
const RECENT_POSITIONS = 16 * 1024;
/** Larger values aren't cached: copying them costs more than finding them in SQLite. */
const VALUE_BYTES_MAX = 16 * 1024;
/**
 * The size of a chunk. It is small, because a view of one value keeps its whole chunk in memory.
 */
const CHUNK_BYTES = 32 * 1024;
/** In a chunk, each value is preceded by its length, in this many bytes. */
const LENGTH_BYTES = 2;
/** About how much memory the entry for one value takes in a {@linkcode CachedValues} map. */
const VALUE_OVERHEAD_BYTES = 40;

/**
 * The cached values of one replica: for the position of a version, the address of its value in the
 * chunks. The value at a position never changes, so an entry never becomes stale.
 */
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
   * Adds a value only if its position was offered a short time ago, too. Otherwise, one scan of a
   * large range would push all useful values out of the cache. This is the "doorkeeper" of Einziger
   * et al., "TinyLFU", 2017.
   */
  offer(table: CachedValues, position: number, value: Uint8Array): void {
    const slot = position % RECENT_POSITIONS;
    if (this.#recent[slot] === position) this.add(table, position, value);
    this.#recent[slot] = position;
  }

  /**
   * Caches a value that `table` doesn't have yet, unless the value is too large. If the cache is
   * full, it drops the values of all tables instead.
   */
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

/**
 * Rows of integers from 0 to 2^53, in typed arrays. With an object or an array for each row, the
 * garbage collector would have to copy and visit millions of them.
 *
 * @module
 */

/** Rows are allocated in chunks, so that they never have to be copied. */
const CHUNK_BITS = 10;
const CHUNK_ROWS = 1 << CHUNK_BITS;
const WORD = 2 ** 32;

/** Rows are numbered from 1. They are added at the end, and removed from the start. */
export class NumberTable {
  readonly #columns: number;
  /**
   * The lower 32 bits of each number. The numbers of a row are adjacent, so that they share a cache
   * line.
   */
  readonly #low: Uint32Array[] = [];
  /**
   * The bits above the lower 32, only for the chunks that have such large numbers. Null if no chunk
   * has ever had one, as in most stores.
   */
  #high: (Uint32Array | undefined)[] | null = null;
  /** The number of the row with which the first chunk begins. */
  #base = 0;
  #first = 1;
  #end = 1;

  constructor(columns: number) {
    this.#columns = columns;
  }

  /** The number of the first row; {@linkcode end} if there is none. */
  get first(): number {
    return this.#first;
  }

  /** The number that the next row gets. */
  get end(): number {
    return this.#end;
  }

  get bytes(): number {
    const rowBytes = this.#columns * Uint32Array.BYTES_PER_ELEMENT;
    return (this.#end - this.#first) * rowBytes;
  }

  /** Adds a row of zeros, and returns its number. */
  push(): number {
    if (this.#end - this.#base >>> CHUNK_BITS === this.#low.length) {
      this.#low.push(new Uint32Array(CHUNK_ROWS * this.#columns));
    }
    return this.#end++;
  }

  /** Removes the first row, which must exist. */
  shift(): void {
    if (++this.#first - this.#base < CHUNK_ROWS) return;
    this.#base += CHUNK_ROWS;
    this.#low.shift();
    this.#high?.shift();
  }

  get(row: number, column: number): number {
    const offset = row - this.#base;
    const at = (offset & CHUNK_ROWS - 1) * this.#columns + column;
    const low = this.#low[offset >>> CHUNK_BITS]![at]!;
    const high = this.#high?.[offset >>> CHUNK_BITS];
    return high === undefined ? low : low + high[at]! * WORD;
  }

  set(row: number, column: number, value: number): void {
    const offset = row - this.#base;
    const at = (offset & CHUNK_ROWS - 1) * this.#columns + column;
    const chunk = offset >>> CHUNK_BITS;
    this.#low[chunk]![at] = value;
    if (value >= WORD || this.#high?.[chunk] !== undefined) {
      this.#highOf(chunk)[at] = value / WORD;
    }
  }

  #highOf(chunk: number): Uint32Array {
    const high = this.#high ??= [];
    return high[chunk] ??= new Uint32Array(CHUNK_ROWS * this.#columns);
  }
}

/**
 * The states that a search has found, in the order of their discovery, as rows of numbers. Takes
 * about 50 bytes per state.
 *
 * @module
 */

/** Positions in a row: the state of each replica, the past, and the events that are left. */
export const KEYS = 5;
/** The messages to each replica. */
export const WIDTH = KEYS + 3;
/** Positions after the row itself: where it came from, and an older row with the same keys. */
const PARENT = WIDTH;
const OLDER = WIDTH + 1;
const STRIDE = WIDTH + 2;
/** In place of {@linkcode OLDER}: a newer row has all messages of this row. */
const COVERED = 2 ** 32 - 1;
const CHUNK_BITS = 14;
const CHUNK_ROWS = 1 << CHUNK_BITS;

/** A set of rows that remembers where each one came from. */
export class StateTable {
  readonly #chunks: Uint32Array[] = [];
  /**
   * By the hash of the keys: the position of the newest row with these keys plus one; 0 if free.
   */
  #slots = new Uint32Array(1 << 16);
  #keys = 0;
  #size = 0;
  /** True if a set of messages includes another one. */
  readonly #includes: (set: number, other: number) => boolean;

  constructor(includes: (set: number, other: number) => boolean) {
    this.#includes = includes;
  }

  get size(): number {
    return this.#size;
  }

  /**
   * Adds a row, unless one is known with the same keys and at least the same messages. Everything
   * that can happen with fewer messages can also happen with more, because messages may get lost.
   */
  add(row: Uint32Array, parent: number): boolean {
    if (this.#keys * 3 > this.#slots.length * 2) this.#grow();
    const slot = this.#slotOf(row, 0);
    const newest = this.#slots[slot]!;
    const older = this.#dropCovered(row, newest);
    if (older === COVERED) return false;
    if (newest === 0) this.#keys += 1;
    if ((this.#size & (CHUNK_ROWS - 1)) === 0) {
      this.#chunks.push(new Uint32Array(CHUNK_ROWS * STRIDE));
    }
    const chunk = this.#chunks[this.#size >> CHUNK_BITS]!;
    const at = (this.#size & (CHUNK_ROWS - 1)) * STRIDE;
    for (let i = 0; i < WIDTH; i += 1) chunk[at + i] = row[i]!;
    chunk[at + PARENT] = parent;
    chunk[at + OLDER] = older;
    this.#size += 1;
    this.#slots[slot] = this.#size;
    return true;
  }

  /** True if a newer row has the same keys and at least the same messages. */
  isCovered(position: number): boolean {
    const at = (position & (CHUNK_ROWS - 1)) * STRIDE;
    return this.#chunks[position >> CHUNK_BITS]![at + OLDER] === COVERED;
  }

  /** Copies the row at a position. */
  read(position: number, row: Uint32Array): void {
    const chunk = this.#chunks[position >> CHUNK_BITS]!;
    const at = (position & (CHUNK_ROWS - 1)) * STRIDE;
    for (let i = 0; i < WIDTH; i += 1) row[i] = chunk[at + i]!;
  }

  /** The position of the state from which this state was reached first. */
  parent(position: number): number {
    const at = (position & (CHUNK_ROWS - 1)) * STRIDE;
    return this.#chunks[position >> CHUNK_BITS]![at + PARENT]!;
  }

  /**
   * Removes the rows with fewer messages than `row` from the list that begins at `newest`, and
   * returns the new beginning; {@linkcode COVERED} if the list has a row with at least as many.
   */
  #dropCovered(row: Uint32Array, newest: number): number {
    let first = newest;
    let keptChunk: Uint32Array | null = null;
    let keptAt = 0;
    for (let position = newest; position !== 0;) {
      const chunk = this.#chunks[(position - 1) >> CHUNK_BITS]!;
      const at = ((position - 1) & (CHUNK_ROWS - 1)) * STRIDE;
      let hasAll = true;
      let hasNoOther = true;
      for (let i = KEYS; i < WIDTH; i += 1) {
        hasAll &&= this.#includes(chunk[at + i]!, row[i]!);
        hasNoOther &&= this.#includes(row[i]!, chunk[at + i]!);
      }
      if (hasAll) return COVERED;
      position = chunk[at + OLDER]!;
      if (!hasNoOther) {
        keptChunk = chunk;
        keptAt = at;
        continue;
      }
      if (keptChunk === null) first = position;
      else keptChunk[keptAt + OLDER] = position;
      chunk[at + OLDER] = COVERED;
    }
    return first;
  }

  /** The slot with the keys of a row, or the free one where they belong. */
  #slotOf(numbers: Uint32Array, from: number): number {
    const mask = this.#slots.length - 1;
    let slot = hashOf(numbers, from) & mask;
    for (; this.#slots[slot] !== 0; slot = (slot + 1) & mask) {
      const position = this.#slots[slot]! - 1;
      const chunk = this.#chunks[position >> CHUNK_BITS]!;
      const at = (position & (CHUNK_ROWS - 1)) * STRIDE;
      let i = 0;
      while (i < KEYS && numbers[from + i] === chunk[at + i]) i += 1;
      if (i === KEYS) break;
    }
    return slot;
  }

  #grow(): void {
    const old = this.#slots;
    this.#slots = new Uint32Array(old.length * 2);
    for (const newest of old) {
      if (newest === 0) continue;
      const chunk = this.#chunks[(newest - 1) >> CHUNK_BITS]!;
      const at = ((newest - 1) & (CHUNK_ROWS - 1)) * STRIDE;
      this.#slots[this.#slotOf(chunk, at)] = newest;
    }
  }
}

/** Mixes the keys of a row, as in MurmurHash3. */
function hashOf(numbers: Uint32Array, from: number): number {
  let hash = 0;
  for (let i = from; i < from + KEYS; i += 1) {
    hash = Math.imul(hash ^ numbers[i]!, 0xcc9e2d51);
    hash = Math.imul(hash ^ (hash >>> 15), 0x1b873593);
    hash ^= hash >>> 13;
  }
  return hash >>> 0;
}

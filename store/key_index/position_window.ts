/**
 * Sorts row positions in bounded memory for `obsolete_rows.ts`, because a compaction removes rows
 * in ascending order. A window takes positions in any order, and returns the lowest of them. It
 * keeps them as bits, in a bounded number of blocks. If the positions need more blocks, it forgets
 * the highest, and the caller must offer those again later.
 *
 * @module
 */

const BLOCK_POSITIONS = 4096;
/** About the memory of a block, with its object and its entry in the map. */
export const BLOCK_MEMORY_BYTES = BLOCK_POSITIONS / 8 + 256;

export class PositionWindow {
  /** The window has all offered positions below this position. */
  end = Infinity;
  readonly #blocksMax: number;
  readonly #blocks = new Map<number, Uint8Array>();

  constructor(blocksMax: number) {
    this.#blocksMax = blocksMax;
  }

  offer(position: number): void {
    if (position >= this.end) return;
    const bits = this.#blocks.getOrInsertComputed(
      Math.floor(position / BLOCK_POSITIONS),
      newBlock,
    );
    const bit = position % BLOCK_POSITIONS;
    bits[bit >> 3]! |= 1 << (bit & 7);
    if (this.#blocks.size <= this.#blocksMax) return;
    const forgotten = this.#sortedNumbers().subarray(
      Math.ceil(this.#blocksMax / 2),
    );
    for (const number of forgotten) this.#blocks.delete(number);
    this.end = forgotten[0]! * BLOCK_POSITIONS;
  }

  *ascending(): Generator<number> {
    for (const number of this.#sortedNumbers()) {
      yield* positionsIn(this.#blocks.get(number)!, number * BLOCK_POSITIONS);
    }
  }

  #sortedNumbers(): Float64Array {
    return Float64Array.from(this.#blocks.keys()).sort();
  }
}

function newBlock(): Uint8Array {
  return new Uint8Array(BLOCK_POSITIONS / 8);
}

function positionsIn(bits: Uint8Array, first: number): number[] {
  const positions: number[] = [];
  for (let at = 0; at < bits.length; at++) {
    for (let rest = bits[at]!, bit = 0; rest !== 0; rest >>= 1, bit++) {
      if (rest & 1) positions.push(first + 8 * at + bit);
    }
  }
  return positions;
}

/**
 * A binary min-heap of row positions. It sorts millions of them a few at a time, so that no step takes long.
 *
 * @module
 */

const EMPTY = new Float64Array(0);
const CAPACITY_MIN = 256;

export class PositionHeap {
  #positions = EMPTY;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  push(position: number): void {
    if (this.#size === this.#positions.length) {
      const more = new Float64Array(Math.max(CAPACITY_MIN, 2 * this.#size));
      more.set(this.#positions);
      this.#positions = more;
    }
    const positions = this.#positions;
    let at = this.#size++;
    for (; at > 0 && positions[at - 1 >> 1]! > position; at = at - 1 >> 1) {
      positions[at] = positions[at - 1 >> 1]!;
    }
    positions[at] = position;
  }

  /** Removes up to `countMax` of the lowest positions, and returns them in ascending order. */
  take(countMax: number): number[] {
    const lowest: number[] = [];
    while (lowest.length < countMax && this.#size > 0) lowest.push(this.#pop());
    if (this.#size === 0) this.#positions = EMPTY;
    return lowest;
  }

  #pop(): number {
    const positions = this.#positions;
    const lowest = positions[0]!;
    const size = --this.#size;
    const last = positions[size]!;
    let at = 0;
    for (let child = 1; child < size; child = 2 * at + 1) {
      child += Number(positions[child + 1]! < positions[child]!);
      if (last <= positions[child]!) break;
      positions[at] = positions[child]!;
      at = child;
    }
    positions[at] = last;
    return lowest;
  }
}

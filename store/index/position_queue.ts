/**
 * Takes row positions in any order, and returns them in ascending order. It sorts millions of them
 * one bucket at a time, so that no step takes long.
 *
 * @module
 */

const BUCKET_POSITIONS = 4096;

export class PositionQueue {
  /** For each bucket by its number, the distances of its positions from its start. */
  readonly #buckets = new Map<number, number[]>();
  /** The numbers of the buckets in descending order; null after a new one was added. */
  #order: number[] | null = null;
  /** The lowest positions, which have left their buckets. */
  readonly #sorted: number[] = [];
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add(position: number): void {
    // Only a restore adds positions after the first ones were taken.
    if (position < (this.#sorted.at(-1) ?? 0)) {
      for (const sorted of this.#sorted.splice(0)) this.#addToBucket(sorted);
    }
    this.#addToBucket(position);
    this.#size++;
  }

  /** Up to `countMax` of the lowest positions, which stay in the queue. */
  first(countMax: number): number[] {
    const buckets = this.#buckets;
    while (this.#sorted.length < countMax && buckets.size > 0) {
      this.#order ??= [...buckets.keys()].sort((a, b) => b - a);
      const number = this.#order.pop()!;
      for (const distance of new Uint16Array(buckets.get(number)!).sort()) {
        this.#sorted.push(number * BUCKET_POSITIONS + distance);
      }
      buckets.delete(number);
    }
    return this.#sorted.slice(0, countMax);
  }

  /** Removes the first `count` of the positions that {@linkcode first} has returned. */
  removeFirst(count: number): void {
    this.#size -= this.#sorted.splice(0, count).length;
  }

  #addToBucket(position: number): void {
    const number = Math.floor(position / BUCKET_POSITIONS);
    let bucket = this.#buckets.get(number);
    if (bucket === undefined) {
      this.#buckets.set(number, bucket = []);
      this.#order = null;
    }
    bucket.push(position % BUCKET_POSITIONS);
  }
}

/**
 * Takes row positions in any order, and returns them in ascending order, in which a compaction
 * removes rows. Sorting millions of positions at once would stall the node. So the queue puts
 * neighboring positions into buckets, and sorts a bucket only when its turn comes.
 *
 * @module
 */

const BUCKET_POSITIONS = 4096;

export class PositionQueue {
  /** The buckets by their numbers. A bucket holds its positions as distances from its own start. */
  readonly #buckets = new Map<number, number[]>();
  /**
   * The numbers of the buckets in descending order; null if a bucket was added since they were
   * sorted.
   */
  #order: number[] | null = null;
  /** The lowest positions in ascending order. They are no longer in their buckets. */
  readonly #sorted: number[] = [];
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add(position: number): void {
    // The new position belongs among the sorted positions, so these go back into buckets. That is
    // rare: only a restore adds positions after `first` has been called.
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

/**
 * Remembers the hash of the state (`digest.ts`) after each of the latest log entries. Replicas have
 * rarely applied the same number of entries, so they could not compare their current hashes.
 *
 * @module
 */

/** How many entries a replica may be ahead of another replica, and still compare its hash. */
const HASHES_MAX = 4096;

export class RecentHashes {
  /** A ring: the hash after an entry is at the entry's index modulo the length. */
  readonly #hashes = new Float64Array(HASHES_MAX);
  readonly #firstIndex: number;
  #lastIndex: number;

  /** Begins with the hash after the log entry at `index`. */
  constructor({ index, hash }: { index: number; hash: number }) {
    this.#firstIndex = index;
    this.#lastIndex = index;
    this.#hashes[index % HASHES_MAX] = hash;
  }

  /** Adds the hash after the next log entry. */
  add(hash: number): void {
    this.#lastIndex++;
    this.#hashes[this.#lastIndex % HASHES_MAX] = hash;
  }

  /** The hash after a log entry; null if the entry is too old or hasn't been applied. */
  after(index: number): number | null {
    const oldest = Math.max(this.#firstIndex, this.#lastIndex - HASHES_MAX + 1);
    const isKnown = index >= oldest && index <= this.#lastIndex;
    return isKnown ? this.#hashes[index % HASHES_MAX]! : null;
  }
}

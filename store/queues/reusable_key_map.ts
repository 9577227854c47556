/**
 * A map that stays fast if one key is deleted and inserted again and again, as the id of a
 * recurring job is. V8's `Map` leaves each deleted entry in the chain of its hash until it rebuilds
 * its table, which a large map rarely does. Beside a million other keys, 20,000 rounds made each
 * insertion of that key take 30 µs, and the time kept growing.
 *
 * So a delete only empties the entry, which an insertion can fill again. Entries that are still
 * empty are deleted in batches.
 *
 * @module
 */

/** How many emptied entries a map keeps at most. A smaller map keeps fewer. */
const EMPTIED_MAX = 256;

export class ReusableKeyMap<Value extends NonNullable<unknown>> {
  readonly #entries = new Map<string, Value | undefined>();
  /** The keys that were deleted since the last batch. Some may have been inserted again. */
  readonly #emptied: string[] = [];
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: string): Value | undefined {
    return this.#entries.get(key);
  }

  /** Inserts or replaces an entry. Returns true if the key is new. */
  set(key: string, value: Value): boolean {
    const isNew = this.#entries.get(key) === undefined;
    if (isNew) this.#size++;
    this.#entries.set(key, value);
    return isNew;
  }

  /** Deletes an entry, which must exist. */
  delete(key: string): void {
    const entries = this.#entries;
    this.#size--;
    entries.set(key, undefined);
    if (this.#emptied.push(key) < Math.min(EMPTIED_MAX, this.#size)) return;
    for (let emptied; (emptied = this.#emptied.pop()) !== undefined;) {
      if (entries.get(emptied) === undefined) entries.delete(emptied);
    }
  }
}

/**
 * A map that stays fast if one key is deleted and inserted again and again, as the id of a
 * recurring job is. V8's `Map` leaves each deleted entry in the chain of its hash until it rebuilds
 * its table, which a large map rarely does. Beside a million other keys, 20,000 rounds made each
 * insertion of that key take 30 µs, and the time kept growing.
 *
 * So a delete only empties the entry, which an insertion can fill again. Entries that are still
 * empty are deleted in batches.
 *
 * A `Map` also copies all its entries in one step whenever it doubles, and holds at most 2^24. So
 * beyond a certain size, new keys are spread over many small maps, the _segments_.
 *
 * @module
 */

/** How many emptied entries a map keeps at most. A smaller map keeps fewer. */
const EMPTIED_MAX = 256;
/** The first `Map` takes this many entries, whose copy takes a few milliseconds. */
const FIRST_ENTRIES_MAX = 2 ** 16;
/** This many of the highest bits of a key's hash select its segment. */
const SEGMENT_BITS = 8;

type Entries<Value> = Map<string, Value | undefined>;

export class ReusableKeyMap<Value extends NonNullable<unknown>> {
  readonly #first: Entries<Value> = new Map();
  readonly #firstEntriesMax: number;
  /** The keys that were inserted since `#first` became full; null before, and in an empty map. */
  #segments: Entries<Value>[] | null = null;
  /** The keys that were deleted since the last batch. Some may have been inserted again. */
  readonly #emptied: string[] = [];
  #size = 0;

  constructor(firstEntriesMax = FIRST_ENTRIES_MAX) {
    this.#firstEntriesMax = firstEntriesMax;
  }

  get size(): number {
    return this.#size;
  }

  get(key: string): Value | undefined {
    return this.#entriesOf(key).get(key);
  }

  /** Inserts or replaces an entry. Returns true if the key is new. */
  set(key: string, value: Value): boolean {
    if (this.#first.size >= this.#firstEntriesMax) this.#segments ??= [];
    const entries = this.#entriesOf(key);
    const isNew = entries.get(key) === undefined;
    if (isNew) this.#size++;
    entries.set(key, value);
    return isNew;
  }

  /** Deletes an entry, which must exist. */
  delete(key: string): void {
    this.#size--;
    this.#entriesOf(key).set(key, undefined);
    if (this.#emptied.push(key) < Math.min(EMPTIED_MAX, this.#size)) return;
    for (let emptied; (emptied = this.#emptied.pop()) !== undefined;) {
      const entries = this.#entriesOf(emptied);
      if (entries.get(emptied) === undefined) entries.delete(emptied);
    }
    if (this.#size === 0) this.#segments = null;
  }

  /** The `Map` that has a key, or would get it. */
  #entriesOf(key: string): Entries<Value> {
    if (this.#segments === null || this.#first.has(key)) return this.#first;
    // FNV-1a
    let hash = 0x811c9dc5;
    for (let at = 0; at < key.length; at++) {
      hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193);
    }
    return this.#segments[hash >>> 32 - SEGMENT_BITS] ??= new Map();
  }
}

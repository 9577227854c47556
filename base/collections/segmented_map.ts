/**
 * A map for millions of keys, which avoids two slow cases of V8's `Map`.
 *
 * A `Map` copies all its entries in one step whenever it doubles, which stalls a program for a
 * tenth of a second at half a million entries. It also holds at most 2^24. So beyond a certain
 * size, new keys are spread over many small maps, the _segments_.
 *
 * A `Map` also leaves each deleted entry in the chain of its hash until it rebuilds its table,
 * which a large map rarely does. Beside a million other keys, a key that was deleted and inserted
 * 20,000 times, as the id of a recurring job is, took 30 µs to insert. So a delete only empties the
 * entry, which an insertion can fill again. Entries that are still empty are deleted in batches.
 *
 * @module
 */

/** How many emptied entries a map keeps at most. A smaller map keeps fewer. */
const EMPTIED_MAX = 256;
/** The first `Map` takes this many entries, whose copy takes a few milliseconds. */
const FIRST_ENTRIES_MAX = 2 ** 16;
/** This many of the highest bits of a key's hash select its segment. */
const SEGMENT_BITS = 8;

type Entries<Key, Value> = Map<Key, Value | undefined>;

export class SegmentedMap<
  Key extends string | bigint,
  Value extends NonNullable<unknown>,
> {
  readonly #first: Entries<Key, Value> = new Map();
  readonly #firstEntriesMax: number;
  /** The keys that were inserted since `#first` became full; null before, and in an empty map. */
  #segments: Entries<Key, Value>[] | null = null;
  /** The keys that were deleted since the last batch. Some may have been inserted again. */
  readonly #emptied: Key[] = [];
  #size = 0;

  constructor(firstEntriesMax = FIRST_ENTRIES_MAX) {
    this.#firstEntriesMax = firstEntriesMax;
  }

  get size(): number {
    return this.#size;
  }

  get(key: Key): Value | undefined {
    return this.#entriesOf(key).get(key);
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined;
  }

  /** Inserts or replaces an entry. Returns true if the key is new. */
  set(key: Key, value: Value): boolean {
    if (this.#first.size >= this.#firstEntriesMax) this.#segments ??= [];
    const entries = this.#entriesOf(key);
    const isNew = entries.get(key) === undefined;
    if (isNew) this.#size++;
    entries.set(key, value);
    return isNew;
  }

  delete(key: Key): void {
    const entries = this.#entriesOf(key);
    if (entries.get(key) === undefined) return;
    this.#size--;
    entries.set(key, undefined);
    if (this.#emptied.push(key) < Math.min(EMPTIED_MAX, this.#size)) return;
    for (let emptied; (emptied = this.#emptied.pop()) !== undefined;) {
      const entries = this.#entriesOf(emptied);
      if (entries.get(emptied) === undefined) entries.delete(emptied);
    }
    if (this.#size === 0) this.#segments = null;
  }

  /** A copy of all keys, in no particular order. */
  keys(): Key[] {
    const keys: Key[] = [];
    const collect = (value: Value | undefined, key: Key) => {
      if (value !== undefined) keys.push(key);
    };
    this.#first.forEach(collect);
    this.#segments?.forEach((segment) => segment.forEach(collect));
    return keys;
  }

  clear(): void {
    this.#first.clear();
    this.#segments = null;
    this.#emptied.length = this.#size = 0;
  }

  /** The `Map` that has a key, or would get it. */
  #entriesOf(key: Key): Entries<Key, Value> {
    if (this.#segments === null || this.#first.has(key)) return this.#first;
    const hash = typeof key === "string" ? hashOfText(key) : hashOfBigint(key);
    return this.#segments[hash >>> 32 - SEGMENT_BITS] ??= new Map();
  }
}

/** FNV-1a. */
function hashOfText(text: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) {
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  }
  return hash;
}

const scratch = new BigInt64Array(1);
const halves = new Uint32Array(scratch.buffer);

/** Fibonacci hashing. It uses a typed array, because arithmetic on a bigint allocates. */
function hashOfBigint(value: bigint): number {
  scratch[0] = value;
  return Math.imul(halves[0]! ^ halves[1]!, 0x9e3779b9);
}

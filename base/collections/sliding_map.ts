/**
 * A map for in-flight operations: its keys are numbers that are added in ascending order and
 * removed in roughly the same order.
 *
 * A `Map` would add more than half a microsecond of garbage collection to each write. V8 replaces
 * the table of a `Map` after many deletions, and the old table refers to the new table. Once an old
 * table is in the old generation, it keeps all later tables and their contents alive until the next
 * full collection, and each minor collection copies them.
 *
 * @module
 */

/** Arrays with fewer places are never compacted: removing their holes isn't worth the time. */
const PLACES_MIN = 64;

/**
 * Two parallel arrays in the order of the keys. Removed values leave holes:
 *
 *     keys     3  4  5  6  7  8          get(5) first tries 5 - 3 places after the start
 *     values   ·  d  ·  f  g  h
 *                 start          end
 *
 * The arrays have at most about twice as many places as the largest number of values so far.
 */
export class SlidingMap<Value> {
  readonly #keys: number[] = [];
  readonly #values: (Value | undefined)[] = [];
  /** The place of the first value. Equal to `#end` if the map is empty. */
  #start = 0;
  #end = 0;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** The smallest key; undefined if the map is empty. */
  get first(): number | undefined {
    return this.#size === 0 ? undefined : this.#keys[this.#start];
  }

  get(key: number): Value | undefined {
    const at = this.#find(key);
    return this.#keys[at] === key ? this.#values[at] : undefined;
  }

  /** Adds or replaces a value. This is fast if the key is larger than all other keys. */
  set(key: number, value: Value): void {
    let at = this.#find(key);
    if (at === this.#end || this.#keys[at] !== key) at = this.#insert(key);
    if (this.#values[at] === undefined) this.#size++;
    this.#values[at] = value;
  }

  delete(key: number): void {
    const at = this.#find(key);
    if (at < this.#end && this.#keys[at] === key) this.#remove(at);
  }

  /** Deletes all smaller keys, and visits their values. */
  deleteBelow(key: number, visit?: (value: Value) => void): void {
    while (this.#size > 0 && this.#keys[this.#start]! < key) {
      visit?.(this.#values[this.#start]!);
      this.#remove(this.#start);
    }
  }

  clear(): void {
    this.deleteBelow(Infinity);
  }

  /** Returns the values in the order of their keys. */
  values(): Value[] {
    const values: Value[] = [];
    this.forEach((value) => values.push(value));
    return values;
  }

  /** Visits the values in the order of their keys. */
  forEach(visit: (value: Value, key: number) => void): void {
    for (let at = this.#start; at < this.#end; at++) {
      const value = this.#values[at];
      if (value !== undefined) visit(value, this.#keys[at]!);
    }
  }

  /** Returns the first place whose key is at least `key`. */
  #find(key: number): number {
    const keys = this.#keys;
    let low = this.#start;
    let high = this.#end;
    if (low === high || key > keys[high - 1]!) return high;
    // This guess is right if no key was skipped since the start.
    const likely = low + key - keys[low]!;
    if (likely >= low && likely < high && keys[likely] === key) return likely;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (keys[middle]! < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Makes an empty place for a new key, and returns that place. */
  #insert(key: number): number {
    const keys = this.#keys;
    const values = this.#values;
    if (this.#end === keys.length) this.#compact();
    // `splice` would lengthen the arrays for good, and move their unused places, too.
    let at = this.#end++;
    for (; at > this.#start && keys[at - 1]! > key; at--) {
      keys[at] = keys[at - 1]!;
      values[at] = values[at - 1];
    }
    keys[at] = key;
    values[at] = undefined;
    return at;
  }

  #remove(at: number): void {
    if (this.#values[at] === undefined) return;
    this.#values[at] = undefined;
    this.#size--;
    if (this.#size === 0) this.#start = this.#end = 0;
    else while (this.#values[this.#start] === undefined) this.#start++;
  }

  /** Removes the holes if at least half of the places are holes. */
  #compact(): void {
    const places = this.#end;
    if (places < PLACES_MIN || this.#size > places / 2) return;
    let to = 0;
    for (let at = this.#start; at < places; at++) {
      const value = this.#values[at];
      if (value === undefined) continue;
      this.#keys[to] = this.#keys[at]!;
      this.#values[to++] = value;
    }
    this.#values.fill(undefined, to);
    this.#start = 0;
    this.#end = to;
  }
}

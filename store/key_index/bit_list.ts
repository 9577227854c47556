/**
 * A list of bits, in which bits can be inserted and removed. Searches pass 32 clear bits at once,
 * so a walk over the set bits hardly slows down as clear bits pile up between them.
 *
 * @module
 */

const WORD_BITS = 32;

/** Begins with only clear bits, and grows as needed. */
export class BitList {
  /** Bit `at` of the list is bit `at % 32` of a word. JavaScript's shifts take that remainder. */
  #words: Int32Array;

  constructor(expectedBits: number) {
    this.#words = new Int32Array(wordOf(expectedBits - 1) + 1);
  }

  has(at: number): boolean {
    return ((this.#words[wordOf(at)] ?? 0) >>> at & 1) === 1;
  }

  set(at: number, isSet: boolean): void {
    const word = wordOf(at);
    while (word >= this.#words.length) this.#grow();
    if (isSet) this.#words[word]! |= 1 << at;
    else this.#words[word]! &= ~(1 << at);
  }

  /** Moves the bits from `at` on up by one place, and puts a new bit into the gap. */
  insert(at: number, isSet: boolean): void {
    const first = wordOf(at);
    // A word whose highest bit is set is negative. That bit needs a next word to move into.
    while (first >= this.#words.length || this.#words.at(-1)! < 0) this.#grow();
    const words = this.#words;
    for (let word = words.length - 1; word > first; word--) {
      words[word] = words[word]! << 1 | words[word - 1]! >>> 31;
    }
    const moved = -1 << at;
    words[first] = words[first]! & ~moved | (words[first]! & moved) << 1;
    this.set(at, isSet);
  }

  /** Removes a bit, and moves the later bits down by one place. */
  remove(at: number): void {
    const words = this.#words;
    const first = wordOf(at);
    if (first >= words.length) return;
    const moved = -1 << at;
    words[first] = words[first]! & ~moved | words[first]! >>> 1 & moved;
    for (let word = first + 1; word < words.length; word++) {
      words[word - 1]! |= words[word]! << 31;
      words[word]! >>>= 1;
    }
  }

  /** The number of set bits before `end`. */
  countBefore(end: number): number {
    const words = this.#words;
    const last = Math.min(wordOf(end), words.length);
    let count = populationCount((words[last] ?? 0) & ~(-1 << end));
    for (let word = 0; word < last; word++) {
      count += populationCount(words[word]!);
    }
    return count;
  }

  /** The first set bit at `from` or after it; -1 if there is none. */
  next(from: number): number {
    const words = this.#words;
    let mask = -1 << from;
    for (let word = wordOf(from); word < words.length; word++) {
      const bits = words[word]! & mask;
      // `bits & -bits` has only the lowest set bit.
      if (bits !== 0) return word * WORD_BITS + highestBit(bits & -bits);
      mask = -1;
    }
    return -1;
  }

  /** The last set bit at `from` or before it; -1 if there is none. */
  previous(from: number): number {
    let mask = ~(-2 << from);
    for (let word = wordOf(from); word >= 0; word--) {
      const bits = (this.#words[word] ?? 0) & mask;
      if (bits !== 0) return word * WORD_BITS + highestBit(bits);
      mask = -1;
    }
    return -1;
  }

  #grow(): void {
    const words = new Int32Array(2 * this.#words.length);
    words.set(this.#words);
    this.#words = words;
  }
}

function wordOf(at: number): number {
  return at >> 5;
}

function highestBit(bits: number): number {
  return 31 - Math.clz32(bits);
}

/** The number of set bits in a word (Warren, "Hacker's Delight", 5-1). */
function populationCount(bits: number): number {
  const inPairs = bits - (bits >>> 1 & 0x55555555);
  const inNibbles = (inPairs & 0x33333333) + (inPairs >>> 2 & 0x33333333);
  const inBytes = inNibbles + (inNibbles >>> 4) & 0x0f0f0f0f;
  return Math.imul(inBytes, 0x01010101) >>> 24;
}

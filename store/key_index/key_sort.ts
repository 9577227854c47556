/**
 * Sorts the ids of millions of keys in short steps, with an in-place radix sort (McIlroy, Bostic
 * and McIlroy, "Engineering Radix Sort", 1993). Reading a key takes several cache misses. So the
 * sort moves items, each of which holds an id and a copy of the next nine characters of its key
 * (Kärkkäinen and Rantala, "Engineering Radix Sort for Strings", 2008).
 *
 * ```text
 *   item   id   word    word    word    a word has three characters of nine bits each:
 *          7    u s e   r / 4   2 - -   the byte plus 1, or 0 after the end of the key
 * ```
 *
 * A node builds its key index at each start, and sorts it once. A saved index would be a second
 * copy of the state, which every commit, compaction and snapshot must keep consistent.
 *
 * @module
 */

import type { Steps } from "../../base/scheduler.ts";
import { type KeyArena, KeyView } from "./key_arena.ts";

/** How many ids one step handles. That takes about a millisecond. */
const STEP_IDS = 8192;
/** Up to this many ids, an insertion sort is faster than another pass of the radix sort. */
const INSERTION_IDS_MAX = 16;
/**
 * One pass skips at most this many characters of the prefix that all its keys share. Without a
 * limit, passes could compare the same long prefixes again and again.
 */
const SKIP_CHARACTERS_MAX = 64;
/**
 * A pass has one bucket for the keys that have ended, and then one bucket for each value of a byte.
 */
const BUCKETS = 257;
const CHARACTER_BITS = 9;
const WORD_CHARACTERS = 3;
const ITEM_NUMBERS = 4;
const ITEM_CHARACTERS = (ITEM_NUMBERS - 1) * WORD_CHARACTERS;

/**
 * The items from `start` to `end`, which are still unsorted. Their keys have the same first `depth`
 * characters.
 */
interface Slice {
  readonly start: number;
  readonly end: number;
  readonly depth: number;
  /**
   * How many of the characters that are copied into each item have been used for sorting already.
   */
  readonly used: number;
}

/** Sorts ids in place by their keys, which must differ. */
export function* sortByKey(
  ids: Int32Array,
  keys: KeyArena,
): Steps<void> {
  const { length } = ids;
  const items = new Items(length, keys);
  yield* inSteps(0, length, (start, end) => items.setIds(ids, start, end));
  const slices = [{ start: 0, end: length, depth: 0, used: ITEM_CHARACTERS }];
  let work = 0;
  for (let slice; (slice = slices.pop()) !== undefined;) {
    if ((work += slice.end - slice.start) >= STEP_IDS) {
      work = 0;
      yield;
    }
    if (slice.end - slice.start <= INSERTION_IDS_MAX) items.sortFew(slice);
    else if (slice.used === ITEM_CHARACTERS) {
      slices.push(yield* items.fill(slice));
    } else yield* items.divide(slice, slices);
  }
  yield* inSteps(0, length, (start, end) => items.getIds(ids, start, end));
}

/**
 * Calls `run` for consecutive pieces of the indexes from `start` to `end`, and pauses in between.
 * `run` loops over a piece itself, because V8 runs loops inside a generator slowly.
 */
export function* inSteps(
  start: number,
  end: number,
  run: (start: number, end: number) => void,
): Steps<void> {
  for (; end - start > STEP_IDS; start += STEP_IDS) {
    yield void run(start, start + STEP_IDS);
  }
  run(start, end);
}

/** The array that is being sorted. Each item is an id, followed by some characters of its key. */
class Items {
  readonly #numbers: Int32Array;
  readonly #keys: KeyArena;
  readonly #view = new KeyView();
  /**
   * For each bucket of the current pass: its first item that hasn't been checked yet, and its end.
   */
  readonly #next = new Int32Array(BUCKETS);
  readonly #ends = new Int32Array(BUCKETS);

  constructor(length: number, keys: KeyArena) {
    this.#numbers = new Int32Array(length * ITEM_NUMBERS);
    this.#keys = keys;
  }

  setIds(ids: Int32Array, start: number, end: number): void {
    for (let at = start; at < end; at++) {
      this.#numbers[at * ITEM_NUMBERS] = ids[at]!;
    }
  }

  getIds(ids: Int32Array, start: number, end: number): void {
    for (let at = start; at < end; at++) {
      ids[at] = this.#numbers[at * ITEM_NUMBERS]!;
    }
  }

  /**
   * Skips the prefix that all keys of a slice share, and copies the characters after it into the
   * items. Returns the slice with its new depth.
   */
  *fill(slice: Slice): Steps<Slice> {
    const { start, end, depth } = slice;
    const first = this.#key(start, new KeyView());
    let shared = Math.min(first.length, depth + SKIP_CHARACTERS_MAX);
    yield* inSteps(start, end, (from, to) => {
      for (let at = from; at < to; at++) {
        const key = this.#key(at);
        let same = depth;
        while (same < shared && key.byteAt(same) === first.byteAt(same)) {
          same++;
        }
        shared = same;
        if (shared === depth) return;
      }
    });
    if (shared === depth + SKIP_CHARACTERS_MAX) {
      return { ...slice, depth: shared };
    }
    yield* inSteps(start, end, (from, to) => {
      for (let at = from; at < to; at++) this.#copyCharacters(at, shared);
    });
    return { start, end, depth: shared, used: 0 };
  }

  /**
   * Orders the items of a slice by their next character. Each run of items with the same character
   * is added to `slices`, to be sorted further.
   */
  *divide(slice: Slice, slices: Slice[]): Steps<void> {
    const ends = this.#ends.fill(0);
    yield* inSteps(slice.start, slice.end, (from, to) => {
      for (let at = from; at < to; at++) ends[this.#digit(at, slice.used)]!++;
    });
    this.#placeBuckets(slice, slices);
    while (this.#moveSome(slice.used)) yield;
  }

  /**
   * Turns the sizes of the buckets in `#ends` into their bounds, and adds each bucket with more
   * than one item to `slices`.
   */
  #placeBuckets({ start, depth, used }: Slice, slices: Slice[]): void {
    const ends = this.#ends;
    for (let digit = 0, from = start; digit < BUCKETS; digit++) {
      const to = from + ends[digit]!;
      if (to - from > 1) {
        slices.push({ start: from, end: to, depth: depth + 1, used: used + 1 });
      }
      this.#next[digit] = from;
      ends[digit] = from = to;
    }
  }

  /**
   * Moves up to `STEP_IDS` items to their buckets. Returns false when all items are in their
   * buckets.
   */
  #moveSome(used: number): boolean {
    const next = this.#next;
    let left = STEP_IDS;
    for (let digit = 0; digit < BUCKETS; digit++) {
      for (const end = this.#ends[digit]!; next[digit]! < end;) {
        if (left-- === 0) return true;
        const at = next[digit]!;
        this.#swap(at, next[this.#digit(at, used)]!++);
      }
    }
    return false;
  }

  /** Sorts a short slice completely, with an insertion sort. */
  sortFew({ start, end }: Slice): void {
    for (let next = start + 1; next < end; next++) {
      for (let at = next; at > start && this.#isBefore(at, at - 1); at--) {
        this.#swap(at, at - 1);
      }
    }
  }

  #isBefore(item: number, other: number): boolean {
    const numbers = this.#numbers;
    for (let word = 1; word < ITEM_NUMBERS; word++) {
      const difference = numbers[item * ITEM_NUMBERS + word]! -
        numbers[other * ITEM_NUMBERS + word]!;
      if (difference !== 0) return difference < 0;
    }
    return this.#keys.compare(numbers[item * ITEM_NUMBERS]!, this.#key(other)) <
      0;
  }

  #copyCharacters(at: number, depth: number): void {
    const key = this.#key(at);
    for (let word = 1; word < ITEM_NUMBERS; word++) {
      let digits = 0;
      for (let count = 0; count < WORD_CHARACTERS; count++) {
        digits = digits << CHARACTER_BITS | key.byteAt(depth++) + 1;
      }
      this.#numbers[at * ITEM_NUMBERS + word] = digits;
    }
  }

  #digit(at: number, used: number): number {
    const word = 1 + (used / WORD_CHARACTERS | 0);
    const shift = (word * WORD_CHARACTERS - 1 - used) * CHARACTER_BITS;
    const mask = (1 << CHARACTER_BITS) - 1;
    return this.#numbers[at * ITEM_NUMBERS + word]! >> shift & mask;
  }

  #swap(item: number, other: number): void {
    const numbers = this.#numbers;
    for (let word = 0; word < ITEM_NUMBERS; word++) {
      const kept = numbers[item * ITEM_NUMBERS + word]!;
      numbers[item * ITEM_NUMBERS + word] =
        numbers[other * ITEM_NUMBERS + word]!;
      numbers[other * ITEM_NUMBERS + word] = kept;
    }
  }

  #key(at: number, view = this.#view): KeyView {
    return this.#keys.view(this.#numbers[at * ITEM_NUMBERS]!, view);
  }
}

/**
 * The ids of all keys in key order: the ordered half of the key index (`key_index.ts`). It is a
 * B-tree with two levels: a list of leaves, each with up to 512 ids. A deleted key stays until a
 * compaction removes its versions; a key that exists now is "live".
 *
 * Each leaf counts its live keys, so that a range is counted without visiting all its keys. It also
 * knows the revision of its last change, so that a search for changes skips unchanged leaves.
 *
 * Bits mark the live keys of each leaf, and the leaves with live keys, so that a read jumps over
 * deleted keys. Each change of an indexed field leaves a deleted entry behind, so a secondary index
 * soon has hundreds of deleted keys for each live key.
 *
 * ```text
 *   leaves   ids     7 4 9      2 5      1 8 3 6
 *            live    2          2        4
 *                      └── from "b" to "m" ──┘   1 in the first leaf + 2 + 3 in the last one
 * ```
 *
 * With a million keys there are some thousand leaves, so a third level would save nothing.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import type { Mutable } from "../../base/protobuf.ts";
import { BOOKKEEPING_HEAD_BYTES } from "../../proto/formats/bookkeeping.ts";
import { endOf, type Key, type KeyRange } from "../range.ts";
import { BitList } from "./bit_list.ts";
import { type KeyArena, KeyView } from "./key_arena.ts";
import { Leaf, LEAF_IDS_MAX } from "./leaf.ts";

/**
 * `push` fills a leaf only this far. Otherwise, the next key in any leaf would divide that leaf.
 */
const PUSHED_IDS_MAX = 3 / 4 * LEAF_IDS_MAX;
/** How many ids are tried as the end of a range before a binary search. */
const NEAR_IDS = 2;
/** How many guesses of where the next key belongs are kept for bookkeeping keys. */
const BOOKKEEPING_GUESSES = 16;
/** The table that gives the leaf of each id grows in chunks, so that it never has to be copied. */
const CHUNK_BITS = 13;
const CHUNK_IDS = 1 << CHUNK_BITS;

/** A point between two ids in the key order: just before `leaves[leaf].ids[at]`. */
interface Cursor {
  readonly leaf: number;
  readonly at: number;
}

export interface KeyOrderOptions {
  readonly keys: KeyArena;
  /** True if the key exists now. */
  readonly isLive: (id: number) => boolean;
}

/** Is called with each id, and returns false to end the visit. It must not add or delete ids. */
export type VisitId = (id: number) => boolean;

export interface VisitOptions {
  /**
   * Only the keys that existed at this revision are needed; Infinity for the keys that exist now.
   * Skips deleted keys, except in leaves that have changed after the revision.
   */
  readonly liveAt?: number;
  /** Skip leaves in which no key has changed at this revision or later. */
  readonly changedFrom?: number;
  /** Visit the keys in descending order. */
  readonly reverse?: boolean;
}

const sought = new KeyView();

/** The nearest marked place from `at` on, or -1. Without marks, every place counts. */
function seek(marks: BitList | null, at: number, step: 1 | -1): number {
  if (marks === null) return at;
  return step === 1 ? marks.next(at) : marks.previous(at);
}

export class KeyOrder {
  readonly #options: KeyOrderOptions;
  /** The leaves in use, sorted by their keys. A leaf is empty only if there are no keys at all. */
  readonly #leaves: Leaf[] = [];
  /**
   * For each of `#leaves` but the first, a copy of its first key. Reaching that key through the
   * leaf would take five cache misses instead of one.
   */
  readonly #firstKeys: Key[] = [""];
  /** For each of `#leaves`, whether it has a live key. */
  readonly #liveLeaves = new BitList(1);
  /** All leaves by number, including unused leaves. */
  readonly #allLeaves: Leaf[] = [];
  readonly #unusedLeaves: Leaf[] = [];
  /** The number of the leaf of each id. */
  readonly #leafOf: Int32Array[] = [];
  /**
   * Points where the next key often belongs, so that `add` needs no search: after the id that was
   * added last, because keys often come in ascending order, or at the start of the range that was
   * read last, because a unique index looks for a value just before it adds the value. Other
   * changes may have moved the ids since, so `add` checks a guess before use.
   */
  readonly #guesses: Mutable<Cursor>[] = [];

  constructor(options: KeyOrderOptions) {
    this.#options = options;
    this.#leaves.push(this.#newLeaf());
  }

  /** The number of ids, including the ids of deleted keys. For tests: it visits every leaf. */
  get size(): number {
    return this.#leaves.reduce((sum, { size }) => sum + size, 0);
  }

  /** Adds an id, whose key must not exist yet. */
  add(id: number): void {
    const key = this.#options.keys.view(id, sought);
    const guess = this.#guessFor(key);
    let { leaf: index, at } = this.#belongsAt(key, guess)
      ? guess
      : this.#find(key);
    let leaf = this.#leaves[index]!;
    if (leaf.size === LEAF_IDS_MAX) {
      const next = this.#divide(index);
      if (at > leaf.size) {
        at -= leaf.size;
        leaf = next;
        index++;
      }
    }
    guess.leaf = index;
    guess.at = at + 1;
    leaf.insert(at, id, this.#options.isLive(id));
    this.#liveLeaves.set(index, leaf.live > 0);
    this.#setLeaf(id, leaf);
  }

  /**
   * Like {@linkcode add}, for a key that sorts after all other keys, and without a search. It
   * counts the key as live: call {@linkcode addLive} if the key is deleted.
   */
  push(id: number): void {
    let leaf = this.#leaves.at(-1)!;
    if (leaf.size >= PUSHED_IDS_MAX) {
      this.#leaves.push(leaf = this.#newLeaf());
      this.#firstKeys.push(this.#options.keys.key(id));
    }
    leaf.insert(leaf.size, id, true);
    this.#liveLeaves.set(this.#leaves.length - 1, true);
    this.#setLeaf(id, leaf);
  }

  /** Removes an id. Its key must have been deleted, since the count of live keys doesn't change. */
  delete(id: number): void {
    const leaf = this.#leaf(id);
    const at = leaf.ids.indexOf(id);
    leaf.remove(at);
    if (at > 0 || this.#leaves.length === 1) return;
    const index = this.#indexOfLeafWith(id);
    if (leaf.size > 0) {
      this.#firstKeys[index] = this.#options.keys.key(leaf.ids[0]!);
      return;
    }
    this.#leaves.splice(index, 1);
    this.#firstKeys.splice(index, 1);
    this.#liveLeaves.remove(index);
    this.#unusedLeaves.push(leaf);
  }

  /**
   * Updates the count of live keys. Call it with 1 when a deleted key is put again, and with -1
   * when a key is deleted.
   */
  addLive(id: number, change: 1 | -1): void {
    const leaf = this.#leaf(id);
    const isLive = change === 1;
    leaf.liveMarks.set(leaf.ids.indexOf(id), isLive);
    leaf.live += change;
    const isFirstOrLast = leaf.live === (isLive ? 1 : 0);
    if (isFirstOrLast) this.#liveLeaves.set(this.#indexOfLeafWith(id), isLive);
  }

  /**
   * Records that a key has changed at a revision. Call it for each version, or visits with
   * `changedFrom` would miss the key.
   */
  markChanged(id: number, revision: number): void {
    const leaf = this.#leaf(id);
    if (revision > leaf.revision) leaf.revision = revision;
  }

  /**
   * An upper bound for the number of ids that {@linkcode visit} passes on with this `changedFrom`.
   */
  countChanged(range: KeyRange, changedFrom: number): number {
    const { first, end } = this.#cursorsOf(range);
    let count = 0;
    for (let { leaf } = first; leaf <= end.leaf; leaf++) {
      const { size, revision } = this.#leaves[leaf]!;
      if (revision >= changedFrom) count += size;
    }
    return count;
  }

  /**
   * Returns the id of the first key that is equal to `key` or sorts after it; 0 if there is none.
   */
  firstFrom(key: KeyView): number {
    const { leaf, at } = this.#find(key);
    const { ids, size } = this.#leaves[leaf]!;
    return at < size ? ids[at]! : this.#leaves[leaf + 1]?.ids[0] ?? 0;
  }

  /** Visits the ids of a range in key order until `visit` returns false. */
  visit(
    range: KeyRange,
    visit: VisitId,
    { liveAt = -1, changedFrom = 0, reverse = false }: VisitOptions = {},
  ): void {
    const { first, end } = this.#cursorsOf(range);
    const step = reverse ? -1 : 1;
    const leafMarks = liveAt === Infinity ? this.#liveLeaves : null;
    for (let leaf = reverse ? end.leaf : first.leaf;; leaf += step) {
      leaf = seek(leafMarks, leaf, step);
      if (leaf < first.leaf || leaf > end.leaf) return;
      const { ids, liveMarks, size, live, revision } = this.#leaves[leaf]!;
      const onlyLive = revision <= liveAt;
      if (onlyLive && live === 0 || revision < changedFrom) continue;
      const marks = onlyLive && live < size ? liveMarks : null;
      const start = leaf === first.leaf ? first.at : 0;
      const stop = leaf === end.leaf ? end.at : size;
      for (let at = reverse ? stop - 1 : start;; at += step) {
        at = seek(marks, at, step);
        if (at < start || at >= stop) break;
        if (!visit(ids[at]!)) return;
      }
    }
  }

  /** Counts the keys of a range that exist now. */
  count(range: KeyRange): number {
    const { first, end } = this.#cursorsOf(range);
    if (first.leaf > end.leaf) return 0;
    let count = this.#leaves[end.leaf]!.liveMarks.countBefore(end.at) -
      this.#leaves[first.leaf]!.liveMarks.countBefore(first.at);
    let leaf = this.#liveLeaves.next(first.leaf);
    while (leaf >= 0 && leaf < end.leaf) {
      count += this.#leaves[leaf]!.live;
      leaf = this.#liveLeaves.next(leaf + 1);
    }
    return Math.max(0, count);
  }

  #cursorsOf(range: KeyRange): { first: Cursor; end: Cursor } {
    const end = endOf(range);
    const first = this.#find(sought.ofString(range.start));
    const guess = this.#guessFor(sought);
    guess.leaf = first.leaf;
    guess.at = first.at;
    if (end !== null) {
      return { first, end: this.#findFrom(first, sought.ofString(end)) };
    }
    const last = this.#leaves.length - 1;
    return { first, end: { leaf: last, at: this.#leaves[last]!.size } };
  }

  /**
   * Finds the end of a range that begins at a cursor. It looks at the next ids before it
   * searches, because the range for one value of a unique index has at most one key.
   */
  #findFrom({ leaf, at: first }: Cursor, key: KeyView): Cursor {
    const { ids, size } = this.#leaves[leaf]!;
    for (let at = first; at < Math.min(size, first + NEAR_IDS); at++) {
      if (this.#options.keys.compare(ids[at]!, key) >= 0) return { leaf, at };
    }
    return this.#find(key);
  }

  /**
   * One put adds a record and an entry to each of its secondary indexes, far apart in the order.
   * With a single guess, each of these keys would spoil the guess for the others. So a bookkeeping
   * key selects its guess by the byte in which an entry has the low half of the id of its index.
   */
  #guessFor(key: KeyView): Mutable<Cursor> {
    const slot = key.byteAt(0) === 0xff
      ? 1 +
        (key.byteAt(BOOKKEEPING_HEAD_BYTES + 1) & 0xff) % BOOKKEEPING_GUESSES
      : 0;
    return this.#guesses[slot] ??= { leaf: 0, at: 0 };
  }

  /**
   * True if a new key belongs at the cursor: after the key before it, and before the key behind it.
   * Always false at the start of a leaf.
   */
  #belongsAt(key: KeyView, { leaf, at }: Cursor): boolean {
    const { keys } = this.#options;
    const own = this.#leaves[leaf];
    if (own === undefined || at === 0 || at > own.size) return false;
    if (keys.compare(own.ids[at - 1]!, key) >= 0) return false;
    const next = at < own.size ? own.ids[at] : this.#leaves[leaf + 1]?.ids[0];
    return next === undefined || keys.compare(next, key) > 0;
  }

  /** Finds the point just before the first key that is equal to `key` or sorts after it. */
  #find(key: KeyView): Cursor {
    const leaf = this.#leafBefore(key.toString());
    return { leaf, at: this.#leaves[leaf]!.find(key) };
  }

  /** The index of the last leaf whose first key is before `key`, or else of the first leaf. */
  #leafBefore(key: Key): number {
    const firstKeys = this.#firstKeys;
    let leaf = 0;
    for (let high = firstKeys.length; high - leaf > 1;) {
      const middle = leaf + high >>> 1;
      if (firstKeys[middle]! < key) leaf = middle;
      else high = middle;
    }
    return leaf;
  }

  #indexOfLeafWith(id: number): number {
    const before = this.#leafBefore(this.#options.keys.key(id));
    return this.#leaves.indexOf(this.#leaf(id), before);
  }

  /** Moves the second half of a leaf to a new leaf, which it returns. */
  #divide(index: number): Leaf {
    const leaf = this.#leaves[index]!;
    const next = this.#newLeaf();
    leaf.moveHalfTo(next);
    for (let at = 0; at < next.size; at++) this.#setLeaf(next.ids[at]!, next);
    this.#firstKeys.splice(index + 1, 0, this.#options.keys.key(next.ids[0]!));
    this.#leaves.splice(index + 1, 0, next);
    this.#liveLeaves.set(index, leaf.live > 0);
    this.#liveLeaves.insert(index + 1, next.live > 0);
    return next;
  }

  #newLeaf(): Leaf {
    const all = this.#allLeaves;
    const leaf = this.#unusedLeaves.pop() ??
      new Leaf(all.length, this.#options.keys);
    leaf.revision = 0;
    return all[leaf.number] = leaf;
  }

  #leaf(id: number): Leaf {
    return this.#allLeaves[this.#leafOf[id >>> CHUNK_BITS]![id % CHUNK_IDS]!]!;
  }

  #setLeaf(id: number, leaf: Leaf): void {
    const chunk = this.#leafOf[id >>> CHUNK_BITS] ??= new Int32Array(CHUNK_IDS);
    chunk[id % CHUNK_IDS] = leaf.number;
  }

  /** Throws if an invariant is violated. For tests: it visits every key. */
  assertInvariants(): void {
    const { keys, isLive } = this.#options;
    let previous: string | null = null;
    for (const [index, leaf] of this.#leaves.entries()) {
      assert(
        this.#liveLeaves.has(index) === leaf.live > 0,
        `Wrong mark of leaf ${index}`,
      );
      const ids = leaf.ids.subarray(0, leaf.size);
      assert(ids.length > 0 || this.#leaves.length === 1, "An empty leaf");
      assert(
        leaf.liveMarks.countBefore(leaf.size) === leaf.live,
        `A leaf counts ${leaf.live} existing keys`,
      );
      for (const [at, id] of ids.entries()) {
        const key = keys.key(id);
        assert(leaf.liveMarks.has(at) === isLive(id), `Wrong mark: ${key}`);
        assert(previous === null || previous < key, `Out of order: ${key}`);
        assert(this.#leaf(id) === leaf, `In another leaf: ${key}`);
        assert(leaf.find(sought.ofString(key)) === at, `Not found: ${key}`);
        assert(
          at > 0 || index === 0 || this.#firstKeys[index] === key,
          `Not first: ${key}`,
        );
        previous = key;
      }
    }
  }
}

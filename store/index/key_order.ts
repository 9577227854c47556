/**
 * The ids of all keys in key order: the ordered half of the key index (`key_index.ts`). Each leaf
 * knows how many of its keys exist now, so that the keys of a range are counted without visiting
 * them, and when one of them last changed, so that watches skip quiet keys.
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
import { endOf, type KeyRange } from "../range.ts";
import { type KeyArena, KeyView } from "./key_arena.ts";

/** A full leaf is divided into two halves. */
const LEAF_IDS_MAX = 512;
const PUSHED_IDS_MAX = 3 / 4 * LEAF_IDS_MAX;
/**
 * The references from ids to leaves are allocated in chunks, so that they never have to be copied.
 */
const CHUNK_BITS = 13;
const CHUNK_IDS = 1 << CHUNK_BITS;

class Leaf {
  readonly ids = new Int32Array(LEAF_IDS_MAX);
  size = 0;
  live = 0;
  /** None of its keys has changed after this revision. */
  revision = 0;
  /** Its place among all leaves that have been made, which never changes. */
  readonly number: number;

  constructor(number: number) {
    this.number = number;
  }
}

/** A place between two ids: before `leaves[leaf].ids[at]`. */
interface Cursor {
  readonly leaf: number;
  readonly at: number;
}

export interface KeyOrderOptions {
  readonly keys: KeyArena;
  /** True if the key exists now. */
  readonly isLive: (id: number) => boolean;
}

/** Visits an id. Returns false to end. It must not add or delete ids. */
export type VisitId = (id: number) => boolean;

export interface VisitOptions {
  /** Skip leaves in which no key exists now, of which there are many after a large delete. */
  readonly onlyLive?: boolean;
  /** Skip leaves in which no key has changed at this revision or later. */
  readonly changedFrom?: number;
  /** In descending order. */
  readonly reverse?: boolean;
}

const sought = new KeyView();

export class KeyOrder {
  readonly #options: KeyOrderOptions;
  /** Sorted by key. A leaf is empty only if there are no keys at all. */
  readonly #leaves = [new Leaf(0)];
  /** All leaves by number, including unused leaves. */
  readonly #allLeaves = [...this.#leaves];
  readonly #unusedLeaves: Leaf[] = [];
  /** The number of the leaf of each id. */
  readonly #leafOf: Int32Array[] = [];
  /** The place after the id that was added last. Other changes may have made it invalid. */
  readonly #afterAdded = { leaf: 0, at: 0 };

  constructor(options: KeyOrderOptions) {
    this.#options = options;
  }

  /** The number of ids, including deleted keys. For tests: it visits every leaf. */
  get size(): number {
    return this.#leaves.reduce((sum, { size }) => sum + size, 0);
  }

  /** Adds an id, whose key must not exist yet. */
  add(id: number): void {
    const key = this.#options.keys.view(id, sought);
    // Restores and imports often add keys in ascending order, which needs no search.
    const guess = this.#afterAdded;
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
    if (at < leaf.size) leaf.ids.copyWithin(at + 1, at, leaf.size);
    leaf.ids[at] = id;
    leaf.size++;
    if (this.#options.isLive(id)) leaf.live++;
    this.#setLeaf(id, leaf);
  }

  /**
   * Like {@linkcode add}, for a key after all others. It leaves room in each leaf for later ones.
   * Call {@linkcode addLive} if the key exists now.
   */
  push(id: number): void {
    let leaf = this.#leaves.at(-1)!;
    if (leaf.size >= PUSHED_IDS_MAX) this.#leaves.push(leaf = this.#newLeaf());
    leaf.ids[leaf.size++] = id;
    this.#setLeaf(id, leaf);
  }

  /** Deletes an id, whose key must not be live. */
  delete(id: number): void {
    const leaf = this.#leaf(id);
    const at = leaf.ids.indexOf(id);
    leaf.ids.copyWithin(at, at + 1, leaf.size);
    leaf.size--;
    if (leaf.size > 0 || this.#leaves.length === 1) return;
    this.#leaves.splice(this.#leaves.indexOf(leaf), 1);
    this.#unusedLeaves.push(leaf);
  }

  /** Call when a key begins to exist again (1) or ends (-1). */
  addLive(id: number, change: 1 | -1): void {
    this.#leaf(id).live += change;
  }

  /** Call for each version of a key. */
  markChanged(id: number, revision: number): void {
    const leaf = this.#leaf(id);
    if (revision > leaf.revision) leaf.revision = revision;
  }

  /** An upper bound for the ids that {@linkcode visit} passes with `changedFrom`. */
  countChanged(range: KeyRange, changedFrom: number): number {
    const { first, end } = this.#cursorsOf(range);
    let count = 0;
    for (let { leaf } = first; leaf <= end.leaf; leaf++) {
      const { size, revision } = this.#leaves[leaf]!;
      if (revision >= changedFrom) count += size;
    }
    return count;
  }

  /** Returns the first id whose key is `key` or a later one, or 0. */
  firstFrom(key: KeyView): number {
    const { leaf, at } = this.#find(key);
    const { ids, size } = this.#leaves[leaf]!;
    return at < size ? ids[at]! : this.#leaves[leaf + 1]?.ids[0] ?? 0;
  }

  /** Visits the ids of a range in key order until `visit` returns false. */
  visit(
    range: KeyRange,
    visit: VisitId,
    { onlyLive = false, changedFrom = 0, reverse = false }: VisitOptions = {},
  ): void {
    const { first, end } = this.#cursorsOf(range);
    for (let step = first.leaf; step <= end.leaf; step++) {
      const leaf = reverse ? first.leaf + end.leaf - step : step;
      const { ids, size, live, revision } = this.#leaves[leaf]!;
      if (onlyLive && live === 0 || revision < changedFrom) continue;
      const start = leaf === first.leaf ? first.at : 0;
      const stop = leaf === end.leaf ? end.at : size;
      for (let at = start; at < stop; at++) {
        if (!visit(ids[reverse ? start + stop - 1 - at : at]!)) return;
      }
    }
  }

  /** Counts the keys of a range that exist now. */
  count(range: KeyRange): number {
    const { first, end } = this.#cursorsOf(range);
    if (first.leaf > end.leaf) return 0;
    let count = this.#countBefore(end) - this.#countBefore(first);
    for (let leaf = first.leaf; leaf < end.leaf; leaf++) {
      count += this.#leaves[leaf]!.live;
    }
    return Math.max(0, count);
  }

  /** Counts the existing keys of a leaf before a place in it. */
  #countBefore({ leaf, at }: Cursor): number {
    const { ids } = this.#leaves[leaf]!;
    let count = 0;
    for (let i = 0; i < at; i++) if (this.#options.isLive(ids[i]!)) count++;
    return count;
  }

  #cursorsOf(range: KeyRange): { first: Cursor; end: Cursor } {
    const end = endOf(range);
    const last = this.#leaves.length - 1;
    const after = end === null
      ? { leaf: last, at: this.#leaves[last]!.size }
      : this.#find(sought.ofString(end));
    return { first: this.#find(sought.ofString(range.start)), end: after };
  }

  /** True if a new key belongs at a place that follows an id of its leaf. */
  #belongsAt(key: KeyView, { leaf, at }: Cursor): boolean {
    const { keys } = this.#options;
    const own = this.#leaves[leaf];
    if (own === undefined || at === 0 || at > own.size) return false;
    if (keys.compare(own.ids[at - 1]!, key) >= 0) return false;
    const next = at < own.size ? own.ids[at] : this.#leaves[leaf + 1]?.ids[0];
    return next === undefined || keys.compare(next, key) > 0;
  }

  /** Finds the place before the first key that is `key` or a later one. */
  #find(key: KeyView): Cursor {
    const { keys } = this.#options;
    const leaves = this.#leaves;
    // The last leaf that begins before the key, or the first one.
    let leaf = 0;
    for (let high = leaves.length; high - leaf > 1;) {
      const middle = leaf + high >>> 1;
      if (keys.compare(leaves[middle]!.ids[0]!, key) < 0) leaf = middle;
      else high = middle;
    }
    const { ids, size } = leaves[leaf]!;
    let at = 0;
    for (let high = size; at < high;) {
      const middle = at + high >>> 1;
      if (keys.compare(ids[middle]!, key) < 0) at = middle + 1;
      else high = middle;
    }
    return { leaf, at };
  }

  /** Moves the second half of a leaf to a new leaf, which it returns. */
  #divide(index: number): Leaf {
    const leaf = this.#leaves[index]!;
    const next = this.#newLeaf();
    const half = leaf.size >>> 1;
    next.ids.set(leaf.ids.subarray(half, leaf.size));
    next.size = leaf.size - half;
    next.revision = leaf.revision;
    leaf.size = half;
    for (let at = 0; at < next.size; at++) {
      const id = next.ids[at]!;
      this.#setLeaf(id, next);
      if (this.#options.isLive(id)) next.live++;
    }
    leaf.live -= next.live;
    this.#leaves.splice(index + 1, 0, next);
    return next;
  }

  #newLeaf(): Leaf {
    const all = this.#allLeaves;
    const leaf = this.#unusedLeaves.pop() ?? new Leaf(all.length);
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
    for (const leaf of this.#leaves) {
      const ids = leaf.ids.subarray(0, leaf.size);
      assert(ids.length > 0 || this.#leaves.length === 1, "An empty leaf");
      assert(
        ids.reduce((live, id) => live + (isLive(id) ? 1 : 0), 0) === leaf.live,
        `A leaf counts ${leaf.live} existing keys`,
      );
      for (const id of ids) {
        const key = keys.key(id);
        assert(previous === null || previous < key, `Out of order: ${key}`);
        assert(this.#leaf(id) === leaf, `In another leaf: ${key}`);
        previous = key;
      }
    }
  }
}

/**
 * A leaf of the key order (`key_order.ts`): a short, sorted list of ids.
 *
 * The keys of neighbouring ids lie far apart in memory, so in a large store each comparison waits
 * for several cache misses. A leaf therefore searches by _abbreviations_: the four bytes of each
 * key that follow the prefix which all its keys share (the "poor man's normalized keys" of Graefe
 * and Larson, "B-tree Indexes and CPU Caches", 2001). It reads a key only if those bytes are equal.
 *
 * @module
 */

import { latin1At } from "../../base/latin1.ts";
import { BitList } from "./bit_list.ts";
import { type KeyArena, KeyView } from "./key_arena.ts";

/** A full leaf is divided into two halves. */
export const LEAF_IDS_MAX = 512;
const ABBREVIATION_BYTES = 4;

const viewed = new KeyView();

export class Leaf {
  readonly ids = new Int32Array(LEAF_IDS_MAX);
  /** For each of `ids`, whether its key exists now. */
  readonly liveMarks = new BitList(LEAF_IDS_MAX);
  size = 0;
  live = 0;
  /** No key of this leaf has changed after this revision. */
  revision = 0;
  /** Identifies this leaf. Unlike its index in the sorted list of leaves, it never changes. */
  readonly number: number;
  readonly #keys: KeyArena;
  /** One for each of `ids`. Null until a search needs them, and when the prefix has changed. */
  #abbreviations: Uint32Array | null = null;
  /** While there are abbreviations, all keys begin with this prefix. */
  #prefix = "";

  constructor(number: number, keys: KeyArena) {
    this.number = number;
    this.#keys = keys;
  }

  insert(at: number, id: number, isLive: boolean): void {
    if (this.#abbreviations !== null) {
      const key = this.#keys.view(id, viewed);
      if (this.#comparePrefix(key) === 0) {
        this.#abbreviations.copyWithin(at + 1, at, this.size);
        this.#abbreviations[at] = this.#abbreviate(key);
      } else this.#abbreviations = null;
    }
    if (at < this.size) {
      this.ids.copyWithin(at + 1, at, this.size);
      this.liveMarks.insert(at, isLive);
    } else this.liveMarks.set(at, isLive);
    this.ids[at] = id;
    this.size++;
    if (isLive) this.live++;
  }

  /** Removes the id of a deleted key. */
  remove(at: number): void {
    this.ids.copyWithin(at, at + 1, this.size);
    this.#abbreviations?.copyWithin(at, at + 1, this.size);
    this.liveMarks.remove(at);
    if (--this.size === 0) this.#abbreviations = null;
  }

  /** Moves the second half of the ids to an empty leaf. */
  moveHalfTo(next: Leaf): void {
    const half = this.size >>> 1;
    for (let at = half; at < this.size; at++) {
      next.insert(next.size, this.ids[at]!, this.liveMarks.has(at));
      this.liveMarks.set(at, false);
    }
    next.revision = this.revision;
    this.size = half;
    this.live -= next.live;
    this.#abbreviations = null;
  }

  /** The place of the first key that is equal to `key` or sorts after it; otherwise `size`. */
  find(key: KeyView): number {
    if (this.size === 0) return 0;
    const abbreviations = this.#abbreviations ??= this.#abbreviateAll();
    const prefixOrder = this.#comparePrefix(key);
    if (prefixOrder !== 0) return prefixOrder < 0 ? this.size : 0;
    const sought = this.#abbreviate(key);
    let at = 0;
    for (let high = this.size; at < high;) {
      const middle = at + high >>> 1;
      const isBefore = abbreviations[middle] === sought
        ? this.#keys.compare(this.ids[middle]!, key, this.#prefix.length) < 0
        : abbreviations[middle]! < sought;
      if (isBefore) at = middle + 1;
      else high = middle;
    }
    return at;
  }

  /** 0 if a key begins with the prefix; otherwise negative if the prefix sorts before the key. */
  #comparePrefix(key: KeyView): number {
    const prefix = this.#prefix;
    for (let at = 0; at < prefix.length; at++) {
      const difference = prefix.charCodeAt(at) - key.byteAt(at);
      if (difference !== 0) return difference;
    }
    return 0;
  }

  /** Zeros fill up a key that ends early. */
  #abbreviate(key: KeyView): number {
    const start = this.#prefix.length;
    let abbreviation = 0;
    for (let at = start; at < start + ABBREVIATION_BYTES; at++) {
      abbreviation = abbreviation << 8 | Math.max(0, key.byteAt(at));
    }
    return abbreviation >>> 0;
  }

  #abbreviateAll(): Uint32Array {
    const { ids, size } = this;
    const first = this.#keys.view(ids[0]!, viewed);
    const order = this.#keys.compare(ids[size - 1]!, first);
    const sharedBytes = Math.max(0, order - 1);
    this.#prefix = latin1At(first.bytes, first.start, sharedBytes);
    const abbreviations = new Uint32Array(LEAF_IDS_MAX);
    for (let at = 0; at < size; at++) {
      abbreviations[at] = this.#abbreviate(this.#keys.view(ids[at]!, viewed));
    }
    return abbreviations;
  }
}

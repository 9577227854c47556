/**
 * A memtable: the layer (`layer.ts`) with the recent changes of the key index, in memory. It has
 * one _item_ for each changed key, with the key's new versions. A hash table finds the item of a
 * key. For ranges, the items are also in short sorted lists, the _buckets_, each with a summary, by
 * which counts and iterators can pass a whole bucket.
 *
 * An item is a number, its offset in `item_arena.ts`. Its _flags_ say whether the key existed
 * before the memtable, and whether it exists now. The item is _effective_ if either is true, and so
 * isn't effective if the key was created and then deleted again.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { type Key, type KeyVersion, NO_END } from "../range.ts";
import { encoded, type EncodedKey } from "./encoded_key.ts";
import { ArenaItem, ItemArena } from "./item_arena.ts";
import { ItemHashes } from "./item_hashes.ts";
import {
  addedKeysOf,
  EXISTS,
  firstFailing,
  isEffective,
  type Item,
  type IteratorOptions,
  type KeySpan,
  type KeyTest,
  type Layer,
  selectsAny,
  type Summary,
} from "./layer.ts";
import { logicalBytesOf } from "./version.ts";

/** A full bucket is divided into two halves. */
const BUCKET_ITEMS_MAX = 256;
/** About how much memory an item takes besides the logical bytes of its versions. */
const ITEM_BYTES = 40;

class Bucket implements Summary {
  /** Unlike the bucket's index in the order of the keys, its number never changes. */
  readonly number: number;
  readonly items = new Int32Array(BUCKET_ITEMS_MAX);
  size = 0;
  /** The number of keys that the items create, less the number that they delete. */
  addedKeys = 0;
  effectiveItems = 0;
  /** No version in the bucket has a later revision. */
  revision = 0;

  constructor(number: number) {
    this.number = number;
  }

  /** Adds an item with these flags to the counts of the summary, or with `sign` -1 takes it out. */
  tally(flags: number, sign: 1 | -1): void {
    this.addedKeys += Math.imul(sign, addedKeysOf(flags));
    if (isEffective(flags)) this.effectiveItems += sign;
  }
}

/** The place before the item `at` of the bucket with an index. */
interface Place {
  readonly bucket: number;
  readonly at: number;
}

export class Memtable implements Layer {
  /** About how much memory the memtable takes. The log of its changes on disk is smaller. */
  bytes = 0;
  /** The size of all versions before any compression (`version.ts`). */
  logicalBytes = 0;
  /** The logical bytes of the deletes that reads have passed over, as in {@linkcode Layer}. */
  skippedBytes = 0;
  /** The number of versions of the key that has the most. */
  longestHistory = 0;
  readonly #arena = new ItemArena();
  readonly #hashes = new ItemHashes(this.#arena);
  /** In the order of their keys. */
  readonly #buckets = [new Bucket(0)];
  readonly #bucketsByNumber = [...this.#buckets];
  /** The first item of each bucket but the first. */
  #fences = new Int32Array(0);

  /** Adds the next version of a key. `existed` says whether the key existed before that version. */
  add(version: KeyVersion, existed: boolean): void {
    const { key } = version;
    const arena = this.#arena;
    const known = this.#itemOf(key);
    assert(
      known === 0 || existed === ((arena.flagsOf(known) & EXISTS) !== 0),
      "A key is created twice, or deleted twice",
    );
    const item = known || this.#insert(key, existed);
    const bucket = this.#bucketsByNumber[arena.bucketOf(item)]!;
    bucket.tally(arena.flagsOf(item), -1);
    this.longestHistory = Math.max(
      this.longestHistory,
      arena.addVersion(item, version),
    );
    bucket.tally(arena.flagsOf(item), 1);
    bucket.revision = version.modRevision;
    this.bytes += logicalBytesOf(key.length);
    this.logicalBytes += logicalBytesOf(key.length);
  }

  find(key: Key): Item | null {
    const item = this.#itemOf(key);
    return item === 0 ? null : new ArenaItem(this.#arena, item, key);
  }

  /** A memtable has no Bloom filter that could rule a prefix out. */
  mayHavePrefix(): boolean {
    return true;
  }

  count(span: KeySpan): number {
    const start = this.#placeOf(span.start);
    const end = this.#placeOfEnd(span.end, start);
    let count = 0;
    for (let index = start.bucket; index <= end.bucket; index++) {
      const { items, size, addedKeys } = this.#buckets[index]!;
      const from = index === start.bucket ? start.at : 0;
      const to = index === end.bucket ? end.at : size;
      if (to - from === size) count += addedKeys;
      else count += this.#addedKeysOf(items.subarray(from, to));
    }
    return count;
  }

  *iterate(options: IteratorOptions): Generator<Item, undefined> {
    const start = this.#placeOf(options.start);
    const end = this.#placeOfEnd(options.end, start);
    for (let passed = 0; passed <= end.bucket - start.bucket; passed++) {
      const index = options.reverse
        ? end.bucket - passed
        : start.bucket + passed;
      const bucket = this.#buckets[index]!;
      if (!selectsAny(options, bucket)) continue;
      const first = index === start.bucket ? start.at : 0;
      const last = (index === end.bucket ? end.at : bucket.size) - 1;
      for (let done = 0; done <= last - first; done++) {
        const item = bucket
          .items[options.reverse ? last - done : first + done]!;
        if (this.#isSelected(item, options)) {
          yield new ArenaItem(this.#arena, item);
        }
      }
    }
  }

  /**
   * Calls `test` with the keys of a binary search for the last key that passes. It returns nothing:
   * `keyAt` in `tree_reader.ts` narrows a span inside its `test`, to find the span's n-th key.
   */
  bisect(test: KeyTest): void {
    const countPassing = (items: Int32Array, size: number) =>
      firstFailing(size, (at) => test(this.#arena.keyOf(items[at]!)));
    const { items, size } = this
      .#buckets[countPassing(this.#fences, this.#fences.length)]!;
    countPassing(items, size);
  }

  #isSelected(
    item: number,
    { withPresent, changedFrom }: IteratorOptions,
  ): boolean {
    const arena = this.#arena;
    if (withPresent && isEffective(arena.flagsOf(item))) return true;
    return changedFrom < Infinity &&
      arena.isAfter(arena.newestOf(item), changedFrom - 1);
  }

  #addedKeysOf(items: Int32Array): number {
    let count = 0;
    for (const item of items) count += addedKeysOf(this.#arena.flagsOf(item));
    return count;
  }

  /** 0 if the key has no item. */
  #itemOf(key: Key): number {
    const found = this.#hashes.find(encoded(key));
    if (found !== null) return found;
    // The hash table leaves out items if too many hashes collide, so search the buckets.
    const next = this.#itemAt(this.#placeOf(key));
    return next !== 0 && this.#arena.compare(encoded(key), next) === 0
      ? next
      : 0;
  }

  /** The first item after a place; 0 if there is none. */
  #itemAt({ bucket, at }: Place): number {
    const { items, size } = this.#buckets[bucket]!;
    return at < size ? items[at]! : this.#fences[bucket] ?? 0;
  }

  #insert(key: Key, existed: boolean): number {
    const { bucket: index, at } = this.#placeOf(key);
    const bucket = this.#buckets[index]!;
    const item = this.#arena.addItem(encoded(key), existed);
    this.#hashes.add(encoded(key).hash, item);
    bucket.items.copyWithin(at + 1, at, bucket.size);
    this.#put(item, bucket, at);
    if (bucket.size === BUCKET_ITEMS_MAX) this.#divide(index);
    this.bytes += ITEM_BYTES;
    return item;
  }

  /** Puts an item into a free place of a bucket. */
  #put(item: number, bucket: Bucket, at: number): void {
    bucket.items[at] = item;
    bucket.size++;
    bucket.tally(this.#arena.flagsOf(item), 1);
    this.#arena.setBucket(item, bucket.number);
  }

  /** Moves the second half of a full bucket to a new bucket. */
  #divide(index: number): void {
    const bucket = this.#buckets[index]!;
    const next = new Bucket(this.#buckets.length);
    next.revision = bucket.revision;
    bucket.size = BUCKET_ITEMS_MAX / 2;
    for (const item of bucket.items.subarray(bucket.size)) {
      bucket.tally(this.#arena.flagsOf(item), -1);
      this.#put(item, next, next.size);
    }
    this.#bucketsByNumber.push(next);
    this.#buckets.splice(index + 1, 0, next);
    const fences = new Int32Array(this.#fences.length + 1);
    fences.set(this.#fences);
    fences.copyWithin(index + 1, index);
    fences[index] = next.items[0]!;
    this.#fences = fences;
  }

  /** The place after all keys that sort before `key`. */
  #placeOf(key: Key): Place {
    const sought = encoded(key);
    const bucket = this.#countBefore(sought, this.#fences, this.#fences.length);
    const { items, size } = this.#buckets[bucket]!;
    return { bucket, at: this.#countBefore(sought, items, size) };
  }

  /** Needs no search for an empty span, as in most checks of a unique index. */
  #placeOfEnd(end: Key, start: Place): Place {
    if (end === NO_END) {
      return { bucket: this.#fences.length, at: this.#buckets.at(-1)!.size };
    }
    const first = this.#itemAt(start);
    const isEmpty = first === 0 ||
      this.#arena.compare(encoded(end), first) <= 0;
    return isEmpty ? start : this.#placeOf(end);
  }

  #countBefore(key: EncodedKey, items: Int32Array, size: number): number {
    let low = 0;
    for (let high = size; low < high;) {
      const middle = low + high >>> 1;
      if (this.#arena.compare(key, items[middle]!) > 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

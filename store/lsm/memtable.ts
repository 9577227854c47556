/**
 * A memtable: the layer (`layer.ts`) with the recent changes, in memory. A map finds the item of a
 * key. For ranges, the items are also in short sorted lists, the _buckets_, each with a summary.
 *
 * The versions are encoded in one buffer. With an object for each, the garbage collector would have
 * to copy every version twice.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { ByteReader, ByteWriter } from "./buffers.ts";
import {
  addedKeysOf,
  firstFailing,
  isEffective,
  type Item,
  type KeyTest,
  type Layer,
  selectsAny,
  type Span,
  type Summary,
  type VersionList,
  type Walk,
} from "./layer.ts";
import {
  isPut,
  readVersion,
  type Version,
  weightOf,
  writeVersion,
} from "./version.ts";

/** A full bucket is divided into two halves. */
const BUCKET_ITEMS_MAX = 128;
/** About how much memory an item takes besides the weight of its versions. */
const ITEM_BYTES = 160;

class Bucket implements Summary {
  readonly items: MemoryItem[] = [];
  /** The keys of the items. A search among them has half the cache misses. */
  readonly keys: Key[] = [];
  /** The buffer with the versions of the whole memtable. */
  readonly versions: ByteWriter;
  addedKeys = 0;
  effectiveItems = 0;
  revision = 0;

  constructor(versions: ByteWriter) {
    this.versions = versions;
  }

  /** Adds an item to the counts of the summary, or with `sign` -1 takes it out. */
  tally(item: MemoryItem, sign: 1 | -1): void {
    if (item.exists) this.addedKeys += sign;
    if (item.existed) this.addedKeys -= sign;
    if (isEffective(item)) this.effectiveItems += sign;
  }

  /** Moves the second half of the items to a new bucket. */
  divide(): Bucket {
    const next = new Bucket(this.versions);
    next.revision = this.revision;
    next.keys.push(...this.keys.splice(BUCKET_ITEMS_MAX / 2));
    for (const item of this.items.splice(BUCKET_ITEMS_MAX / 2)) {
      this.tally(item, -1);
      next.tally(item, 1);
      next.items.push(item);
      item.bucket = next;
    }
    return next;
  }
}

class MemoryItem implements Item {
  readonly key: Key;
  readonly existed: boolean;
  exists = false;
  bucket: Bucket;
  /** Where the newest version is in the buffer; -1 before the first version. */
  #newestOffset = -1;
  /** The same for the other versions, the oldest first. */
  #olderOffsets: number[] | null = null;

  constructor(key: Key, existed: boolean, bucket: Bucket) {
    this.key = key;
    this.existed = existed;
    this.bucket = bucket;
  }

  get newest(): Version {
    return this.#read(this.#newestOffset);
  }

  add(version: Version): void {
    const { versions } = this.bucket;
    if (this.#olderOffsets !== null) {
      this.#olderOffsets.push(this.#newestOffset);
    } else if (this.#newestOffset >= 0) {
      this.#olderOffsets = [this.#newestOffset];
    }
    this.#newestOffset = versions.length;
    this.exists = isPut(version);
    writeVersion(versions, version);
  }

  isSelectedBy({ withPresent, changedFrom }: Walk): boolean {
    return withPresent && isEffective(this) ||
      this.bucket.revision >= changedFrom &&
        this.#revisionAt(this.#newestOffset) >= changedFrom;
  }

  at(revision: number): Version | null {
    const { newest } = this;
    if (newest.modRevision <= revision) return newest;
    const count = this.#countOlderUpTo(revision);
    return count === 0 ? null : this.#read(this.#olderOffsets![count - 1]!);
  }

  *since(revision: number): Iterable<Version> {
    const offsets = this.#olderOffsets ?? [];
    for (
      let at = this.#countOlderUpTo(revision - 1);
      at < offsets.length;
      at++
    ) {
      yield this.#read(offsets[at]!);
    }
    if (this.#revisionAt(this.#newestOffset) >= revision) yield this.newest;
  }

  list(): VersionList {
    const offsets = this.#olderOffsets ?? [];
    const versions = [this.newest];
    for (let at = offsets.length - 1; at >= 0; at--) {
      versions.push(this.#read(offsets[at]!));
    }
    return { versions, chunks: [] };
  }

  #countOlderUpTo(revision: number): number {
    const offsets = this.#olderOffsets ?? [];
    return firstFailing(
      offsets.length,
      (at) => this.#revisionAt(offsets[at]!) <= revision,
    );
  }

  #revisionAt(offset: number): number {
    return new ByteReader(this.bucket.versions.buffer, offset).varint();
  }

  #read(offset: number): Version {
    return readVersion(
      new ByteReader(this.bucket.versions.buffer, offset),
      this.key,
    );
  }
}

/** The place before the item `at` of a bucket. */
interface Place {
  readonly bucket: number;
  readonly at: number;
}

export class Memtable implements Layer {
  /** The weight of all versions (`version.ts`). */
  weight = 0;
  readonly #items = new Map<Key, MemoryItem>();
  readonly #buckets = [new Bucket(new ByteWriter())];
  /** The first key of each bucket but the first. */
  readonly #fences: Key[] = [];

  /** About how much memory the memtable takes. Its log is smaller. */
  get bytes(): number {
    return this.weight + ITEM_BYTES * this.#items.size;
  }

  /** Adds the next version of a key. `existed` says whether the key existed before that version. */
  add(version: Version, existed: boolean): void {
    const { key } = version;
    let item = this.#items.get(key);
    if (item === undefined) item = this.#insert(key, existed);
    else item.bucket.tally(item, -1);
    item.add(version);
    item.bucket.tally(item, 1);
    item.bucket.revision = version.modRevision;
    this.weight += weightOf(key.length);
    if (item.bucket.items.length === BUCKET_ITEMS_MAX) {
      this.#divide(item.bucket);
    }
  }

  find(key: Key): Item | null {
    return this.#items.get(key) ?? null;
  }

  count(span: Span): number {
    const start = this.#placeOf(span.start);
    const end = this.#placeOfEnd(span.end, start);
    let count = this.#addedKeysBefore(end) - this.#addedKeysBefore(start);
    for (let at = start.bucket; at < end.bucket; at++) {
      count += this.#buckets[at]!.addedKeys;
    }
    return count;
  }

  *walk(walk: Walk): Generator<Item, undefined> {
    const start = this.#placeOf(walk.start);
    const end = this.#placeOfEnd(walk.end, start);
    for (let passed = 0; passed <= end.bucket - start.bucket; passed++) {
      const index = walk.reverse ? end.bucket - passed : start.bucket + passed;
      const bucket = this.#buckets[index]!;
      if (!selectsAny(walk, bucket)) continue;
      const first = index === start.bucket ? start.at : 0;
      const last = (index === end.bucket ? end.at : bucket.items.length) - 1;
      for (let done = 0; done <= last - first; done++) {
        const item = bucket.items[walk.reverse ? last - done : first + done]!;
        if (item.isSelectedBy(walk)) yield item;
      }
    }
  }

  bisect(test: KeyTest): void {
    const fences = this.#fences;
    const { keys } = this
      .#buckets[firstFailing(fences.length, (at) => test(fences[at]!))]!;
    firstFailing(keys.length, (at) => test(keys[at]!));
  }

  #insert(key: Key, existed: boolean): MemoryItem {
    const { bucket: index, at } = this.#placeOf(key);
    const bucket = this.#buckets[index]!;
    const item = new MemoryItem(key, existed, bucket);
    bucket.items.splice(at, 0, item);
    bucket.keys.splice(at, 0, key);
    this.#items.set(key, item);
    return item;
  }

  #divide(bucket: Bucket): void {
    const next = bucket.divide();
    const index = countBefore(this.#fences, next.keys[0]!);
    this.#fences.splice(index, 0, next.keys[0]!);
    this.#buckets.splice(index + 1, 0, next);
  }

  /** The place after all keys that sort before `key`. */
  #placeOf(key: Key): Place {
    const bucket = countBefore(this.#fences, key);
    return { bucket, at: countBefore(this.#buckets[bucket]!.keys, key) };
  }

  /** Needs no search for an empty span, as in most checks of a unique index. */
  #placeOfEnd(end: Key, start: Place): Place {
    const { keys } = this.#buckets[start.bucket]!;
    const isEmpty = start.at < keys.length && keys[start.at]! >= end;
    return isEmpty ? start : this.#placeOf(end);
  }

  /** Counts only within the bucket of the place. */
  #addedKeysBefore(place: Place): number {
    const { items } = this.#buckets[place.bucket]!;
    let count = 0;
    for (let at = 0; at < place.at; at++) count += addedKeysOf(items[at]!);
    return count;
  }
}

function countBefore(keys: readonly Key[], key: Key): number {
  return firstFailing(keys.length, (at) => keys[at]! < key);
}

/**
 * The index of all keys, in memory: for each key the revisions and row positions of its versions.
 * Values stay on disk.
 *
 * ```text
 *   revision   2    5    9    11          record   older   [2, 1,  5, 4,  9, -8]
 *   position   1    4    8    10                   newest  revision 11, position 10, version 1
 *              put  put  del  put                  a negative position marks a delete
 * ```
 *
 * Each key has an id, a small integer, under which its record is stored. A hash index finds the id
 * of a single key, and a sorted list contains the ids of a range.
 *
 * ```text
 *   get("b")     ──hash index──▶ 4 ┐   id   key   revision   position   …
 *                                  ├─▶ 4    "b"   11         10
 *   visit("a"…)  ──key order───▶ 7, 4  7    "a"   8          7
 * ```
 *
 * @module
 */
import { assert } from "../base/errors.ts";
import type { Steps } from "../base/scheduler.ts";
import { deadlineOf, isLease } from "../base/deadline.ts";
import { DeadlineHeap } from "./deadline_heap.ts";
import { sortByKey } from "./key_sort.ts";
import { HashIndex, hashOf } from "./hash_index.ts";
import { KeyArena, KeyView } from "./key_arena.ts";
import { KeyOrder, type VisitId, type VisitOptions } from "./key_order.ts";
import type { Key, KeyRange } from "./command.ts";
import type { EntryMeta, ReadPoint } from "./range.ts";
import type { VersionRow, VersionView } from "./rows.ts";

/** What the index keeps of a version besides its key. */
type Version = Omit<VersionView, "key">;

/** A copy of the newest version of a key. It doesn't reflect later changes. */
export interface KeyRecord {
  /** The id of the key in this index. It is reused after the key is removed. */
  readonly id: number;
  readonly key: Key;
  /** The revision of the newest version, which may be a delete. */
  readonly revision: number;
  /** The position of its row. */
  readonly position: number;
  /** 0 after a delete, like `version` and `lease`. */
  readonly createRevision: number;
  readonly version: number;
  /** The id of a lease, or the current deadline: see `base/deadline.ts`. */
  readonly lease: bigint;
}

/** Records are allocated in chunks, so that they never have to be copied. */
const CHUNK_BITS = 10;
const CHUNK_RECORDS = 1 << CHUNK_BITS;
/** Ids are positive 32-bit integers. Memory runs out long before. */
const RECORDS_MAX = 2 ** 31 - 1;

/** Takes about a millisecond. */
const SORT_STEP_IDS = 4096;

/** The numbers of a record are adjacent, so that they share a cache line. */
const REVISION = 0;
const POSITION = 1;
const CREATE_REVISION = 2;
const VERSION = 3;
const VALUE_BYTES = 4;
const RECORD_NUMBERS = 5;
const WORD = 2 ** 32;

/** Approximate memory: of a key besides its characters, of a list of older versions, and of each one in it. */
const KEY_BYTES = 56;
const OLDER_LIST_BYTES = 48;
const OLDER_VERSION_BYTES = 24;
const DEADLINE_BYTES = 24;

const sought = new KeyView();

class Chunk {
  /** The lower 32 bits of each number. */
  readonly #low = new Uint32Array(CHUNK_RECORDS * RECORD_NUMBERS);
  /** The higher bits. Most stores never need them. */
  #high: Uint32Array | null = null;
  /** For each record the pairs of revision and position of its older versions, ascending. */
  older: (number[] | null)[] | null = null;
  leases: BigInt64Array | null = null;
  /** False if no key has had a lease. `leases` also has deadlines. */
  hasLeases = false;

  get(id: number, field: number): number {
    const at = id % CHUNK_RECORDS * RECORD_NUMBERS + field;
    const high = this.#high;
    return high === null ? this.#low[at]! : this.#low[at]! + high[at]! * WORD;
  }

  set(id: number, field: number, value: number): void {
    const at = id % CHUNK_RECORDS * RECORD_NUMBERS + field;
    this.#low[at] = value;
    if (this.#high === null && value < WORD) return;
    (this.#high ??= new Uint32Array(this.#low.length))[at] = value / WORD;
  }

  lease(id: number): bigint {
    return this.leases === null ? 0n : this.leases[id % CHUNK_RECORDS]!;
  }
}

/**
 * The records of all keys, stored in arrays of columns. One object per record would take a quarter
 * more memory for the whole index, and the garbage collector would have to visit each.
 *
 * Ids start at 1. The records of removed keys form a free list, in which `revision` holds the next
 * free id, and are reused; the arrays never shrink.
 */
class Records {
  readonly keys = new KeyArena();
  readonly #chunks: Chunk[] = [new Chunk()];
  /** The next id that has never been used. */
  #end = 1;
  /** The head of the free list, or 0. */
  #free = 0;
  #size = 0;
  /** See {@linkcode KeyIndex.bytes}. */
  bytes = 0;

  get size(): number {
    return this.#size;
  }

  /** Adds a key with its first version and returns its id. */
  add(key: KeyView, row: Version): number {
    const id = this.#free || this.#end;
    if (id === this.#end) {
      assert(id <= RECORDS_MAX, `Too many keys: more than ${RECORDS_MAX}`);
      if (id >>> CHUNK_BITS === this.#chunks.length) {
        this.#chunks.push(new Chunk());
      }
      this.#end++;
    } else this.#free = this.revision(id);
    this.#size++;
    this.keys.add(id, key);
    this.#write(id, row);
    this.bytes += this.bytesOf(id);
    return id;
  }

  /** Adds a newer version of a key. */
  append(id: number, row: Version): void {
    const revision = this.revision(id);
    // `assert` with a condition would build the message for every version.
    if (row.revision <= revision) {
      assert(
        false,
        `Versions out of order: revision ${row.revision} after ${revision}`,
      );
    }
    const place = this.#place(id);
    const before = this.older(id) as number[] | null;
    if (before === null) {
      this.bytes -= this.bytesOf(id);
      this.#setOlder(id, [revision, place]);
      this.bytes += this.bytesOf(id);
    } else {
      before.push(revision, place);
      this.bytes += OLDER_VERSION_BYTES;
    }
    this.#write(id, row);
  }

  /**
   * A key whose only version is a delete is about to be removed, and doesn't count. A compaction keeps the
   * deletes of its own revision, and must still make room: a full node has no later revisions.
   */
  bytesOf(id: number): number {
    const older = this.older(id);
    const keyBytes = KEY_BYTES + this.keys.bytesOf(id);
    if (older === null) return this.version(id) === 0 ? 0 : keyBytes;
    return keyBytes + OLDER_LIST_BYTES + older.length / 2 * OLDER_VERSION_BYTES;
  }

  /** Removes a key that has no older versions. */
  remove(id: number): void {
    this.keys.delete(id);
    this.#chunkOf(id).set(id, REVISION, this.#free);
    this.setLease(id, 0n);
    this.#free = id;
    this.#size--;
  }

  get(id: number, key = this.keys.key(id)): KeyRecord {
    const chunk = this.#chunkOf(id);
    return {
      id,
      key,
      revision: chunk.get(id, REVISION),
      position: chunk.get(id, POSITION),
      createRevision: chunk.get(id, CREATE_REVISION),
      version: chunk.get(id, VERSION),
      lease: chunk.lease(id),
    };
  }

  meta(id: number): EntryMeta {
    const chunk = this.#chunkOf(id);
    return {
      key: this.keys.key(id),
      createRevision: chunk.get(id, CREATE_REVISION),
      modRevision: chunk.get(id, REVISION),
      version: chunk.get(id, VERSION),
      lease: chunk.lease(id),
      position: chunk.get(id, POSITION),
      valueBytes: chunk.get(id, VALUE_BYTES),
    };
  }

  /** Reads all parts of these records into the processor's cache. The result depends on all of them. */
  touch(ids: readonly number[]): number {
    let sum = 0;
    for (const id of ids) sum += this.revision(id);
    for (const id of ids) sum += this.keys.touch(id);
    for (const id of ids) sum += this.older(id)?.length ?? 0;
    for (const id of ids) {
      const older = this.older(id);
      if (older !== null) sum += older[older.length - 1]!;
    }
    return sum;
  }

  revision(id: number): number {
    return this.#number(id, REVISION);
  }

  version(id: number): number {
    return this.#number(id, VERSION);
  }

  position(id: number): number {
    return this.#number(id, POSITION);
  }

  setLease(id: number, lease: bigint): void {
    const chunk = this.#chunkOf(id);
    if (chunk.leases === null) {
      if (lease === 0n) return;
      chunk.leases = new BigInt64Array(CHUNK_RECORDS);
    }
    chunk.leases[id % CHUNK_RECORDS] = lease;
    chunk.hasLeases ||= isLease(lease);
  }

  older(id: number): readonly number[] | null {
    return this.#chunkOf(id).older?.[id % CHUNK_RECORDS] ?? null;
  }

  /** Removes the first `end` numbers of `older`. */
  dropOlder(id: number, end: number): void {
    const older = this.older(id) as number[];
    this.bytes -= this.bytesOf(id);
    // A new array would have to be promoted to V8's old generation, and the old one be collected there.
    if (end < older.length) older.splice(0, end);
    else this.#setOlder(id, null);
    this.bytes += this.bytesOf(id);
  }

  /** Negative for a delete, and 0 if the key had no version yet. */
  positionAt(id: number, revision: number): number {
    if (this.revision(id) <= revision) return this.#place(id);
    const before = this.older(id);
    const found = olderAt(before, revision);
    return found < 0 ? 0 : before![found + 1]!;
  }

  /** Offers the positions of a key's versions from a revision on, until one is too high. */
  offerPositions(id: number, revision: number, lowest: LowestPositions): void {
    if (this.revision(id) < revision) return;
    const older = this.older(id);
    if (older !== null) {
      for (
        let at = olderAt(older, revision - 1) + 2;
        at < older.length;
        at += 2
      ) {
        if (!lowest.offer(Math.abs(older[at + 1]!))) return;
      }
    }
    lowest.offer(this.#number(id, POSITION));
  }

  *visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    for (const [index, { leases, hasLeases }] of this.#chunks.entries()) {
      if (leases === null || !hasLeases) continue;
      for (const [at, lease] of leases.entries()) {
        if (!isLease(lease)) continue;
        visit(this.keys.key(index * CHUNK_RECORDS + at), lease);
      }
      yield;
    }
  }

  /** Throws if an invariant is violated. For tests: it visits every free id. */
  assertInvariants(): void {
    const chunks = (this.#end - 1 >>> CHUNK_BITS) + 1;
    assert(chunks === this.#chunks.length, `${this.#chunks.length} chunks`);
    let ids = this.#size;
    for (let id = this.#free; id !== 0; id = this.revision(id)) ids++;
    assert(
      ids === this.#end - 1,
      `${ids} ids found, ${this.#end - 1} in use or free`,
    );
  }

  #chunkOf(id: number): Chunk {
    return this.#chunks[id >>> CHUNK_BITS]!;
  }

  #number(id: number, field: number): number {
    return this.#chunkOf(id).get(id, field);
  }

  /** The position of the newest version; negative for a delete. */
  #place(id: number): number {
    return this.version(id) === 0 ? -this.position(id) : this.position(id);
  }

  #setOlder(id: number, older: number[] | null): void {
    const chunk = this.#chunkOf(id);
    chunk.older ??= new Array<number[] | null>(CHUNK_RECORDS).fill(null);
    chunk.older[id % CHUNK_RECORDS] = older;
  }

  #write(id: number, row: Version): void {
    const chunk = this.#chunkOf(id);
    chunk.set(id, REVISION, row.revision);
    chunk.set(id, POSITION, row.position);
    chunk.set(id, CREATE_REVISION, row.createRevision);
    chunk.set(id, VERSION, row.version);
    chunk.set(id, VALUE_BYTES, row.valueBytes);
    this.setLease(id, row.lease);
  }
}

/** Selects the `count` lowest positions from `from` on, in memory for twice as many. */
class LowestPositions {
  readonly #from: number;
  readonly #count: number;
  #found: number[] = [];
  /** Enough positions up to this one have been found. */
  #bound = Infinity;

  constructor(from: number, count: number) {
    this.#from = from;
    this.#count = count;
  }

  /** False if neither this position nor a higher one can be among the lowest. */
  offer(position: number): boolean {
    if (position > this.#bound) return false;
    if (
      position >= this.#from && this.#found.push(position) === 2 * this.#count
    ) {
      this.#found = Array.from(this.sorted());
      this.#bound = this.#found.at(-1)!;
    }
    return true;
  }

  sorted(): Float64Array {
    return new Float64Array(this.#found).sort().subarray(0, this.#count);
  }
}

export class KeyIndex {
  readonly #records = new Records();
  readonly #hashIndex = new HashIndex(this.#records.keys);
  /**
   * It is only used for ranges, because finding one of 100,000 keys takes seventeen comparisons, each
   * with a cache miss.
   */
  readonly #order = new KeyOrder({
    keys: this.#records.keys,
    isLive: (id) => this.isLive(id),
  });
  readonly deadlines = new DeadlineHeap((id) => this.#records.position(id));
  /** The number of keys whose newest version is a put. */
  #live = 0;
  /** While it is false, `#order` is empty. */
  #isSorted: boolean;

  /** With `isLoading`, only `load` may be called until {@linkcode sort} has run. */
  constructor({ isLoading = false } = {}) {
    this.#isSorted = !isLoading;
  }

  /** True if `load` needs the order already, because the hash index had no room for a key. */
  get mustSort(): boolean {
    return !this.#isSorted && this.#hashIndex.overflow > 0;
  }

  /** Orders the keys that were loaded, which is faster than adding each to the order. */
  *sort(): Steps<void> {
    if (this.#isSorted) return;
    const records = this.#records;
    // No record has been removed yet, so the ids have no gaps.
    const ids = new Int32Array(records.size);
    for (let at = 0; at < ids.length; at++) ids[at] = at + 1;
    yield* sortByKey(ids, records.keys);
    for (let at = 0; at < ids.length; at++) {
      this.#order.push(ids[at]!);
      if ((at + 1) % SORT_STEP_IDS === 0) yield;
    }
    // In the order of ids, the records are read without cache misses.
    for (let id = 1; id <= ids.length; id++) {
      this.#order.markChanged(id, records.revision(id));
      if (this.isLive(id)) this.#order.addLive(id, 1);
      if (id % SORT_STEP_IDS === 0) yield;
    }
    this.#isSorted = true;
  }

  /** The number of keys that exist now. */
  get live(): number {
    return this.#live;
  }

  /** The number of keys with any version, including deleted keys. */
  get size(): number {
    return this.#order.size;
  }

  /** About how much memory the keys and their versions take. That of removed ones is reused. */
  get bytes(): number {
    return this.#records.bytes + DEADLINE_BYTES * this.deadlines.size;
  }

  get(key: Key): KeyRecord | undefined {
    const id = this.#find(sought.ofString(key));
    return id === 0 ? undefined : this.#records.get(id, key);
  }

  /**
   * Loads the records of keys that are about to change into the processor's cache. Each change
   * would otherwise wait for about six cache misses, one after the other; here the cache misses of
   * several keys overlap, which they do only in short loops.
   */
  prefetch(keys: readonly Key[]): void {
    const hashes = keys.map((key) => hashOf(sought.ofString(key)));
    const ids: number[] = [];
    let touched = 0;
    for (const hash of hashes) touched ^= this.#hashIndex.touch(hash);
    for (const hash of hashes) {
      const id = this.#hashIndex.probableId(hash);
      if (id !== 0) ids.push(id);
    }
    touched += this.#records.touch(ids);
    for (const id of ids) touched += this.#order.touch(id);
    // If the result weren't used, the compiler would remove the reads.
    assert(!Number.isNaN(touched), "A record has no revision");
  }

  /** Returns the record of an id, as passed by `visit`. */
  record(id: number): KeyRecord {
    return this.#records.get(id);
  }

  key(id: number): Key {
    return this.#records.keys.key(id);
  }

  /** True if the newest version of the key is a put. */
  isLive(id: number): boolean {
    return this.#records.version(id) > 0;
  }

  /** Adds the next version of a key; `found` must be the result of `get` for the key. */
  append(row: VersionRow, found: KeyRecord | undefined): void {
    const { position, revision, createRevision, version, lease } = row;
    const valueBytes = row.value.length;
    const next = {
      position,
      revision,
      createRevision,
      version,
      lease,
      valueBytes,
    };
    if (found === undefined) this.#add(sought.ofString(row.key), next);
    else this.#append(found.id, next);
  }

  /** Like {@linkcode append}, for a version from the disk. */
  load(row: VersionView): void {
    const id = this.#find(row.key);
    if (id === 0) this.#add(row.key, row);
    else this.#append(id, row);
  }

  #add(key: KeyView, row: Version): void {
    const id = this.#records.add(key, row);
    this.#hashIndex.add(key, id);
    if (row.lease !== 0n) this.deadlines.set(id, deadlineOf(row.lease));
    if (row.version > 0) this.#live++;
    if (!this.#isSorted) return;
    this.#order.add(id);
    this.#order.markChanged(id, row.revision);
  }

  #append(id: number, row: Version): void {
    const change = Number(row.version > 0) - Number(this.isLive(id));
    this.#records.append(id, row);
    this.#live += change;
    if (row.lease !== 0n || this.deadlines.size > 0) {
      this.deadlines.set(id, deadlineOf(row.lease));
    }
    if (!this.#isSorted) return;
    this.#order.markChanged(id, row.revision);
    if (change !== 0) this.#order.addLive(id, change as 1 | -1);
  }

  /** Gives the newest version of a key another deadline. */
  renew(id: number, lease: bigint): void {
    this.#records.setLease(id, lease);
    this.deadlines.set(id, deadlineOf(lease));
  }

  /** The position of the version that was current at `revision`; 0 if the key did not exist. */
  positionAt(id: number, revision: number): number {
    return Math.max(0, this.#records.positionAt(id, revision));
  }

  /** Like {@linkcode KeyIndex.positionAt}, for a state that may be inside a transaction. */
  positionIn(id: number, { revision, position }: ReadPoint): number {
    if (position !== undefined) {
      const next = this.#records.positionAt(id, revision + 1);
      if (Math.abs(next) <= position) return Math.max(0, next);
    }
    return this.positionAt(id, revision);
  }

  /** The newest version of a key. */
  meta(id: number): EntryMeta {
    return this.#records.meta(id);
  }

  /**
   * Visits the ids of the keys of a range in order, until `visit` returns false. It must not add or
   * remove keys. Deleted keys are included; with `onlyLive`, only some of them.
   */
  visit(range: KeyRange, visit: VisitId, options?: VisitOptions): void {
    this.#order.visit(range, visit, options);
  }

  /** Like {@linkcode KeyIndex.visit}, in descending order. */
  visitReverse(range: KeyRange, visit: VisitId, options?: VisitOptions): void {
    this.#order.visitReverse(range, visit, options);
  }

  /** Counts the keys of a range that exist now, without visiting each. */
  count(range: KeyRange): number {
    return this.#order.count(range);
  }

  /** The positions of the first `count` versions in a range, from a revision and a position on. */
  positionsFrom(
    range: KeyRange,
    { revision, position, count }: {
      revision: number;
      position: number;
      count: number;
    },
  ): Float64Array {
    const lowest = new LowestPositions(position, count);
    this.visit(range, (id) => {
      this.#records.offerPositions(id, revision, lowest);
      return true;
    }, { changedFrom: revision });
    return lowest.sorted();
  }

  /** How many keys {@linkcode positionsFrom} visits at most. */
  countChanged(range: KeyRange, revision: number): number {
    return this.#order.countChanged(range, revision);
  }

  /** Visits the keys that are attached to a lease, in steps and in no particular order. */
  visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    return this.#records.visitLeased(visit);
  }

  /** The revision of the version, put or delete, that was current at `revision`; 0 if none was. */
  revisionAt(id: number, revision: number): number {
    const newest = this.#records.revision(id);
    if (newest <= revision) return newest;
    const older = this.#records.older(id);
    const at = olderAt(older, revision);
    return at < 0 ? 0 : older![at]!;
  }

  /** Removes the versions of a key up to the one at `revision`, which must not be the newest. */
  dropThrough(id: number, revision: number): void {
    const older = this.#records.older(id);
    const at = olderAt(older, revision);
    assert(older?.[at] === revision, () => `No older version at ${revision}`);
    this.#records.dropOlder(id, at + 2);
  }

  /** Removes the delete at `revision`, which must be the oldest remaining version. */
  dropTombstone(id: number, revision: number): void {
    const records = this.#records;
    const older = records.older(id);
    if (records.revision(id) === revision) {
      assert(
        records.version(id) === 0 && older === null,
        () =>
          `Only version at ${revision} is not a delete: version ${
            records.version(id)
          }`,
      );
      this.#order.delete(id);
      this.#hashIndex.delete(records.keys.view(id, sought));
      records.remove(id);
      return;
    }
    assert(
      older !== null && older[0] === revision && older[1]! < 0,
      () =>
        `Oldest version at ${revision} is not a delete: ${older?.slice(0, 2)}`,
    );
    records.dropOlder(id, 2);
  }

  /** The id of a key that must have a version. */
  idOf(key: KeyView): number {
    const id = this.#find(key);
    assert(id !== 0, "A row has a key that the index lacks");
    return id;
  }

  /** Returns the id of a key, or 0. */
  #find(key: KeyView): number {
    const id = this.#hashIndex.find(key);
    if (id !== 0 || this.#hashIndex.overflow === 0) return id;
    const next = this.#order.firstFrom(key);
    return next !== 0 && this.#records.keys.compare(next, key) === 0 ? next : 0;
  }

  /** Throws if an invariant is violated. For tests: it checks every version. */
  assertInvariants(): void {
    const records = this.#records;
    let live = 0;
    let bytes = 0;
    this.#order.assertInvariants();
    this.#hashIndex.assertInvariants();
    this.deadlines.assertInvariants();
    records.assertInvariants();
    this.visit({ start: "", end: null }, (id) => {
      const key = this.key(id);
      assert(
        this.#find(sought.ofString(key)) === id,
        `Cannot be found: ${key}`,
      );
      if (this.isLive(id)) live++;
      const older = [...records.older(id) ?? [], records.revision(id)];
      for (let i = 2; i < older.length; i += 2) {
        assert(
          older[i]! > older[i - 2]!,
          `Versions of ${key} out of order: ${older[i - 2]} before ${older[i]}`,
        );
      }
      assert(records.older(id)?.length !== 0, `Empty list of versions: ${key}`);
      bytes += records.bytesOf(id);
      return true;
    });
    assert(
      bytes === records.bytes,
      `${records.bytes} bytes counted, ${bytes} found`,
    );
    assert(
      live === this.#live,
      `${this.#live} existing keys counted, ${live} found`,
    );
    const { size } = this.#order;
    const found = this.#hashIndex.size;
    assert(
      found === size,
      `${size} keys in order, ${found} in the hash index`,
    );
    assert(
      records.size === size,
      `${size} keys in order, ${records.size} records`,
    );
  }
}

/** The index in `older` of the last version at or before `revision`; negative if there is none. */
function olderAt(older: readonly number[] | null, revision: number): number {
  if (older === null) return -2;
  let low = 0;
  let high = older.length / 2;
  while (low < high) {
    const middle = low + high >>> 1;
    if (older[2 * middle]! <= revision) low = middle + 1;
    else high = middle;
  }
  return 2 * (low - 1);
}

/**
 * The index of all keys, in memory: for each key the revisions and row positions of its versions.
 * Values stay on disk. A key's record describes its newest version, and links to its older versions
 * (`older_versions.ts`).
 *
 * Each key has an id, a small integer, under which its record is stored. A hash index finds the id
 * of a single key, and a sorted list finds the ids of a range.
 *
 * ```text
 *   get("b")     ──hash index──▶ 4 ┐   id   key   revision   position   …
 *                                  ├─▶ 4    "b"   11         10
 *   visit("a"…)  ──key order───▶ 7, 4  7    "a"   8          7
 * ```
 *
 * @module
 */
import { DeadlineHeap } from "../../base/deadline_heap.ts";
import { assert } from "../../base/errors.ts";
import type { Steps } from "../../base/scheduler.ts";
import {
  BOOKKEEPING,
  bookkeepingKey,
} from "../../proto/formats/bookkeeping.ts";
import { deadlineOf, isLease } from "../../proto/formats/deadline.ts";
import { inSteps, sortByKey } from "./key_sort.ts";
import { HashIndex, hashOf } from "./hash_index.ts";
import { KeyArena, KeyView } from "./key_arena.ts";
import { KeyCensus } from "./key_census.ts";
import { KeyOrder } from "./key_order.ts";
import { NumberTable } from "./number_table.ts";
import { type Link, OlderVersions } from "./older_versions.ts";
import type { EntryMeta, Key, KeyRange, ReadPoint } from "../range.ts";
import type { VersionRow, VersionView } from "../rows.ts";

/** The only keys of queues that have deadlines are the timers of schedules. */
const QUEUE_KEYS = bookkeepingKey("queue", "");

/** What the index keeps of a version besides its key. */
type Version = Omit<VersionView, "key">;

/**
 * Selects the first `count` versions whose revision and row position are at least these numbers.
 */
type FirstVersions = Record<"revision" | "position" | "count", number>;

/**
 * What the index knows of one version of a key, usually the newest: everything but the value. It is
 * a copy, which later changes don't affect. For a delete, `createRevision`, `version` and `lease`
 * are 0. For a key with a TTL, `lease` encodes its deadline (`proto/formats/deadline.ts`).
 */
export interface KeyRecord extends EntryMeta {
  /** The id of the key in this index. It is reused after the key is removed. */
  readonly id: number;
}

/**
 * The memory for lease ids is allocated for `CHUNK_RECORDS` records at a time, when the first of
 * these records gets a lease. So keys without leases and TTLs need no such memory.
 */
const CHUNK_BITS = 10;
const CHUNK_RECORDS = 1 << CHUNK_BITS;
/** Ids are positive 32-bit integers. Memory runs out long before. */
const RECORDS_MAX = 2 ** 31 - 1;

/** The columns of the table of records. `OLDER` is the link to the key's previous version. */
const REVISION = 0;
const POSITION = 1;
const CREATE_REVISION = 2;
const VERSION = 3;
const VALUE_BYTES = 4;
const OLDER = 5;
const RECORD_COLUMNS = 6;
/** The columns of the table of tombstones. A tombstone is a version that deletes its key. */
const TOMBSTONE = { revision: 0, position: 1, id: 2, columns: 3 } as const;

/** About how much memory a key takes besides its characters, and how much a deadline adds. */
const KEY_BYTES = 60;
const DEADLINE_BYTES = 24;

/** All searches reuse this view of their key, so that they allocate nothing. */
const sought = new KeyView();
/** The reused view of the key that the census counts. */
const counted = new KeyView();

/** The leases of `CHUNK_RECORDS` consecutive ids. */
interface LeaseChunk {
  /** For each record, the id of its lease, or its encoded deadline, or 0. */
  readonly leases: BigInt64Array;
  /** False if the chunk has only ever held deadlines, so that a search for leases can skip it. */
  hasLeases: boolean;
}

/**
 * The versions of all keys, by their ids.
 *
 * Ids start at 1. The records of removed keys form a free list, in which the column `REVISION`
 * holds the next free id. New keys reuse these records; the table never shrinks.
 */
class Records {
  readonly keys = new KeyArena();
  readonly #table = new NumberTable(RECORD_COLUMNS);
  readonly #older = new OlderVersions();
  /** All deletes, in the order of their revisions. */
  readonly #tombstones = new NumberTable(TOMBSTONE.columns);
  readonly #leases: (LeaseChunk | undefined)[] = [];
  /** The head of the free list, or 0. */
  #free = 0;
  #size = 0;
  /**
   * The estimated memory of all keys, except for keys whose only remaining version is a delete. A
   * compaction keeps the deletes of its own revision. If their keys counted, a node that has run
   * out of memory couldn't recover by deleting and compacting, because it accepts no write that
   * would give it a later revision to compact to.
   */
  #keyBytes = 0;

  get size(): number {
    return this.#size;
  }

  /** The highest id so far. The ids of removed keys leave gaps, whose versions are 0. */
  get lastId(): number {
    return this.#table.end - 1;
  }

  /** About how much memory the keys and their older versions take. */
  get bytes(): number {
    return this.#keyBytes + this.#older.bytes;
  }

  /** Adds a key with its first version and returns its id. */
  add(key: KeyView, row: Version): number {
    let id = this.#free;
    if (id !== 0) this.#free = this.revision(id);
    else {
      id = this.#table.push();
      assert(id <= RECORDS_MAX, `Too many keys: more than ${RECORDS_MAX}`);
      if (id >>> CHUNK_BITS === this.#leases.length) {
        this.#leases.push(undefined);
      }
    }
    this.#size++;
    this.keys.add(id, key);
    this.#write(id, row);
    if (!this.#isGone(id)) this.#keyBytes += this.#bytesOfKey(id);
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
    if (this.#isGone(id)) this.#keyBytes += this.#bytesOfKey(id);
    const link = this.#older.push(this.#link(id), {
      revision,
      signedPosition: this.#signedPosition(id),
      replacedAt: row.revision,
      deletedId: row.version === 0 ? id : 0,
    });
    this.#table.set(id, OLDER, link);
    this.#write(id, row);
  }

  /**
   * Forgets the version that was replaced first, if it was replaced at `revision` or earlier.
   * Returns its row position, negated for a delete, or 0 if there is no such version.
   */
  dropReplaced(revision: number): number {
    const dropped = this.#older.shift(revision);
    if (dropped === null) return 0;
    const { link, signedPosition, deletedId: id } = dropped;
    if (id !== 0 && this.#link(id) === link) {
      this.#keyBytes -= this.#bytesOfKey(id);
    }
    return signedPosition;
  }

  /**
   * Forgets the oldest delete and returns it, if its revision is below `before`. Otherwise returns
   * null.
   */
  dropTombstone(
    before: number,
  ): Record<"position" | "id" | "revision", number> | null {
    const tombstones = this.#tombstones;
    const { first } = tombstones;
    if (first === tombstones.end) return null;
    const revision = tombstones.get(first, TOMBSTONE.revision);
    if (revision >= before) return null;
    const position = tombstones.get(first, TOMBSTONE.position);
    const id = tombstones.get(first, TOMBSTONE.id);
    tombstones.shift();
    return { position, id, revision };
  }

  /** Removes a key whose only version is a delete. */
  remove(id: number): void {
    assert(this.#isGone(id), "A key is removed before its older versions");
    this.keys.delete(id);
    this.#table.set(id, REVISION, this.#free);
    this.#free = id;
    this.#size--;
  }

  get(id: number, key = this.keys.key(id)): KeyRecord {
    const table = this.#table;
    return {
      id,
      key,
      modRevision: table.get(id, REVISION),
      position: table.get(id, POSITION),
      valueBytes: table.get(id, VALUE_BYTES),
      createRevision: table.get(id, CREATE_REVISION),
      version: table.get(id, VERSION),
      lease: this.#lease(id),
    };
  }

  revision(id: number): number {
    return this.#table.get(id, REVISION);
  }

  version(id: number): number {
    return this.#table.get(id, VERSION);
  }

  position(id: number): number {
    return this.#table.get(id, POSITION);
  }

  setLease(id: number, lease: bigint): void {
    if (lease === 0n && this.#leases[id >>> CHUNK_BITS] === undefined) return;
    const chunk = this.#leases[id >>> CHUNK_BITS] ??= {
      leases: new BigInt64Array(CHUNK_RECORDS),
      hasLeases: false,
    };
    chunk.leases[id % CHUNK_RECORDS] = lease;
    chunk.hasLeases ||= isLease(lease);
  }

  /**
   * The row position of the version that was current at `revision`, negated if that version is a
   * delete; 0 if the key had no version yet.
   */
  signedPositionAt(id: number, revision: number): number {
    if (this.revision(id) <= revision) return this.#signedPosition(id);
    return this.#older.signedPosition(this.#older.at(this.#link(id), revision));
  }

  /** The revision of the version, put or delete, that was current at `revision`; 0 if none was. */
  revisionAt(id: number, revision: number): number {
    const newest = this.revision(id);
    if (newest <= revision) return newest;
    return this.#older.revision(this.#older.at(this.#link(id), revision));
  }

  /**
   * Passes the row positions of a key's versions to `lowest`, except for positions that it can't
   * want.
   */
  offerPositions(id: number, lowest: LowestPositions): void {
    if (this.revision(id) < lowest.revision) return;
    this.#older.visitPositions(this.#link(id), lowest, lowest.offer);
    lowest.offer(this.position(id));
  }

  /** Visits the keys that are attached to a lease, in steps and in no particular order. */
  *visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    for (const [index, chunk] of this.#leases.entries()) {
      if (!chunk?.hasLeases) continue;
      for (const [at, lease] of chunk.leases.entries()) {
        if (!isLease(lease)) continue;
        visit(this.keys.key(index * CHUNK_RECORDS + at), lease);
      }
      yield;
    }
  }

  /** Throws if an invariant is violated. For tests. `ids` must be the ids of all keys. */
  assertInvariants(ids: readonly number[]): void {
    let keyBytes = 0;
    for (const id of ids) {
      this.#older.assertInvariants(this.#link(id), this.revision(id));
      if (!this.#isGone(id)) keyBytes += this.#bytesOfKey(id);
    }
    assert(
      keyBytes === this.#keyBytes,
      `${this.#keyBytes} bytes counted, ${keyBytes} found`,
    );
    let found = this.#size;
    for (let id = this.#free; id !== 0; id = this.revision(id)) found++;
    const made = this.lastId;
    assert(found === made, `${found} ids found, ${made} in use or free`);
  }

  #link(id: number): Link {
    return this.#table.get(id, OLDER);
  }

  #lease(id: number): bigint {
    return this.#leases[id >>> CHUNK_BITS]?.leases[id % CHUNK_RECORDS] ?? 0n;
  }

  /** True if a key's only remaining version is a delete. */
  #isGone(id: number): boolean {
    return this.version(id) === 0 && !this.#older.has(this.#link(id));
  }

  #bytesOfKey(id: number): number {
    return KEY_BYTES + this.keys.bytesOf(id);
  }

  /** The row position of the key's newest version, negated for a delete. */
  #signedPosition(id: number): number {
    return this.version(id) === 0 ? -this.position(id) : this.position(id);
  }

  #write(id: number, row: Version): void {
    const table = this.#table;
    table.set(id, REVISION, row.revision);
    table.set(id, POSITION, row.position);
    table.set(id, CREATE_REVISION, row.createRevision);
    table.set(id, VERSION, row.version);
    table.set(id, VALUE_BYTES, row.valueBytes);
    this.setLease(id, row.lease);
    if (row.version > 0) return;
    const tombstones = this.#tombstones;
    const last = tombstones.push();
    tombstones.set(last, TOMBSTONE.revision, row.revision);
    tombstones.set(last, TOMBSTONE.position, row.position);
    tombstones.set(last, TOMBSTONE.id, id);
  }
}

/**
 * Collects the `count` lowest row positions among all positions that it is offered, ignoring
 * positions below `from`. It cuts its list back whenever that reaches twice `count`, so it needs
 * little memory even if it is offered millions of positions.
 */
class LowestPositions {
  readonly revision: number;
  readonly from: number;
  readonly count: number;
  /**
   * Higher positions are ignored, because `count` positions up to this position have been found.
   */
  through = Infinity;
  #found: number[] = [];

  constructor({ revision, position, count }: FirstVersions) {
    this.revision = revision;
    this.from = position;
    this.count = count;
  }

  readonly offer = (position: number): void => {
    if (position < this.from || position > this.through) return;
    if (this.#found.push(position) < 2 * this.count) return;
    this.#found = Array.from(this.sorted());
    this.through = this.#found.at(-1)!;
  };

  sorted(): Float64Array {
    return new Float64Array(this.#found).sort().subarray(0, this.count);
  }
}

export class KeyIndex {
  #records = new Records();
  #hashIndex = new HashIndex(this.#records.keys);
  /**
   * The ids, sorted by their keys. Reads of single keys use the hash index instead, because a
   * binary search among 100,000 keys takes seventeen comparisons, each with a cache miss.
   */
  #order = this.#newOrder();
  #deadlines = this.#newDeadlines();
  #timers = this.#newDeadlines();
  /** The number of keys whose newest version is a put. */
  #live = 0;
  /** The sum of the lengths of these keys. */
  #liveKeyBytes = 0;
  #census = this.#newCensus();
  /**
   * False while keys are being loaded and {@linkcode sort} hasn't run. `#order` is empty until
   * then.
   */
  #isSorted: boolean;

  /**
   * With `isLoading`, the index doesn't keep its keys in order, which makes loading faster. Only
   * `load` may then add versions until {@linkcode sort} has run.
   */
  constructor({ isLoading = false } = {}) {
    this.#isSorted = !isLoading;
  }

  #newOrder(): KeyOrder {
    return new KeyOrder({
      keys: this.#records.keys,
      isLive: (id) => this.isLive(id),
    });
  }

  #newCensus(): KeyCensus {
    return new KeyCensus({
      lastId: () => this.#records.lastId,
      liveKey: (id) =>
        this.isLive(id) ? this.#records.keys.view(id, counted) : null,
    });
  }

  #newDeadlines(): DeadlineHeap {
    return new DeadlineHeap((id) => this.#records.position(id));
  }

  /** Forgets all keys. */
  clear(): void {
    this.#records = new Records();
    this.#hashIndex = new HashIndex(this.#records.keys);
    this.#order = this.#newOrder();
    this.#deadlines = this.#newDeadlines();
    this.#timers = this.#newDeadlines();
    this.#live = this.#liveKeyBytes = 0;
    this.#census = this.#newCensus();
  }

  /** Reads the records of keys by their ids. */
  get records(): Pick<
    Records,
    "get" | "keys" | "lastId" | "revisionAt" | "visitLeased"
  > {
    return this.#records;
  }

  /**
   * Visits and counts the keys of ranges. A visit includes deleted keys that still have versions;
   * the option `liveAt` skips them.
   */
  get order(): Pick<KeyOrder, "visit" | "count" | "countChanged"> {
    return this.#order;
  }

  /** The keys with a TTL, by their deadlines. */
  get deadlines(): Pick<
    DeadlineHeap,
    "size" | "firstId" | "firstDeadlineMs" | "due"
  > {
    return this.#deadlines;
  }

  /**
   * The timers of schedules, by their deadlines. They aren't among the `deadlines`, because all
   * expired keys must be gone before the next command, while a due timer can wait for its turn.
   */
  get timers(): Pick<DeadlineHeap, "firstId" | "firstDeadlineMs"> {
    return this.#timers;
  }

  /** The heap that has the deadline of a key, if the key has a deadline. */
  #heapOf(id: number): DeadlineHeap {
    const isTimer = this.#records.keys.view(id, counted).startsWith(QUEUE_KEYS);
    return isTimer ? this.#timers : this.#deadlines;
  }

  get #deadlineCount(): number {
    return this.#deadlines.size + this.#timers.size;
  }

  /**
   * True if {@linkcode sort} must run before the next `load`. The hash index has had no room for a
   * key, so only a search in the sorted keys can find that key again.
   */
  get mustSort(): boolean {
    return !this.#isSorted && this.#hashIndex.overflow > 0;
  }

  /** Sorts all keys that were loaded so far. That is faster than inserting each key in order. */
  *sort(): Steps<void> {
    if (this.#isSorted) return;
    const records = this.#records;
    // No record has been removed yet, so the ids have no gaps.
    const ids = new Int32Array(records.size);
    yield* inSteps(0, ids.length, (start, end) => {
      for (let at = start; at < end; at++) ids[at] = at + 1;
    });
    yield* sortByKey(ids, records.keys);
    yield* inSteps(0, ids.length, (start, end) => {
      for (let at = start; at < end; at++) this.#order.push(ids[at]!);
    });
    // This pass goes by id and not by key, because it then reads the records without cache misses.
    yield* inSteps(1, ids.length + 1, (start, end) => {
      for (let id = start; id < end; id++) {
        this.#order.markChanged(id, records.revision(id));
        if (!this.isLive(id)) this.#order.addLive(id, -1);
      }
    });
    this.#isSorted = true;
  }

  /** Counts the keys of programs that exist now. */
  get census(): Omit<KeyCensus, "count"> {
    return this.#census;
  }

  /** The number of keys that exist now. */
  get live(): number {
    return this.#live;
  }

  /** The sum of the lengths of the keys that exist now. */
  get liveKeyBytes(): number {
    return this.#liveKeyBytes;
  }

  /**
   * About how much memory the keys and their versions take. The memory of removed keys is reused.
   */
  get bytes(): number {
    return this.#records.bytes + DEADLINE_BYTES * this.#deadlineCount;
  }

  get(key: Key): KeyRecord | undefined {
    const id = this.#find(sought.ofString(key));
    return id === 0 ? undefined : this.#records.get(id, key);
  }

  /** True if the newest version of the key is a put. */
  isLive(id: number): boolean {
    return this.#records.version(id) > 0;
  }

  /**
   * Adds the next version of a key. `found` must be the result of `get` for the key; passing it
   * saves a second search.
   */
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

  /**
   * Like {@linkcode append}, for a version that is read from the disk or from a backup. Returns the
   * id of its key. Check {@linkcode mustSort} first. If the key has a version already,
   * `beforeReplace` is called with the record of that version.
   */
  load(row: VersionView, beforeReplace?: (record: KeyRecord) => void): number {
    const hash = hashOf(row.key);
    const id = this.#find(row.key, hash);
    if (id === 0) return this.#add(row.key, row, hash);
    beforeReplace?.(this.#records.get(id));
    this.#append(id, row);
    return id;
  }

  #add(key: KeyView, row: Version, hash = hashOf(key)): number {
    const id = this.#records.add(key, row);
    this.#hashIndex.add(key, id, hash);
    if (row.lease !== 0n) this.#heapOf(id).set(id, deadlineOf(row.lease));
    if (row.version > 0) this.#countLive(id, 1);
    if (!this.#isSorted) return id;
    this.#order.add(id);
    this.#order.markChanged(id, row.revision);
    return id;
  }

  #append(id: number, row: Version): void {
    const change = Number(row.version > 0) - Number(this.isLive(id));
    this.#records.append(id, row);
    if (change !== 0) this.#countLive(id, change);
    if (row.lease !== 0n || this.#deadlineCount > 0) {
      this.#heapOf(id).set(id, deadlineOf(row.lease));
    }
    if (!this.#isSorted) return;
    this.#order.markChanged(id, row.revision);
    if (change !== 0) this.#order.addLive(id, change as 1 | -1);
  }

  /** Counts a key that has come to exist (`change` is 1), or that was deleted (-1). */
  #countLive(id: number, change: number): void {
    const key = this.#records.keys.view(id, counted);
    this.#live += change;
    this.#liveKeyBytes += change * key.length;
    this.#census.count(key, id, change);
  }

  /** Gives the newest version of a key another deadline. */
  renew(id: number, lease: bigint): void {
    this.#records.setLease(id, lease);
    this.#heapOf(id).set(id, deadlineOf(lease));
  }

  /** The row position of the version that was current at `revision`; 0 if the key didn't exist. */
  positionAt(id: number, revision: number): number {
    return Math.max(0, this.#records.signedPositionAt(id, revision));
  }

  /**
   * Like {@linkcode KeyIndex.positionAt}, but also for a read in the middle of a transaction. Such
   * a read has a `position`, and also sees the changes of the next revision up to that row.
   */
  positionIn(id: number, { revision, position }: ReadPoint): number {
    if (position !== undefined) {
      const next = this.#records.signedPositionAt(id, revision + 1);
      if (Math.abs(next) <= position) return Math.max(0, next);
    }
    return this.positionAt(id, revision);
  }

  /** The row positions of the earliest versions of the keys in a range, in ascending order. */
  positionsFrom(range: KeyRange, first: FirstVersions): Float64Array {
    const lowest = new LowestPositions(first);
    this.#order.visit(range, (id) => {
      this.#records.offerPositions(id, lowest);
      return true;
    }, { changedFrom: first.revision });
    return lowest.sorted();
  }

  /**
   * Forgets up to `countMax` versions that no read or watch from `revision` on needs. `onDropped`
   * gets the row position of each version, and for a delete also the id of the key and the
   * revision. Returns false if no such version is left.
   */
  dropCompacted(
    revision: number,
    countMax: number,
    onDropped: (
      position: number,
      deleted?: { id: number; revision: number },
    ) => void,
  ): boolean {
    const records = this.#records;
    for (let count = 0; count < countMax; count++) {
      const signedPosition = records.dropReplaced(revision);
      // Reports only replaced puts. Every delete is also in the list of tombstones, and is reported
      // below, so it would otherwise be reported twice.
      if (signedPosition > 0) onDropped(signedPosition);
      if (signedPosition !== 0) continue;
      const tombstone = records.dropTombstone(revision);
      if (tombstone === null) return false;
      const { position, id } = tombstone;
      onDropped(position, tombstone);
      if (records.position(id) !== position) continue; // The key has a later version.
      this.#order.delete(id);
      this.#hashIndex.delete(records.keys.view(id, sought));
      records.remove(id);
    }
    return true;
  }

  /** Returns the id of a key, or 0. */
  #find(key: KeyView, hash = hashOf(key)): number {
    const id = this.#hashIndex.find(key, hash);
    if (id !== 0 || this.#hashIndex.overflow === 0) return id;
    const next = this.#order.firstFrom(key);
    return next !== 0 && this.#records.keys.compare(next, key) === 0 ? next : 0;
  }

  /** Throws if the parts of the index disagree. For tests: it checks every version. */
  assertInvariants(): void {
    this.#order.assertInvariants();
    this.#hashIndex.assertInvariants();
    this.#deadlines.assertInvariants();
    this.#timers.assertInvariants();
    const ids: number[] = [];
    for (const start of ["", BOOKKEEPING]) {
      this.#order.visit({ start, end: null }, (id) => ids.push(id) > 0);
    }
    this.#records.assertInvariants(ids);
    let live = 0;
    let liveKeyBytes = 0;
    let withDeadline = 0;
    for (const id of ids) {
      const { key, version, lease } = this.#records.get(id);
      assert(
        this.#find(sought.ofString(key)) === id,
        `Cannot be found: ${key}`,
      );
      assert(
        this.#heapOf(id).deadlineMsOf(id) === deadlineOf(lease),
        `The heap has another deadline for ${key}`,
      );
      if (version > 0) live++;
      if (version > 0) liveKeyBytes += key.length;
      if (deadlineOf(lease) < Infinity) withDeadline++;
    }
    const assertCount = (what: string, counted: number, found: number) =>
      assert(counted === found, `${counted} ${what} counted, ${found} found`);
    assertCount("existing keys", this.#live, live);
    assertCount("bytes of existing keys", this.#liveKeyBytes, liveKeyBytes);
    assertCount("deadlines", this.#deadlineCount, withDeadline);
    assertCount("keys in order", this.#order.size, ids.length);
    assertCount("keys in the hash index", this.#hashIndex.size, ids.length);
    assertCount("records", this.#records.size, ids.length);
  }
}

/**
 * Multi-version concurrency control: every change of a key appends a row, so that past revisions
 * stay readable until they are compacted. This module keeps the rows on disk and the key index in
 * memory consistent.
 *
 * Its reads include the changes of the command that is being applied, as that command needs them.
 * All other readers use `store/reads/visible_keys.ts`, which hides an unfinished command.
 *
 * @see docs/decisions.md#versions-are-appended-to-disk-and-the-key-index-is-in-memory
 * @module
 */
import { assert, DkvError } from "../base/errors.ts";
import type { Mutable } from "../base/protobuf.ts";
import type { Steps } from "../base/scheduler.ts";
import { WORK } from "../base/work.ts";
import { isDeadline, leaseOfDeadline } from "../proto/formats/deadline.ts";
import type { DeadlineHeap } from "../base/deadline_heap.ts";
import type { KeyIndex, KeyRecord } from "./key_index/key_index.ts";
import type { KeyFilter } from "./ownership.ts";
import type { Pace } from "./pace.ts";
import {
  endOf,
  type EntryMeta,
  entryWith,
  isOneKey,
  type Key,
  keyAfter,
  type KeyRange,
  type ReadPoint,
  type StoredEntry,
} from "./range.ts";
import { ReplacedTtls } from "./replaced_ttls.ts";
import type { Renewals } from "./renewals.ts";
import { entryBytes } from "./result.ts";
import {
  EXPIRED,
  type Rows,
  type StoreState,
  type VersionRow,
  type VersionView,
} from "./rows.ts";

/**
 * A change of a key, with the entry after it. For a delete only `key` and `modRevision` are set.
 */
export interface WatchEvent extends StoredEntry {
  readonly type: "put" | "delete";
  /** Set if the key was deleted because its TTL or its lease ran out. */
  readonly isExpired?: true;
  /**
   * The row position of the entry before the change; 0 if there was none or it has been compacted.
   */
  readonly previousPosition: number;
  /** The entry before the change, if requested. Null in the events that `Store.apply` returns. */
  readonly previous: StoredEntry | null;
}

/** A pinned page ends after it has left out this many keys, so that reading it stays short. */
const SKIPPED_KEYS_MAX = 4000;

export interface ListOptions {
  /** The revision at which to read; 0 for the current revision. */
  readonly revision: number;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  /** List the keys in descending order. */
  readonly reverse: boolean;
  /** The maximum size of a page. The first entry is returned even if it is larger. */
  readonly bytesMax: number;
  /**
   * True for a later page of a list. It may read a revision that has been compacted since the first
   * page, as long as the rows haven't been removed.
   */
  readonly isPinned?: boolean;
  /**
   * Only the keys that pass are listed. The page may then end early, with `more` set although no
   * further key passes.
   */
  readonly filter?: KeyFilter | null;
}

/** One page of a range. The next page begins after its last key and must use its revision. */
export interface ListPage {
  readonly entries: readonly StoredEntry[];
  /** True if keys were left out because of `limit` or `bytesMax`. */
  readonly more: boolean;
  /** The revision at which the page was read. */
  readonly revision: number;
  /** Set if the page has skipped too many keys. It may then be empty, and `more` is a guess. */
  readonly isCutShort?: true;
}

export interface ScanOptions {
  readonly at: ReadPoint;
  /**
   * The scan ends after it has visited this many keys of the index, which may include keys that
   * don't exist at `at`.
   */
  readonly keysMax: number;
  readonly reverse?: boolean;
  readonly countOnly?: boolean;
  /** A key that doesn't pass counts as visited, but not as found. */
  readonly filter?: KeyFilter | null;
}

/**
 * What one call of {@linkcode Mvcc.scan} has found: the first keys of a range, without their
 * values.
 */
export interface ScanPart {
  readonly metas: readonly EntryMeta[];
  /**
   * How many keys the scan has found. `visited` also counts the keys that it has skipped, because
   * they were deleted or not yet created.
   */
  readonly count: number;
  readonly visited: number;
  /** The part of the range that is still to be scanned; null if the scan is complete. */
  readonly rest: KeyRange | null;
}

export interface KeyChange {
  readonly type: "put" | "delete";
  readonly key: Key;
  /**
   * The result of {@linkcode Mvcc.record} for the key. The caller needs it as well, and a second
   * lookup would cost as much as the rest of the change.
   */
  readonly record: KeyRecord | undefined;
  /** Empty for a delete. */
  readonly value: Uint8Array;
  readonly lease: bigint;
  /**
   * The revision of the change: the next revision, or the current revision if the change is a
   * further part of it, as in a transaction.
   */
  readonly revision: number;
  /** True if the key is deleted because its TTL or its lease ran out. */
  readonly isExpired?: boolean;
}

/** What {@linkcode Mvcc} needs from the store. */
export interface MvccNeeds {
  readonly rows: Pick<
    Rows,
    "appendVersion" | "readVersion" | "readValues" | "scanVersions"
  >;
  readonly state:
    & Mutable<Pick<StoreState, "revision" | "position">>
    & Pick<StoreState, "compactRevision" | "physicalRevision" | "restore">;
  /** Must contain every version that `rows` has. */
  readonly index: KeyIndex;
  readonly renewals: Pick<Renewals, "deadlineMsOf">;
}

export class Mvcc {
  /** `VisibleKeys` reads this list, and clears it before each command. */
  readonly replacedTtls: ReplacedTtls = new ReplacedTtls();
  readonly #rows: MvccNeeds["rows"];
  readonly #state: MvccNeeds["state"];
  readonly #index: KeyIndex;
  readonly #renewals: MvccNeeds["renewals"];

  constructor({ rows, state, index, renewals }: MvccNeeds) {
    this.#renewals = renewals;
    this.#rows = rows;
    this.#state = state;
    this.#index = index;
  }

  /** The revision of the last change. */
  get revision(): number {
    return this.#state.revision;
  }

  get compactRevision(): number {
    return this.#state.compactRevision;
  }

  /** The position of the row that the next change will append. */
  get nextPosition(): number {
    return this.#state.position + 1;
  }

  /** The number of keys that exist now. */
  get size(): number {
    return this.#index.live;
  }

  /** Returns the record of a key that has any version. `version` is 0 if the key was deleted. */
  record(key: Key): KeyRecord | undefined {
    return this.#index.get(key);
  }

  /** Returns the record of a key that exists now. */
  find(key: Key): KeyRecord | undefined {
    const record = this.record(key);
    return record?.version === 0 ? undefined : record;
  }

  /** Like {@linkcode find}, at a revision that isn't compacted. */
  findAt(key: Key, revision: number): KeyRecord | undefined {
    const newest = this.#index.get(key);
    return newest && this.#recordAt(newest.id, revision);
  }

  #recordAt(id: number, revision: number): KeyRecord | undefined {
    const position = this.#index.positionAt(id, revision);
    return position === 0 ? undefined : this.#metaOf(id, position);
  }

  /** The size of a key's current value; 0 if the key doesn't exist. */
  valueBytesOf(key: Key): number {
    return this.find(key)?.valueBytes ?? 0;
  }

  /** Reads the entry of a row, which must be a put. */
  read(position: number): StoredEntry {
    const row = this.#rows.readVersion(position);
    assert(row.type === "put", `Row ${position} is not a put`);
    const entry = toEntry(row);
    const lease = this.#renewedLease(position, row.lease);
    return lease === row.lease ? entry : { ...entry, lease };
  }

  /**
   * A row has the deadline with which its key was written. This returns the deadline after the last
   * renewal of that version. Otherwise, an export of a past revision would show a renewed key as
   * long expired, and an import would skip the key.
   */
  #renewedLease(position: number, written: bigint): bigint {
    if (!isDeadline(written)) return written;
    const renewedMs = this.#renewals.deadlineMsOf(position);
    return renewedMs === undefined ? written : leaseOfDeadline(renewedMs);
  }

  /** The keys with a TTL. */
  get deadlines(): Pick<DeadlineHeap, "firstDeadlineMs" | "due"> {
    return this.#index.deadlines;
  }

  /** At most `countMax` of the keys whose deadline is the Unix time `wallMs` or earlier. */
  keysDue(wallMs: number, countMax: number): Key[] {
    const ids = this.#index.deadlines.due(wallMs, countMax);
    return ids.map((id) => this.#index.records.get(id).key);
  }

  /** The key that expires next. There must be one. */
  get nextToExpire(): KeyRecord {
    return this.#index.records.get(this.#index.deadlines.firstId);
  }

  /** The Unix time at which the next timer of a schedule is due; Infinity if never. */
  get nextTimerMs(): number {
    return this.#index.timers.firstDeadlineMs;
  }

  /** The timer of a schedule that is due next. There must be one. */
  get nextTimer(): KeyRecord {
    return this.#index.records.get(this.#index.timers.firstId);
  }

  /** Changes the deadline of a key in memory. `store/renewals.ts` stores it. */
  renew({ id }: KeyRecord, lease: bigint): void {
    this.#index.renew(id, lease);
  }

  /**
   * Visits the keys of a range that exist now, in order, until `visit` returns false. `visit` may
   * delete the key that it is given, but must not change other keys.
   */
  visit(range: KeyRange, visit: (record: KeyRecord) => boolean): void {
    const index = this.#index;
    index.order.visit(
      range,
      (id) => visit(index.records.get(id)),
      { liveAt: Infinity },
    );
  }

  /** Like {@linkcode visit}, for the keys at a revision that isn't compacted. */
  visitAt(
    range: KeyRange,
    revision: number,
    visit: (record: KeyRecord) => boolean,
  ): void {
    this.#index.order.visit(range, (id) => {
      const record = this.#recordAt(id, revision);
      return record === undefined || visit(record);
    }, { liveAt: revision });
  }

  /**
   * Like {@linkcode visit}, but pauses whenever `pace` says that the step is used up, so that a
   * large range doesn't stall the node.
   */
  visitInSteps(
    range: KeyRange,
    pace: Pace,
    visit: (record: KeyRecord) => boolean,
  ): Steps<void> {
    const { records } = this.#index;
    return this.#visitIds(
      range,
      () => pace.take(),
      (id) => visit(records.get(id)),
    );
  }

  /** Like {@linkcode visitInSteps}, but much faster, because it doesn't decode the keys. */
  visitUnnamed(
    range: KeyRange,
    pace: Pace,
    visit: (record: Omit<KeyRecord, "key">) => boolean,
  ): Steps<void> {
    const { records } = this.#index;
    return this.#visitIds(
      range,
      () => pace.take(WORK.visit),
      (id) => visit(records.get(id, "")),
    );
  }

  *#visitIds(
    range: KeyRange,
    mayGoOn: () => boolean,
    visit: (id: number) => boolean,
  ): Steps<void> {
    const { order, records } = this.#index;
    const end = endOf(range);
    for (let rest = range;;) {
      let next: Key | undefined;
      let isWanted = true;
      order.visit(rest, (id) => {
        if (mayGoOn()) return isWanted = visit(id);
        next = records.keys.key(id);
        return false;
      }, { liveAt: Infinity });
      if (next !== undefined) yield;
      else if (!isWanted || endOf(rest) === end) return;
      // Continues at the key before which the step ended. Without such a key, `endOf` has cut
      // `rest` short at the end of one kind of reserved keys, and the visit continues with the next
      // kind.
      rest = { start: next ?? endOf(rest)!, end };
    }
  }

  /**
   * Appends a new version of a key, a put or a delete, to the rows and to the index. A key may
   * change only once per revision.
   */
  change(change: KeyChange): WatchEvent {
    const { type, key, value, revision } = change;
    assert(
      revision === this.#state.revision ||
        revision === this.#state.revision + 1,
      () =>
        `Change at revision ${revision}, but the store is at revision ${this.#state.revision}`,
    );
    const { record } = change;
    const old = record?.version === 0 ? undefined : record;
    const put = type === "put";
    assert(put || old !== undefined, `Delete of a key that does not exist`);
    const createRevision = put ? old?.createRevision ?? revision : 0;
    const version = put ? (old?.version ?? 0) + 1 : 0;
    const lease = put ? change.lease : 0n;
    const previousPosition = old?.position ?? 0;
    const position = this.#state.position + 1;
    const row = {
      position,
      revision,
      key,
      type,
      createRevision: change.isExpired ? EXPIRED : createRevision,
      version,
      lease,
      value,
    };
    if (old !== undefined) this.replacedTtls.add(old);
    this.#rows.appendVersion(row);
    this.#index.append(row, record);
    this.#state.position = position;
    this.#state.revision = revision;
    const event = {
      type,
      key,
      value,
      createRevision,
      modRevision: revision,
      version,
      lease,
      previousPosition,
      previous: null,
    };
    return change.isExpired ? { ...event, isExpired: true } : event;
  }

  /**
   * Forgets all versions, and continues from a higher revision. A restore calls it after it has
   * removed all rows.
   */
  clear(revision: number): void {
    this.#index.clear();
    this.#state.revision = revision;
  }

  /**
   * Adds a version of a backup to the index; the caller appends its row. No row may have a later
   * position or revision. See {@linkcode KeyIndex.load}.
   */
  load(row: VersionView, beforeReplace: (record: KeyRecord) => void): void {
    this.#index.load(row, beforeReplace);
    this.#state.position = row.position;
  }

  /** Resolves 0 to the current revision. Throws if the revision can't be read. */
  #readable(revision: number): number {
    if (revision === 0) return this.revision;
    if (!Number.isSafeInteger(revision) || revision < 0) {
      throw new DkvError(
        "REVISION_INVALID",
        `Revision is not a positive integer: ${revision}`,
      );
    }
    if (revision > this.revision) throw futureError(revision, this.revision);
    if (revision < this.compactRevision) {
      throw compactedError(revision, this.compactRevision);
    }
    return revision;
  }

  /**
   * Checks that a revision can be read, and returns it as a point to read at; 0 means the
   * current revision. As in transactions of etcd, a negative revision counts as compacted.
   */
  pointOf(revision: number): ReadPoint {
    if (revision < 0) throw compactedError(revision, this.compactRevision);
    return { revision: this.#readable(revision) };
  }

  /** Reads one key at a revision, 0 for the current one. */
  get(key: Key, revision: number): StoredEntry | null {
    const at = this.#readable(revision);
    const record = this.#index.get(key);
    if (record === undefined) return null;
    const position = this.#index.positionAt(record.id, at);
    if (position === 0) return null;
    if (position !== record.position) return this.read(position);
    // For the newest version, the index has everything but the value, so only the value is read.
    return entryWith(record, this.#rows.readValues([position])[0]!);
  }

  /** Counts the keys in a range at a revision, 0 for the current one. */
  count(range: KeyRange, revision: number): number {
    return this.countAt(range, { revision: this.#readable(revision) });
  }

  /** Like {@linkcode count}. As `scan` does, it may read a compacted revision. */
  countAt(range: KeyRange, point: Pick<ReadPoint, "revision">): number {
    this.#checkKept(point);
    const at = point.revision;
    let count = this.#index.order.count(range);
    if (at === this.#state.revision) return count;
    this.#index.order.visit(range, (id) => {
      const existed = this.#index.positionAt(id, at) !== 0;
      count += Number(existed) - Number(this.#index.isLive(id));
      return true;
    }, { changedFrom: at + 1 });
    return count;
  }

  /** Reads one page of a range. */
  list(range: KeyRange, options: ListOptions): ListPage {
    const { limit, keysOnly, reverse, bytesMax, filter } = options;
    const revision = options.isPinned
      ? options.revision
      : this.#readable(options.revision);
    if (options.isPinned) this.#checkKept({ revision });
    const entries: StoredEntry[] = [];
    /**
     * The entries that still lack their values. One call reads all these values at the end, which
     * is faster than reading each row.
     */
    const unread: { at: number; position: number }[] = [];
    let bytes = 0;
    let more = false;
    let skipped = 0;
    const skippedMax = options.isPinned || filter ? SKIPPED_KEYS_MAX : Infinity;
    const visit = (id: number): boolean => {
      const position = this.#index.positionAt(id, revision);
      if (
        position === 0 || filter && !filter(this.#index.records.keys.key(id))
      ) {
        more = ++skipped > skippedMax;
        return !more;
      }
      more = limit > 0 && entries.length >= limit || bytes >= bytesMax;
      if (more) return false;
      // The size of the page must be known now, but the index has no sizes for older versions. So
      // their rows are read at once, one by one.
      const isOlder = position !== this.#index.positionAt(id, Infinity);
      const meta = isOlder && !keysOnly ? null : this.#metaOf(id, position);
      const entry = meta === null ? this.read(position) : entryWith(meta);
      const isUnread = meta !== null && !keysOnly;
      bytes += entryBytes(entry) + (isUnread ? meta.valueBytes : 0);
      more = bytes > bytesMax && entries.length > 0;
      if (more) return false;
      if (isUnread) unread.push({ at: entries.length, position });
      entries.push(entry);
      return true;
    };
    this.#index.order.visit(range, visit, { liveAt: revision, reverse });
    const values = this.#rows.readValues(unread.map((entry) => entry.position));
    unread.forEach(({ at }, i) =>
      entries[at] = entryWith(entries[at]!, values[i]!)
    );
    return skipped > skippedMax
      ? { entries, more, revision, isCutShort: true }
      : { entries, more, revision };
  }

  /**
   * Counts the keys of a range without visiting each. Returns null if `at` is in the past, because
   * the index has counts only for the current state.
   */
  countIfCurrent(range: KeyRange, at: ReadPoint): number | null {
    if (!this.#isCurrent(at)) return null;
    return isOneKey(range)
      ? this.find(range.start) === undefined ? 0 : 1
      : this.#index.order.count(range);
  }

  /**
   * Finds the first keys of a range, without reading values. Like `metaAt` and `values`, it can
   * read a revision that has been compacted since the read began, as long as the rows haven't been
   * removed.
   */
  scan(range: KeyRange, options: ScanOptions): ScanPart {
    const { at, keysMax, reverse = false, countOnly = false, filter } = options;
    this.#checkKept(at);
    const metas: EntryMeta[] = [];
    let count = 0;
    let visited = 0;
    let rest: KeyRange | null = null;
    const visit = (id: number): boolean => {
      if (visited === keysMax) {
        const key = this.#index.records.keys.key(id);
        rest = reverse
          ? { start: range.start, end: keyAfter(key) }
          : { start: key, end: range.end };
        return false;
      }
      visited++;
      const position = this.#index.positionIn(id, at);
      if (position === 0) return true;
      if (filter && !filter(this.#index.records.keys.key(id))) return true;
      count++;
      if (!countOnly) metas.push(this.#metaOf(id, position));
      return true;
    };
    const liveAt = this.#isCurrent(at) ? Infinity : at.revision;
    if (isOneKey(range)) {
      const record = this.#index.get(range.start);
      if (record !== undefined) visit(record.id);
    } else this.#index.order.visit(range, visit, { liveAt, reverse });
    return { metas, count, visited, rest };
  }

  /** Visits all keys that are attached to a lease, in steps and in no particular order. */
  visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    return this.#index.records.visitLeased(visit);
  }

  /** Returns everything but the value of a key, which must exist at `at`. */
  metaAt(key: Key, at: ReadPoint): EntryMeta {
    this.#checkKept(at);
    const { id } = this.#index.get(key)!;
    return this.#metaOf(id, this.#index.positionIn(id, at));
  }

  /** Reads the values of entries that a scan at `at` has found. */
  values(metas: readonly EntryMeta[], at: ReadPoint): Uint8Array[] {
    this.#checkKept(at);
    return this.#rows.readValues(metas.map(({ position }) => position));
  }

  #isCurrent({ revision, position }: ReadPoint): boolean {
    return revision === this.#state.revision ||
      position === this.#state.position;
  }

  /**
   * Throws if the rows of a revision have been removed while a long read was using them. The
   * request was valid when it began, so the error is UNREACHABLE, after which clients retry, and
   * not REVISION_COMPACTED.
   */
  #checkKept({ revision }: ReadPoint): void {
    const { physicalRevision, restore } = this.#state;
    // A restore has replaced the rows of all earlier revisions.
    if (revision >= Math.max(physicalRevision, restore?.revision ?? 0)) return;
    throw new DkvError(
      "UNREACHABLE",
      `Revision ${revision} was compacted and removed while the node read it. Read again`,
    );
  }

  #metaOf(id: number, position: number): KeyRecord {
    const newest = this.#index.records.get(id);
    if (newest.position === position) return newest;
    const [row] = this.#rows.scanVersions(position, 1);
    assert(row?.position === position, () => `Row ${position} is missing`);
    const { createRevision, revision: modRevision, version, valueBytes } = row;
    const lease = this.#renewedLease(position, row.lease);
    const older = { createRevision, modRevision, version, valueBytes };
    return { ...newest, ...older, lease, position };
  }
}

/** The error for a read at a revision below the compact revision. */
export function compactedError(
  revision: number,
  compactRevision: number,
): DkvError {
  return new DkvError(
    "REVISION_COMPACTED",
    `Cannot read at revision ${revision}: compacted up to revision ${compactRevision}`,
  );
}

/** The error for a read at a revision that the store hasn't reached. */
export function futureError(revision: number, newest: number): DkvError {
  return new DkvError(
    "REVISION_FUTURE",
    `Cannot read at revision ${revision}: the store is at revision ${newest}`,
  );
}

function toEntry(row: VersionRow): StoredEntry {
  const { key, value, createRevision, revision: modRevision, version, lease } =
    row;
  return { key, value, createRevision, modRevision, version, lease };
}

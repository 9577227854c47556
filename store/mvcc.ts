/**
 * Multi-version concurrency control: every change of a key appends a row, so that past revisions
 * stay readable until they are compacted. This module keeps the rows on disk and the key index in
 * memory consistent.
 *
 * Between two steps of a long command, reads see the state before that command: see
 * {@linkcode Mvcc.isPaused}.
 *
 * @module
 */
import type { StoreBase } from "./parts.ts";
import { assert, DkvError } from "../base/errors.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import type { Steps } from "../base/scheduler.ts";
import {
  deadlineOf,
  isDeadline,
  leaseOfDeadline,
} from "../proto/formats/deadline.ts";
import type { DeadlineHeap } from "./index/deadline_heap.ts";
import type { Key, KeyRange, StoredEntry } from "./command.ts";
import { KeyIndex, type KeyRecord } from "./index/key_index.ts";
import type { KeyLoader } from "./index/key_loader.ts";
import { PositionQueue } from "./index/position_queue.ts";
import type { Pace } from "./pace.ts";
import {
  endOf,
  type EntryMeta,
  entryWith,
  isOneKey,
  isWithin,
  keyAfter,
  rangeOf,
  type ReadPoint,
} from "./range.ts";
import {
  type DeletedSpan,
  mayHaveDelete,
  spanOf,
  summarize,
} from "./removed_deletes.ts";
import type { Renewals } from "./renewals.ts";
import { entryBytes } from "./result.ts";
import {
  EXPIRED,
  type Rows,
  type VersionMeta,
  type VersionRow,
  type VersionView,
} from "./rows.ts";

/** How many rows of history to read at a time. Most pages are short. */
const HISTORY_SCAN_ROWS = 256;
/** Scanning a row takes about as long as visiting this many keys of the index. */
const KEYS_PER_ROW = 64;
/** Removing a row takes about as long as dropping this many versions from the index. */
const DROPS_PER_ROW = 8;
/** The memory of a position that waits for the removal of its row. */
const DROPPED_BYTES = 8;
/** A range with more recently changed keys counts as changed before the compaction, too. */
const QUIET_KEYS_SEARCHED_MAX = 10_000;
/** How many later versions are searched for a renewal of an old version's deadline. */
const HEIRS_MAX = 16;

/**
 * A change of a key, with the entry after it. For a delete only `key` and `modRevision` are set.
 */
export interface WatchEvent extends StoredEntry {
  readonly type: "put" | "delete";
  /** Only in a delete because the TTL or the lease of the key ran out. */
  readonly isExpired?: true;
  /** The row of the entry before the change; 0 if there was none or it has been compacted. */
  readonly previousPosition: number;
  /** The entry before the change, if requested. Null in the events that `Store.apply` returns. */
  readonly previous: StoredEntry | null;
}

export interface ListOptions {
  /** 0 for the current revision. */
  readonly revision: number;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  /** In descending key order. */
  readonly reverse: boolean;
  /** The maximum size of a page. The first entry is returned even if it is larger. */
  readonly bytesMax: number;
  /** True for a later page of a list. It may read a compacted state, as `scan` does. */
  readonly isPinned?: boolean;
}

/** One page of a range. The next page begins after its last key and must use its revision. */
export interface ListPage {
  readonly entries: readonly StoredEntry[];
  /** True if keys were left out because of `limit` or `bytesMax`. */
  readonly more: boolean;
  /** The revision at which the page was read. */
  readonly revision: number;
}

export interface ScanOptions {
  readonly at: ReadPoint;
  /** The scan ends after this many keys, existing or not. */
  readonly keysMax: number;
  readonly reverse?: boolean;
  readonly countOnly?: boolean;
}

/** The first keys of a range. */
export interface ScanPart {
  readonly metas: readonly EntryMeta[];
  /** The number of existing keys, and the number with deleted and future ones. */
  readonly count: number;
  readonly visited: number;
  /** Null at the end of the range. */
  readonly rest: KeyRange | null;
}

export interface HistoryOptions {
  /** The first revision to read, from 1. */
  readonly fromRevision: number;
  /** `nextPosition` of the previous page, which avoids a search; 0 if unknown. */
  readonly fromPosition: number;
  /** Leave out this many matching changes of `fromRevision`. Default: 0. */
  readonly skip?: number;
  /** End the page before the changes of later revisions. Default: false. */
  readonly isOneRevision?: boolean;
  readonly range: KeyRange;
  readonly withPrevious: boolean;
  readonly noPuts: boolean;
  readonly noDeletes: boolean;
  /** The page ends when it reaches one of these limits. */
  readonly eventsMax: number;
  readonly bytesMax: number;
  /** The maximum number of rows of the range to read, including rows that are filtered out. */
  readonly rowsMax: number;
}

/** A page of history: whole revisions, or a part of a revision that is too large for a page. */
export interface HistoryPage {
  readonly events: readonly WatchEvent[];
  /**
   * This page and the previous ones contain all matching changes up to this revision. It is
   * `fromRevision - 1` if more changes of `fromRevision` are on the next page.
   */
  readonly throughRevision: number;
  readonly nextPosition: number;
  /** The number of rows that were read, matching or not. */
  readonly rows: number;
  /** What is left of `skip` for the next page. */
  readonly skip: number;
}

export interface Change {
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
  /** The current revision, to which the change is added, or the next one. */
  readonly revision: number;
  /** See {@linkcode WatchEvent.isExpired}. */
  readonly isExpired?: boolean;
}

/** The methods that change nothing. */
export type MvccReader = Omit<
  Mvcc,
  | "change"
  | "renew"
  | "load"
  | "clear"
  | "compact"
  | "removeCompacted"
  | "markComplete"
  | "isPaused"
>;

export class Mvcc {
  /**
   * While it is true, nothing changes, and reads don't see the changes since
   * {@linkcode markComplete}.
   */
  isPaused = false;
  readonly #complete = { revision: 0, position: 0, size: 0 };
  readonly #rows: Rows;
  readonly #state: StoreBase["state"];
  readonly #renewals: Renewals;
  #keys: KeyIndex;
  /** The rows that the index has dropped, and the disk still has. */
  #dropped = new PositionQueue();

  /** `loader` must have completed its steps. */
  constructor(
    { rows, state }: StoreBase,
    { loader, renewals }: { loader: KeyLoader; renewals: Renewals },
  ) {
    this.#rows = rows;
    this.#state = state;
    this.#renewals = renewals;
    assert(
      loader.position <= this.#state.position,
      `Row ${loader.position} is after the last position ${this.#state.position}`,
    );
    this.#keys = loader.keys;
  }

  /** The revision of the last change. */
  get revision(): number {
    return this.isPaused ? this.#complete.revision : this.#state.revision;
  }

  /** Call when all changes so far may be seen. */
  markComplete(): void {
    this.#complete.revision = this.#state.revision;
    this.#complete.position = this.#state.position;
    this.#complete.size = this.#keys.live;
  }

  get compactRevision(): number {
    return this.#state.compactRevision;
  }

  /** The position of the row that the next change will append. */
  get nextPosition(): number {
    return (this.isPaused ? this.#complete.position : this.#state.position) + 1;
  }

  /** The number of keys that exist now. */
  get size(): number {
    return this.isPaused ? this.#complete.size : this.#keys.live;
  }

  /** See {@linkcode KeyIndex.bytes}. */
  get indexBytes(): number {
    return this.#keys.bytes + DROPPED_BYTES * this.#dropped.size;
  }

  /** Returns the record of a key that has any version. `version` is 0 if the key was deleted. */
  record(key: Key): KeyRecord | undefined {
    const record = this.#keys.get(key);
    return this.isPaused && record ? this.#completeOf(record) : record;
  }

  /** The record of a key before the changes that a pause hides; undefined if it didn't exist. */
  #completeOf(newest: KeyRecord): KeyRecord | undefined {
    if (newest.modRevision <= this.revision) return newest;
    const position = this.#keys.positionAt(newest.id, this.revision);
    return position === 0 ? undefined : this.#metaOf(newest.id, position);
  }

  /** Returns the record of a key that exists now. */
  find(key: Key): KeyRecord | undefined {
    const record = this.record(key);
    return record?.version === 0 ? undefined : record;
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
    if (!isDeadline(row.lease)) return entry;
    // Only the index knows whether the deadline has been renewed.
    const newest = this.record(row.key);
    return newest?.position === position
      ? { ...entry, lease: newest.lease }
      : entry;
  }

  /**
   * The Unix time until which an entry with a TTL would have lived, had it stayed. That includes
   * its renewals, and the renewals of later versions that took over its deadline, as a rename does.
   */
  lastDeadlineMs({ key, modRevision }: StoredEntry): number {
    const position = this.#keys.positionAt(
      this.#keys.get(key)!.id,
      modRevision,
    );
    let [row] = this.#rows.scanVersions(position, 1);
    let lastMs = 0;
    for (let heirs = 0; row !== undefined && heirs <= HEIRS_MAX; heirs++) {
      const ownMs = this.#renewals.deadlineMsOf(row.position) ??
        deadlineOf(row.lease);
      lastMs = Math.max(lastMs, ownMs);
      const after = { revision: row.revision + 1, position: 0, count: 1 };
      const [next] = this.#keys.positionsFrom(rangeOf(row.key), after);
      const [own, other] = next ? this.#rows.scanVersions(next, 2) : [];
      // A rename writes the new key right after the delete.
      row = own?.type === "delete" && other?.revision === own.revision
        ? other
        : own;
      if (deadlineOf(row?.lease ?? 0n) !== ownMs) break;
    }
    return lastMs;
  }

  /** The keys with a TTL. */
  get deadlines(): Pick<DeadlineHeap, "firstDeadlineMs" | "due"> {
    return this.#keys.deadlines;
  }

  /** At most `countMax` of the keys whose deadline is up to a Unix time. */
  keysDue(wallMs: number, countMax: number): Key[] {
    const ids = this.#keys.deadlines.due(wallMs, countMax);
    return ids.map((id) => this.#keys.records.get(id).key);
  }

  /** The key that expires next. There must be one. */
  get nextToExpire(): KeyRecord {
    return this.#keys.records.get(this.#keys.deadlines.firstId);
  }

  /** Changes the deadline of a key in memory. `store/renewals.ts` stores it. */
  renew({ id }: KeyRecord, lease: bigint): void {
    this.#keys.renew(id, lease);
  }

  /**
   * Visits the keys of a range that exist now, in order, until `visit` returns false. It may delete
   * the key, but must not change others.
   */
  visit(range: KeyRange, visit: (record: KeyRecord) => boolean): void {
    const { isPaused } = this;
    this.#keys.order.visit(range, (id) => {
      if (!isPaused && !this.#keys.isLive(id)) return true;
      const newest = this.#keys.records.get(id);
      const record = isPaused ? this.#completeOf(newest) : newest;
      return !record?.version || visit(record);
    }, { onlyLive: !isPaused });
  }

  /** Like {@linkcode visit}, for any number of keys. */
  *visitInSteps(
    range: KeyRange,
    pace: Pace,
    visit: (record: KeyRecord) => boolean,
  ): Steps<void> {
    const end = endOf(range);
    for (let rest = range;;) {
      let next: Key | undefined;
      let isWanted = true;
      this.visit(rest, (record) => {
        if (pace.take()) return isWanted = visit(record);
        next = record.key;
        return false;
      });
      if (next !== undefined) yield;
      else if (!isWanted || endOf(rest) === end) return;
      // The rest of a range with several kinds of bookkeeping has only one kind.
      rest = { start: next ?? endOf(rest)!, end };
    }
  }

  /** Changes a key. A key may change only once per revision. */
  change(change: Change): WatchEvent {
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
    this.#rows.appendVersion(row);
    this.#keys.append(row, record);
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
   * Forgets all versions, whose rows must have been removed, and continues from a higher revision.
   */
  clear(revision: number): void {
    this.#keys = new KeyIndex();
    this.#dropped = new PositionQueue();
    const state = this.#state;
    state.revision = revision;
    state.compactRevision = state.physicalRevision = state.physicalPosition = 0;
  }

  /**
   * Adds a version of a backup to the index; the caller appends its row. No row may have a later
   * position or revision. See {@linkcode KeyIndex.load}.
   */
  load(row: VersionView, beforeReplace: (record: KeyRecord) => void): void {
    this.#keys.load(row, beforeReplace);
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
    if (revision > this.revision) {
      throw new DkvError(
        "REVISION_FUTURE",
        `Cannot read at revision ${revision}: the store is at revision ${this.revision}`,
      );
    }
    if (revision < this.compactRevision) {
      throw this.#compacted(revision);
    }
    return revision;
  }

  /**
   * The state of a readable revision, 0 for the current one. As in transactions of etcd, negative
   * revisions count as compacted.
   */
  pointOf(revision: number): ReadPoint {
    if (revision < 0) throw this.#compacted(revision);
    return { revision: this.#readable(revision) };
  }

  #compacted(revision: number): DkvError {
    return new DkvError(
      "REVISION_COMPACTED",
      `Cannot read at revision ${revision}: compacted up to revision ${this.compactRevision}`,
    );
  }

  /** Reads one key at a revision, 0 for the current one. */
  get(key: Key, revision: number): StoredEntry | null {
    const at = this.#readable(revision);
    const record = this.#keys.get(key);
    if (record === undefined) return null;
    const position = this.#keys.positionAt(record.id, at);
    if (position === 0) return null;
    if (position !== record.position) return this.read(position);
    // The index knows all but the value of the newest version.
    return entryWith(record, this.#rows.readValues([position])[0]!);
  }

  /** Counts the keys in a range at a revision, 0 for the current one. */
  count(range: KeyRange, revision: number): number {
    const at = this.#readable(revision);
    let count = this.#keys.order.count(range);
    if (at === this.#state.revision) return count;
    this.#keys.order.visit(range, (id) => {
      const existed = this.#keys.positionAt(id, at) !== 0;
      count += Number(existed) - Number(this.#keys.isLive(id));
      return true;
    }, { changedFrom: at + 1 });
    return count;
  }

  /** Reads one page of a range. */
  list(range: KeyRange, options: ListOptions): ListPage {
    const { limit, keysOnly, reverse, bytesMax } = options;
    const revision = options.isPinned
      ? options.revision
      : this.#readable(options.revision);
    if (options.isPinned) this.#checkKept({ revision });
    const entries: StoredEntry[] = [];
    /** The index knows all but the values of these entries, which are read together. */
    const unread: { at: number; position: number }[] = [];
    let bytes = 0;
    let more = false;
    const visit = (id: number): boolean => {
      const position = this.#keys.positionAt(id, revision);
      if (position === 0) return true;
      more = limit > 0 && entries.length >= limit || bytes >= bytesMax;
      if (more) return false;
      // The index has no sizes of older versions, so their rows are read one by one.
      const isOlder = position !== this.#keys.positionAt(id, Infinity);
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
    const onlyLive = revision === this.#state.revision;
    this.#keys.order.visit(range, visit, { onlyLive, reverse });
    const values = this.#rows.readValues(unread.map((one) => one.position));
    unread.forEach(({ at }, i) =>
      entries[at] = entryWith(entries[at]!, values[i]!)
    );
    return { entries, more, revision };
  }

  /** Counts the keys of a range without visiting each; null if the state is a past one. */
  countIfCurrent(range: KeyRange, at: ReadPoint): number | null {
    if (!this.#isCurrent(at)) return null;
    return isOneKey(range)
      ? this.find(range.start) === undefined ? 0 : 1
      : this.#keys.order.count(range);
  }

  /** Finds the first keys of a range. Like `metaAt` and `values`, it may read a compacted state. */
  scan(range: KeyRange, options: ScanOptions): ScanPart {
    const { at, keysMax, reverse = false, countOnly = false } = options;
    this.#checkKept(at);
    const metas: EntryMeta[] = [];
    let count = 0;
    let visited = 0;
    let rest: KeyRange | null = null;
    const visit = (id: number): boolean => {
      if (visited === keysMax) {
        const key = this.#keys.records.keys.key(id);
        rest = reverse
          ? { start: range.start, end: keyAfter(key) }
          : { start: key, end: range.end };
        return false;
      }
      visited++;
      const position = this.#keys.positionIn(id, at);
      if (position === 0) return true;
      count++;
      if (!countOnly) metas.push(this.#metaOf(id, position));
      return true;
    };
    const onlyLive = this.#isCurrent(at);
    if (isOneKey(range)) {
      const record = this.#keys.get(range.start);
      if (record !== undefined) visit(record.id);
    } else this.#keys.order.visit(range, visit, { onlyLive, reverse });
    return { metas, count, visited, rest };
  }

  /** See {@linkcode Records.revisionAt}. */
  revisionAt(key: Key, revision: number): number {
    const record = this.#keys.get(key);
    return record ? this.#keys.records.revisionAt(record.id, revision) : 0;
  }

  /**
   * Visits the first `keysMax` keys of a range that may have changed after a revision, and returns
   * the rest of the range. `visit` gets the {@linkcode revisionAt} of each key.
   */
  visitChanged(
    range: KeyRange,
    { after, keysMax }: { after: number; keysMax: number },
    visit: (revisionAt: (revision: number) => number, id: number) => void,
  ): KeyRange | null {
    const { order, records } = this.#keys;
    let rest: KeyRange | null = null;
    let visited = 0;
    order.visit(range, (id) => {
      if (visited++ === keysMax) {
        rest = { ...range, start: records.keys.key(id) };
      } else visit((revision) => records.revisionAt(id, revision), id);
      return rest === null;
    }, { changedFrom: after + 1 });
    return rest;
  }

  /**
   * Of the first `keysMax` candidates in a range, the last change up to `through`; at least
   * `after`.
   */
  lastChange(
    range: KeyRange,
    options: Record<"after" | "through" | "keysMax", number>,
  ): { revision: number; rest: KeyRange | null } {
    let revision = options.after;
    const rest = this.visitChanged(range, options, (revisionAt) => {
      revision = Math.max(revision, revisionAt(options.through));
    });
    return { revision, rest };
  }

  /** See {@linkcode Records.visitLeased}. */
  visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    return this.#keys.records.visitLeased(visit);
  }

  /**
   * Of the first `keysMax` candidates in a range, the keys that have different versions at two
   * revisions.
   */
  changedKeys(
    range: KeyRange,
    { revisions, keysMax }: { revisions: [number, number]; keysMax: number },
  ): { keys: Key[]; rest: KeyRange | null } {
    const index = this.#keys;
    const [a, b] = revisions;
    const after = this.#readable(Math.min(a, b));
    const keys: Key[] = [];
    const rest = this.visitChanged(range, { after, keysMax }, (_, id) => {
      if (index.positionAt(id, a) === index.positionAt(id, b)) return;
      keys.push(index.records.keys.key(id));
    });
    return { keys, rest };
  }

  /** Finds a key that exists in this state. */
  metaAt(key: Key, at: ReadPoint): EntryMeta {
    this.#checkKept(at);
    const { id } = this.#keys.get(key)!;
    return this.#metaOf(id, this.#keys.positionIn(id, at));
  }

  /** Reads the values of entries of this state. */
  values(metas: readonly EntryMeta[], at: ReadPoint): Uint8Array[] {
    this.#checkKept(at);
    return this.#rows.readValues(metas.map(({ position }) => position));
  }

  #isCurrent({ revision, position }: ReadPoint): boolean {
    return revision === this.#state.revision ||
      position === this.#state.position;
  }

  /**
   * The client's request was valid when it began, so the error is one after which clients retry.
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
    const newest = this.#keys.records.get(id);
    if (newest.position === position) return newest;
    const [row] = this.#rows.scanVersions(position, 1);
    assert(row?.position === position, () => `Row ${position} is missing`);
    const { createRevision, revision: modRevision, version, valueBytes } = row;
    // A version that a pause still shows as the newest keeps its renewed deadline.
    const isShown = this.isPaused &&
      position === this.#keys.positionAt(id, this.revision);
    const renewedMs = isShown
      ? this.#renewals.deadlineMsOf(position)
      : undefined;
    const lease = renewedMs ? leaseOfDeadline(renewedMs) : row.lease;
    const older = { createRevision, modRevision, version, valueBytes };
    return { ...newest, ...older, lease, position };
  }

  /**
   * True if the history still has every change of a range from a revision on. After automatic
   * compactions, that holds for a range that didn't change between the revision and the compact
   * revision. A put at the revision itself is kept then, too: etcd's client for Go resumes a watch
   * without events from there.
   */
  hasChangesFrom(range: KeyRange, fromRevision: number): boolean {
    if (fromRevision >= this.compactRevision) return true;
    if (fromRevision < this.#state.watchableRevision) return false;
    const { revision, rest } = this.lastChange(range, {
      after: fromRevision,
      through: this.compactRevision,
      keysMax: QUIET_KEYS_SEARCHED_MAX,
    });
    if (revision > fromRevision || rest !== null) return false;
    // A key that still had its old version at the compaction wasn't deleted, whatever its neighbors
    // were.
    const only = isOneKey(range) ? this.#keys.get(range.start) : undefined;
    if (only && this.#keys.positionAt(only.id, this.compactRevision) > 0) {
      return true;
    }
    return !mayHaveDelete(this.#state.removedDeletes, { range, fromRevision });
  }

  /** Reads changes from the history, for watchers that are behind. */
  history(options: HistoryOptions): HistoryPage {
    const { fromRevision, eventsMax, bytesMax, rowsMax } = options;
    const atEnd = {
      throughRevision: this.revision,
      nextPosition: this.nextPosition,
      skip: 0,
    };
    if (fromRevision > this.revision) return { events: [], rows: 0, ...atEnd };
    if (!this.hasChangesFrom(options.range, fromRevision)) {
      throw this.#compacted(fromRevision);
    }
    const events: WatchEvent[] = [];
    let { skip = 0 } = options;
    let bytes = 0;
    let rows = 0;
    let rowsInRange = 0;
    /** The revision that is being read, and where it starts. */
    let revision = 0;
    let start = { position: 0, events: 0 };
    for (const row of this.#historyRows(options)) {
      if (row.revision > atEnd.throughRevision) break;
      const isNext = row.revision > revision;
      if (isNext) {
        revision = row.revision;
        start = { position: row.position, events: events.length };
      }
      if (
        events.length >= eventsMax || bytes >= bytesMax ||
        rowsInRange >= rowsMax ||
        options.isOneRevision && revision > fromRevision
      ) {
        if (!isNext && revision === fromRevision) {
          const nextPosition = row.position;
          const throughRevision = revision - 1;
          return { events, rows, throughRevision, nextPosition, skip };
        }
        return {
          events: events.slice(0, start.events),
          rows,
          throughRevision: revision - 1,
          nextPosition: start.position,
          skip: 0,
        };
      }
      rows++;
      if (!isWithin(options.range, row.key)) continue;
      rowsInRange++;
      if (row.type === "put" ? options.noPuts : options.noDeletes) continue;
      if (skip > 0 && revision === fromRevision) {
        skip--;
        continue;
      }
      const event = this.#historyEvent(row, options.withPrevious);
      events.push(event);
      bytes += eventBytes(event);
    }
    return { events, rows, ...atEnd };
  }

  /**
   * The rows of a range from a revision or position on, and some others.
   *
   * The index finds the first page. For further ones, a scan is faster if most changes are in the
   * range, which isn't known in advance. So they scan until the rows of other keys have cost as
   * much as the index would, and then use the index. That takes about twice as long as the better
   * way at worst.
   */
  *#historyRows(
    { range, fromRevision: revision, fromPosition: position, eventsMax }:
      HistoryOptions,
  ): Generator<VersionMeta> {
    let spareRows = position &&
      this.#keys.order.countChanged(range, revision) / KEYS_PER_ROW;
    for (let limit = Math.ceil(spareRows); spareRows > 0; limit *= 2) {
      const rows = this.#rows.scanVersions(
        position,
        Math.min(limit, HISTORY_SCAN_ROWS),
      );
      if (rows.length === 0) return;
      for (const row of rows) {
        if (!isWithin(range, row.key)) spareRows--;
        yield row;
      }
      position = rows.at(-1)!.position + 1;
    }
    // A page ends at the row after its last event.
    const count = eventsMax + 1;
    while (true) {
      const positions = this.#keys.positionsFrom(range, {
        revision,
        position,
        count,
      });
      for (const one of positions) yield this.#rows.readVersion(one);
      if (positions.length < count) return;
      position = positions.at(-1)! + 1;
    }
  }

  #historyEvent(row: VersionMeta, withPrevious: boolean): WatchEvent {
    const put = row.type === "put";
    const { key, createRevision, revision: modRevision, version, lease } = row;
    const value = put ? this.#rows.readVersion(row.position).value : NO_BYTES;
    // Follows the rule for reads at the previous revision: the result must not depend on which of
    // the compacted rows this replica has already removed.
    const record = this.#keys.get(key);
    const previousPosition =
      record === undefined || modRevision - 1 < this.compactRevision
        ? 0
        : this.#keys.positionAt(record.id, modRevision - 1);
    const event = {
      type: row.type,
      key,
      value,
      createRevision: put ? createRevision : 0,
      modRevision,
      version,
      lease,
      previousPosition,
      previous: withPrevious && previousPosition !== 0
        ? this.read(previousPosition)
        : null,
    };
    const isExpired = !put && createRevision === EXPIRED;
    return isExpired ? { ...event, isExpired } : event;
  }

  /**
   * Makes older revisions unreadable. `removeCompacted` removes their rows later. If the store
   * hasn't reached the revision, it continues from there.
   */
  compact(revision: number, { isAutomatic = false } = {}): void {
    assert(
      revision > this.compactRevision,
      `Cannot compact to ${revision}: compacted to ${this.compactRevision}`,
    );
    this.#state.compactRevision = revision;
    if (!isAutomatic) {
      this.#state.watchableRevision = revision;
      this.#state.removedDeletes = [];
    }
    this.#state.revision = Math.max(this.#state.revision, revision);
  }

  /**
   * Removes rows that can't be read anymore: versions that were not current at the compact
   * revision, and deletes that were. A delete at the compact revision itself is kept until the next
   * compaction, because a watch may start there. Each call removes up to `rowsMax` rows, and
   * returns true if there is more to do. Replicas do this independently of each other.
   *
   * ```text
   *   compact to 7   k: put 2   put 5   delete 6   put 9        j: put 3   delete 7
   *   removed           put 2   put 5   delete 6                   put 3
   *   kept           k: put 9                                   j: delete 7
   * ```
   *
   * The index first drops all of these versions. Their rows are then removed in the order of their
   * positions, for two reasons. The disk stores consecutive
   * rows in blocks and must rewrite a block to remove some of its rows. And older versions of a key
   * must never outlive the delete that hides them.
   *
   * The rows that reads from `pinnedRevision` on need are kept.
   */
  removeCompacted(rowsMax: number, pinnedRevision = Infinity): boolean {
    const state = this.#state;
    const wanted = Math.min(state.compactRevision, pinnedRevision);
    if (state.physicalPosition === 0) {
      if (state.physicalRevision >= wanted) return false;
      state.physicalPosition = 1;
      state.physicalRevision = wanted;
    }
    const target = state.physicalRevision;
    if (this.#dropVersions(target, DROPS_PER_ROW * rowsMax)) return true;
    const dropped = this.#dropped;
    const positions = dropped.first(rowsMax);
    const count = this.#rows.removeVersions(positions);
    for (const one of positions.slice(0, count)) this.#renewals.remove(one);
    dropped.removeFirst(count);
    state.physicalPosition = dropped.size === 0 ? 0 : positions[count - 1]! + 1;
    return dropped.size > 0 || target < wanted;
  }

  /**
   * Drops compacted versions from the index, and notes the deletes among them. True if more are
   * left.
   */
  #dropVersions(target: number, countMax: number): boolean {
    const spans: DeletedSpan[] = [];
    const hasMore = this.#keys.dropCompacted(
      target,
      countMax,
      (position, deleted) => {
        this.#dropped.add(position);
        if (
          deleted === undefined ||
          deleted.revision < this.#state.watchableRevision
        ) return;
        spans.push(
          spanOf(this.#keys.records.keys.key(deleted.id), deleted.revision),
        );
      },
    );
    if (spans.length > 0) {
      this.#state.removedDeletes = summarize([
        ...this.#state.removedDeletes,
        ...spans,
      ]);
    }
    return hasMore;
  }
}

/** The size of a change for size limits, in bytes. */
export function eventBytes(event: WatchEvent): number {
  const { previous } = event;
  return entryBytes(event) + (previous === null ? 0 : entryBytes(previous));
}

function toEntry(row: VersionRow): StoredEntry {
  const { key, value, createRevision, revision: modRevision, version, lease } =
    row;
  return { key, value, createRevision, modRevision, version, lease };
}

/**
 * Keys, key ranges, and reads of a range with all options of etcd's `Range`: at a past revision,
 * filtered, sorted, counted.
 *
 * ```text
 *   keys in the range at the revision ──▶ `count`
 *     └─▶ filter by revisions
 *           └─▶ sort
 *                 └─▶ limit ──▶ `entries`, and `more` if entries were left out
 * ```
 *
 * @module
 */
import { type Key, prefixEnd } from "../base/latin1.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import {
  BOOKKEEPING,
  BOOKKEEPING_HEAD_BYTES,
  isBookkeeping,
  pathOf,
} from "../proto/formats/bookkeeping.ts";
import type { Entry, Range, RangeRequest } from "../proto/generated/kvstore.ts";

export type { Key };

/** The keys from `start` to `end` (exclusive; null for no upper bound). */
export type KeyRange = Range;

/** What a delete or a watch selects. A valid request has one of the two. */
export interface Target {
  readonly key?: Key | undefined;
  readonly range?: KeyRange | undefined;
}

/** The smallest key after `key`: the end of a range that contains only `key`. */
export function keyAfter(key: Key): Key {
  return key + "\0";
}

/** The range that contains only `key`. */
export function rangeOf(key: Key): KeyRange {
  return { start: key, end: keyAfter(key) };
}

export function isOneKey({ start, end }: KeyRange): boolean {
  return end === keyAfter(start);
}

/**
 * Where a range really ends: a range that starts among data has only data, and a range that starts
 * in one kind of bookkeeping has only that kind. Null for no upper bound.
 */
export function endOf({ start, end }: KeyRange): Key | null {
  const bound = isBookkeeping(start)
    ? prefixEnd(start.slice(0, BOOKKEEPING_HEAD_BYTES))
    : BOOKKEEPING;
  return bound !== "" && (end === null || end > bound) ? bound : end;
}

/** The paths of a range of bookkeeping. A range of data stays as it is. */
export function pathsOf(range: KeyRange): KeyRange {
  const { start, end } = range;
  if (!isBookkeeping(start)) return range;
  const head = start.slice(0, BOOKKEEPING_HEAD_BYTES);
  const isOneKind = head !== BOOKKEEPING && end?.startsWith(head);
  return { start: pathOf(start), end: isOneKind ? pathOf(end!) : null };
}

export function isWithin(range: KeyRange, key: Key): boolean {
  if (key < range.start) return false;
  const end = endOf(range);
  return end === null || key < end;
}

export function overlap(a: KeyRange, b: KeyRange): boolean {
  return isWithin(a, b.start) || isWithin(b, a.start);
}

export function targetOf({ key = "", range }: Target): KeyRange {
  return range ?? rangeOf(key);
}

/** What is left of a range after a page, which must have an entry. */
export function rangeAfter(
  range: KeyRange,
  { entries, reverse }: { entries: readonly StoredEntry[]; reverse: boolean },
): KeyRange {
  const { key } = entries.at(-1)!;
  return reverse ? { ...range, end: key } : { ...range, start: keyAfter(key) };
}

/** A key and its value, as written by the put of `modRevision`. */
export type StoredEntry = Entry;

/** Reads a range. A range whose `end` is at or before its `start` is empty. */
export type RangeOperation = { readonly type: "range" } & RangeRequest;

/** Reads all entries of a range in key order, unless `options` say otherwise. */
export function readOf(
  range: KeyRange,
  options?: Partial<RangeOperation>,
): RangeOperation {
  return {
    type: "range",
    range,
    revision: 0,
    limit: 0,
    sortOrder: "none",
    sortTarget: "key",
    keysOnly: false,
    countOnly: false,
    modRevisionMin: 0,
    modRevisionMax: 0,
    createRevisionMin: 0,
    createRevisionMax: 0,
    ...options,
  };
}

/** An entry whose value is still on disk. */
export interface EntryMeta extends Omit<StoredEntry, "value"> {
  /** The row that has the value. */
  readonly position: number;
  readonly valueBytes: number;
}

/** An entry with these properties and a value; without one for reads of only the keys. */
export function entryWith(
  meta: Omit<StoredEntry, "value">,
  value: Uint8Array = NO_BYTES,
): StoredEntry {
  const { key, createRevision, modRevision, version, lease } = meta;
  return { key, value, createRevision, modRevision, version, lease };
}

/** A state of the store. It means the same on all replicas. */
export interface ReadPoint {
  readonly revision: number;
  /** Inside a transaction: the rows of the next revision up to this position are visible, too. */
  readonly position?: number;
}

/** A read with a fixed state, which replaces the `revision` of the operation. It can run later. */
export interface RangeQuery {
  readonly operation: RangeOperation;
  readonly at: ReadPoint;
}

/**
 * True if the whole range must be read, regardless of the limit. As in etcd, this is not the case
 * for a sort target without a sort order: then only the first entries up to the limit are sorted.
 */
export function needsAll(operation: RangeOperation): boolean {
  return operation.sortOrder !== "none" || operation.modRevisionMin !== 0 ||
    operation.modRevisionMax !== 0 || operation.createRevisionMin !== 0 ||
    operation.createRevisionMax !== 0;
}

/** True if entries are sorted by value, so that values must be read even for `keysOnly`. */
export function needsValues({ sortTarget }: RangeOperation): boolean {
  return sortTarget === "value";
}

/** True if an entry is within the bounds of the operation. */
export function passes(entry: EntryMeta, operation: RangeOperation): boolean {
  const { modRevision, createRevision } = entry;
  const { modRevisionMin, modRevisionMax } = operation;
  const { createRevisionMin, createRevisionMax } = operation;
  return (modRevisionMin === 0 || modRevision >= modRevisionMin) &&
    (modRevisionMax === 0 || modRevision <= modRevisionMax) &&
    (createRevisionMin === 0 || createRevision >= createRevisionMin) &&
    (createRevisionMax === 0 || createRevision <= createRevisionMax);
}

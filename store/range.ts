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
import { compareBytes } from "../base/encoding/byte_order.ts";
import { type Key, prefixEnd } from "../base/encoding/latin1.ts";
import { NO_BYTES } from "../base/encoding/protobuf.ts";
import {
  BOOKKEEPING,
  BOOKKEEPING_HEAD_BYTES,
  isBookkeeping,
  pathOf,
} from "../proto/formats/bookkeeping.ts";
import type { Entry, Range, RangeRequest } from "../proto/generated/kvstore.ts";

export type { Key };

/** Sorts after every key, because keys have only code units up to 0xff. */
export const NO_END = "\u0100";

/** The key or the range that a delete or a watch applies to. A valid request has one of the two. */
export interface Target {
  readonly key?: Key | undefined;
  readonly range?: Range | undefined;
}

/** The smallest key after `key`: the end of a range that contains only `key`. */
export function keyAfter(key: Key): Key {
  return key + "\0";
}

/** The range that contains only `key`. */
export function rangeOf(key: Key): Range {
  return { start: key, end: keyAfter(key) };
}

export function isOneKey({ start, end }: Range): boolean {
  return end === keyAfter(start);
}

/**
 * The effective end of a range; null for no upper bound. The store keeps queues and locks in
 * reserved "bookkeeping" keys after all other keys (`proto/formats/bookkeeping.ts`). A range of
 * ordinary keys is cut off before them, so that listing or deleting "all keys" doesn't touch them.
 * Likewise, a range that starts among the keys of queues or of locks ends with that kind of keys.
 */
export function endOf({ start, end }: Range): Key | null {
  const bound = isBookkeeping(start)
    ? prefixEnd(start.slice(0, BOOKKEEPING_HEAD_BYTES))
    : BOOKKEEPING;
  // `bound` is empty if `start` names no kind: its head, the prefix and the kind, is all 0xff.
  return bound !== "" && (end === null || end > bound) ? bound : end;
}

/**
 * Removes the reserved prefix from both ends of a range of bookkeeping keys (queues and locks).
 * What remains are the names that permissions apply to. A range of ordinary keys stays as it is.
 */
export function pathsOf(range: Range): Range {
  const { start, end } = range;
  if (!isBookkeeping(start)) return range;
  const head = start.slice(0, BOOKKEEPING_HEAD_BYTES);
  // Only an end with the same kind as the start limits the names.
  const isOneKind = head !== BOOKKEEPING && end?.startsWith(head);
  return { start: pathOf(start), end: isOneKind ? pathOf(end!) : null };
}

export function isWithin(range: Range, key: Key): boolean {
  if (key < range.start) return false;
  const end = endOf(range);
  return end === null || key < end;
}

export function overlap(a: Range, b: Range): boolean {
  return isWithin(a, b.start) || isWithin(b, a.start);
}

export function targetOf({ key = "", range }: Target): Range {
  return range ?? rangeOf(key);
}

/**
 * The part of a range that is still to be read after a page. The page must have at least one entry.
 */
export function rangeAfter(
  range: Range,
  { entries, reverse }: { entries: readonly { key: Key }[]; reverse: boolean },
): Range {
  const { key } = entries.at(-1)!;
  return reverse ? { ...range, end: key } : { ...range, start: keyAfter(key) };
}

/** Reads a range. A range whose `end` is at or before its `start` is empty. */
export type RangeOperation = { readonly type: "range" } & RangeRequest;

/** Makes a range operation that reads all entries in key order, unless `options` say otherwise. */
export function readOf(
  range: Range,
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

/**
 * One version of a key without its value, as the key index has it. For a tombstone,
 * `createRevision`, `version`, `valueBytes` and `lease` are 0. For a key with a TTL, `lease`
 * encodes its deadline.
 */
export interface KeyVersion extends Omit<Entry, "value"> {
  /** The position of the row that has the value; 0 for a version without a row. */
  readonly position: number;
  readonly valueBytes: number;
}

/** Makes an entry from its metadata and its value. A read of only the keys passes no value. */
export function entryWith(
  meta: Omit<Entry, "value">,
  value: Uint8Array = NO_BYTES,
): Entry {
  const { key, createRevision, modRevision, version, lease } = meta;
  return { key, value, createRevision, modRevision, version, lease };
}

/**
 * A point in the store's history at which a read sees the keys. It means the same on all replicas.
 */
export interface ReadPoint {
  readonly revision: number;
  /**
   * Set for a read in the middle of a transaction. The read also sees the transaction's earlier
   * changes: the rows of the next revision up to this position.
   */
  readonly position?: number;
}

/**
 * A range read that is tied to a point in the history, so that it has the same result whenever it
 * runs. `at` replaces the `revision` of the operation.
 */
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

/** True if an entry passes the operation's filters for its create revision and its mod revision. */
export function passes(entry: KeyVersion, operation: RangeOperation): boolean {
  const { modRevision, createRevision } = entry;
  const { modRevisionMin, modRevisionMax } = operation;
  const { createRevisionMin, createRevisionMax } = operation;
  return (modRevisionMin === 0 || modRevision >= modRevisionMin) &&
    (modRevisionMax === 0 || modRevision <= modRevisionMax) &&
    (createRevisionMin === 0 || createRevision >= createRevisionMin) &&
    (createRevisionMax === 0 || createRevision <= createRevisionMax);
}

/** What a key has, apart from its revisions; null if the key doesn't exist. */
export type Content = Pick<Entry, "value" | "lease"> | null;

/** True if two entries have equal values, and the same lease or deadline. */
export function isSame(a: Content, b: Content): boolean {
  if (a === null || b === null) return a === b;
  return a.lease === b.lease && compareBytes(a.value, b.value) === 0;
}

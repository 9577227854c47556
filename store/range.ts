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
import type { Reader, Writer } from "../base/protobuf.ts";

/** A key as a latin1 string, one code unit per byte, so that string order is byte order. */
export type Key = string;

/** The keys from `start` to `end` (exclusive; null for no upper bound). */
export interface KeyRange {
  readonly start: Key;
  readonly end: Key | null;
}

/** The smallest key after `key`: the end of a range that contains only `key`. */
export function keyAfter(key: Key): Key {
  return key + "\0";
}

/** The range that contains only `key`. */
export function rangeOf(key: Key): KeyRange {
  return { start: key, end: keyAfter(key) };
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
export interface StoredEntry {
  readonly key: Key;
  /** Empty if only keys were requested. */
  readonly value: Uint8Array;
  /** The revision of the put that created the key, or created it again after a delete. */
  readonly createRevision: number;
  /** The revision of the last put. */
  readonly modRevision: number;
  /** The number of puts since the key was created, from 1. */
  readonly version: number;
  /** The lease that the key is attached to, or 0n. */
  readonly lease: bigint;
}

/** The index is the enum's number in `proto/entry.proto`. */
const ORDERS = ["none", "ascend", "descend"] as const;
/** The index is the enum's number in `proto/entry.proto`. */
const TARGETS = [
  "key",
  "version",
  "createRevision",
  "modRevision",
  "value",
] as const;

export type SortOrder = typeof ORDERS[number];
export type SortTarget = typeof TARGETS[number];

/** Reads a range. A range whose `end` is at or before its `start` is valid and empty. */
export interface RangeOperation {
  readonly type: "range";
  readonly range: KeyRange;
  /** 0 for the current state, which includes earlier operations of the same transaction. */
  readonly revision: number;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly sortOrder: SortOrder;
  /** As in etcd, any target except `key` sorts in ascending order if `sortOrder` is `none`. */
  readonly sortTarget: SortTarget;
  readonly keysOnly: boolean;
  /** Return `count` but no entries. */
  readonly countOnly: boolean;
  /** Only entries within these bounds are returned; 0 for no bound. */
  readonly modRevisionMin: number;
  readonly modRevisionMax: number;
  readonly createRevisionMin: number;
  readonly createRevisionMax: number;
}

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

const NO_VALUE: Uint8Array = new Uint8Array(0);

/** An entry with these properties and a value; without one for reads of only the keys. */
export function entryWith(
  meta: Omit<StoredEntry, "value">,
  value: Uint8Array = NO_VALUE,
): StoredEntry {
  const { key, createRevision, modRevision, version, lease } = meta;
  return { key, value, createRevision, modRevision, version, lease };
}

/** A state of the store. It means the same on all replicas. */
export interface ReadPoint {
  readonly revision: number;
  /** Inside a transaction: the rows of the next revision up to this one are visible, too. */
  readonly position?: number;
}

/** A read with a fixed state, which replaces the `revision` of the operation. It can run later. */
export interface RangeQuery {
  readonly operation: RangeOperation;
  readonly at: ReadPoint;
}

export interface RangeResult {
  readonly entries: readonly StoredEntry[];
  /** The number of keys in the range, before filters and limit. */
  readonly count: number;
  /** True if entries were left out because of `limit`. */
  readonly more: boolean;
  /** The revision of the store at the time of the read. */
  readonly revision: number;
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

/** Compares byte by byte. Returns a negative number, 0 or a positive number. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length);
  let i = 0;
  // Views pay off for long values, which often have a long common prefix.
  if (length > 256) {
    const x = new DataView(a.buffer, a.byteOffset);
    const y = new DataView(b.buffer, b.byteOffset);
    while (i + 4 <= length && x.getInt32(i) === y.getInt32(i)) i += 4;
  }
  for (; i < length; i++) {
    if (a[i] !== b[i]) return a[i]! - b[i]!;
  }
  return a.length - b.length;
}

// ------------------------------------------------------------------ encoding

/** Writes message Range of `proto/entry.proto` as a field. */
export function writeRange(
  writer: Writer,
  field: number,
  range: KeyRange,
): void {
  const start = writer.open(field);
  if (range.start !== "") writer.latin1(1, range.start);
  if (range.end !== null) writer.latin1(2, range.end);
  writer.close(start);
}

/** Reads message Range of `proto/entry.proto`. */
export function readRange(reader: Reader): KeyRange {
  const outer = reader.enter();
  let start = "";
  let end: string | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) start = reader.latin1();
    else if (tag === (2 << 3 | 2)) end = reader.latin1();
    else throw reader.unexpected(tag);
  }
  reader.leave(outer);
  return { start, end };
}

/** Writes the fields of message RangeRead of `proto/entry.proto`. */
export function writeRangeOperation(
  writer: Writer,
  operation: RangeOperation,
): void {
  writeRange(writer, 1, operation.range);
  /** The values of fields 2 to 11. */
  const numbers = [
    operation.revision,
    operation.limit,
    ORDERS.indexOf(operation.sortOrder),
    TARGETS.indexOf(operation.sortTarget),
    operation.keysOnly ? 1 : 0,
    operation.countOnly ? 1 : 0,
    operation.modRevisionMin,
    operation.modRevisionMax,
    operation.createRevisionMin,
    operation.createRevisionMax,
  ];
  for (const [at, number] of numbers.entries()) {
    if (number !== 0) writer.int64(at + 2, number);
  }
}

/**
 * Reads message RangeRead of `proto/entry.proto`. Throws `DkvError` MALFORMED if the bytes are
 * invalid.
 */
export function readRangeOperation(reader: Reader): RangeOperation {
  let range: KeyRange = { start: "", end: "" };
  /** The index is the field number. */
  const numbers = new Array<number>(12).fill(0);
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    const field = tag >> 3;
    if (tag === (1 << 3 | 2)) range = readRange(reader);
    else if ((tag & 7) === 0 && field >= 2 && field < numbers.length) {
      numbers[field] = reader.int64();
    } else throw reader.unexpected(tag);
  }
  const sortOrder = ORDERS[numbers[4]!];
  const sortTarget = TARGETS[numbers[5]!];
  if (sortOrder === undefined) {
    throw reader.malformed(`sort order ${numbers[4]}`);
  }
  if (sortTarget === undefined) {
    throw reader.malformed(`sort target ${numbers[5]}`);
  }
  return {
    type: "range",
    range,
    revision: numbers[2]!,
    limit: numbers[3]!,
    sortOrder,
    sortTarget,
    keysOnly: numbers[6] !== 0,
    countOnly: numbers[7] !== 0,
    modRevisionMin: numbers[8]!,
    modRevisionMax: numbers[9]!,
    createRevisionMin: numbers[10]!,
    createRevisionMax: numbers[11]!,
  };
}

/**
 * The indexes of a JSON view. Their entries are keys below the view's prefix, so they share its
 * permissions, shard, backups and reverts. These keys begin with the byte 0xff, which UTF-8 text
 * never has, and so sort after all records:
 *
 * ```text
 *   key                                     value
 *   user/ann                                {"email": "a@b.c", "score": 7}
 *   user/ ff "email" "a@b.c"                ann           unique
 *   user/ ff "score" 7 ann                  ann
 * ```
 *
 * No key of a record contains that byte, so a view also recognizes the entries of views within its
 * prefix.
 *
 * An entry is valid only while its record still has the indexed value, which every read checks. So
 * a write that bypasses the view can hide a record from an index, but can't make an index return a
 * wrong record, or block a unique value.
 *
 * @see docs/decisions.md#the-entries-of-an-index-are-below-the-prefix-of-its-view
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { fromLatin1, prefixEnd, toLatin1 } from "../../base/latin1.ts";
import type { Range } from "../../proto/generated/kvstore_client.ts";
import { checkArgument, checkOptions } from "../arguments.ts";
import { checkTarget, type Key, nameOf, toRange } from "../keys.ts";
import { listedKeys, type ScanOptions } from "../list.ts";
import type { Expiry, GetOptions } from "../operation.ts";
import type { Entry } from "../result.ts";
import type { Tx } from "../transaction.ts";
import type { CallOptions } from "../arguments.ts";
import type { Deadline } from "../transport/deadline.ts";

/** What an index can sort. Records with `null`, or without the field, are not in the index. */
export type IndexValue = string | number | boolean | Date;

/** The fields of a type that can have an index. */
export type IndexField<Value> = unknown extends Value ? string : {
  [Field in keyof Value & string]-?: NonNullable<Value[Field]> extends
    IndexValue ? Field : never;
}[keyof Value & string];

/** The definition of the index of one field. */
export interface IndexOptions {
  /** No two records may have the same value. Default: false. */
  readonly unique?: boolean;
}

/** A difference between an index and the records. */
export interface IndexProblem {
  /** The field of the index. */
  readonly index: string;
  /** The key of the record. */
  readonly key: string;
  /**
   * `missing`: the record has no entry, or an entry with another TTL. `duplicate`: another record
   * has its unique value. `stale`: the record is gone, or has another value.
   */
  readonly problem: "missing" | "duplicate" | "stale";
}

/**
 * Reads the keys of a view, either in a transaction or with `Requests`, which documents the
 * methods.
 *
 * @internal
 */
export interface Source {
  get(key: Key, options?: GetOptions): Promise<Entry | null>;
  list(options: ScanOptions): AsyncIterable<Entry>;
  count(options: ScanOptions): Promise<number>;
  pin(options: ScanOptions): Promise<GetOptions>;
  /** Missing in a transaction, whose own deadline limits all its steps. */
  deadline?(limits: CallOptions): Deadline;
}

/**
 * What a scan has found. `entry` is the scanned key: a record, or the entry of an index. `record`
 * is the scanned record, or the record that the index entry points to; null if the index entry is
 * stale, or belongs to another view.
 *
 * @internal
 */
export interface Row {
  readonly entry: Entry;
  readonly record: Entry | null;
}

/** A problem, with the key of the affected index entry as a name from {@linkcode nameOf}. */
type Problem = IndexProblem & { readonly name: string };

/** The first byte of the key of every index entry. All records sort before it. */
const INDEXES = "\xff";
/** How many records a scan handles at the same time: at first, and at most. */
const [STEP_FIRST, STEP_MAX] = [16, 64];
/**
 * After its first step, a scan reads about this many bytes of records at a time, judging by the
 * largest record so far.
 */
const STEP_BYTES = 4 * 1024 * 1024;
const TIMESTAMP =
  /^(?:\d{4}|[+-]\d{6})-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d{1,3}(\d*))?)?(?:Z|[+-]\d\d:\d\d)$/;

/** @internal */
export class Indexes {
  /** The options of each index, by the name of its field. */
  readonly all: ReadonlyMap<string, IndexOptions>;

  constructor(indexes: Readonly<Record<string, IndexOptions>>) {
    this.all = new Map(Object.entries(indexes));
    for (const [field, options] of this.all) {
      checkArgument(field, { kind: "object", value: options });
      checkOptions(options, { unique: "boolean" });
    }
  }

  /**
   * The index entries that a record must have: a map from the name of each entry's key to the
   * indexed field.
   */
  entriesOf(
    record: Pick<Entry, "key" | "text"> | null,
  ): Map<string, string> {
    const entries = new Map<string, string>();
    if (record === null || this.all.size === 0) return entries;
    let fields: Record<string, unknown>;
    try {
      fields = Object(JSON.parse(record.text()));
    } catch {
      return entries; // A record that isn't JSON can still be replaced or deleted.
    }
    for (const [field, { unique }] of this.all) {
      const value = sortable(fields[field]);
      if (value === null) continue;
      const key = unique ? "" : nameOf(record.key);
      entries.set(startOf(field) + value + key, field);
    }
    return entries;
  }

  /**
   * Reads a range of records, or a range of an index together with its records, all at one
   * revision. Yields a few rows at a time. Only rows with a record count towards `limit`.
   */
  async *scan(
    source: Source,
    { limit: left = Infinity, ...options }: ScanOptions & { range: Range },
  ): AsyncGenerator<Row[]> {
    if (left <= 0) return;
    const isIndex = options.range.start[0] === 0xff;
    const at = { ...options, ...isIndex && await source.pin(options) };
    const get = (key: Key) => source.get(key, at);
    const rowsOf = (entries: Entry[]) =>
      Promise.all(entries.map(async (entry) => {
        const own = isRecord(entry) ? entry : null;
        const record = isIndex ? await this.#recordOf({ get }, entry) : own;
        return { entry, record };
      }));
    const step: Entry[] = [];
    let [size, largest] = [STEP_FIRST, 1];
    for await (const entry of source.list({ ...at, expected: left })) {
      if (step.push(entry) < Math.min(size, left)) continue;
      const rows = await rowsOf(step.splice(0));
      yield rows;
      for (const { record } of rows) {
        largest = Math.max(largest, record?.value.length ?? 0);
        if (record !== null && --left <= 0) return;
      }
      size = Math.min(STEP_BYTES / largest, STEP_MAX);
    }
    if (step.length > 0) yield await rowsOf(step);
  }

  /**
   * Reads the record that an index entry points to; null if the record is gone, or no longer has
   * the indexed value.
   */
  async #recordOf(
    source: Pick<Source, "get">,
    entry: Entry,
  ): Promise<Entry | null> {
    if (entry.value.length === 0) return null;
    const record = await source.get(entry.value);
    return this.entriesOf(record).has(toLatin1(entry.keyBytes)) ? record : null;
  }

  /**
   * Stores a record with its index entries, or deletes them all if `text` is null. It also writes
   * the entries whose value is unchanged, because they need the record's new TTL, and may be
   * missing.
   *
   * @throws {DkvError} UNIQUE_VIOLATION, before it has written anything.
   */
  async write(
    tx: Tx,
    { key, text, expiry = {} }: {
      key: string;
      text: string | null;
      expiry?: Expiry;
    },
  ): Promise<void> {
    const old = this.all.size > 0 ? await tx.get(key) : null;
    const entries = this.entriesOf(
      text === null ? null : { key, text: () => text },
    );
    const before = this.entriesOf(old);
    const owners = new Map<string, string | undefined>();
    for (const [name, field] of new Map([...before, ...entries])) {
      if (!this.all.get(field)!.unique) continue;
      const owner = await this.otherOwner(tx, { name, key });
      owners.set(name, owner);
      if (owner !== undefined && entries.has(name)) {
        throw violation({ index: field, key }, owner);
      }
    }
    // Deletes the old entries, except a unique entry that belongs to another record. Two records
    // can have the same unique value if they are older than the index.
    for (const name of before.keys()) {
      if (owners.get(name) === undefined) tx.delete(fromLatin1(name));
    }
    for (const name of entries.keys()) tx.put(fromLatin1(name), key, expiry);
    if (text === null) tx.delete(key);
    else tx.put(key, text, expiry);
  }

  /**
   * The key of the record that the index entry `name` points to. Undefined if that is the record
   * `key`, or if the entry is missing or stale.
   */
  async otherOwner(
    source: Pick<Source, "get">,
    { name, key }: { name: string; key: string },
  ): Promise<string | undefined> {
    const entry = await source.get(fromLatin1(name));
    if (entry === null || toLatin1(entry.value) === nameOf(key)) return;
    return (await this.#recordOf(source, entry))?.key;
  }

  /**
   * Iterates over the differences between the indexes and the records, in steps and at one
   * revision.
   */
  async *problems(
    source: Source,
    options: GetOptions,
  ): AsyncGenerator<Problem[]> {
    const at = { ...options, ...await source.pin(options) };
    for (const index of this.all.keys()) {
      for await (
        const rows of this.scan(source, { ...at, range: entryRange(index) })
      ) {
        yield rows.filter(({ record }) => record === null).map(({ entry }) => {
          const name = toLatin1(entry.keyBytes);
          return { index, key: entry.text(), problem: "stale", name };
        });
      }
    }
    const get = (key: Key) => source.get(key, at);
    for await (const rows of this.scan(source, ofRecords(at))) {
      const problems = rows.map(({ record }) =>
        record ? this.#problemsOf({ get }, record) : []
      );
      yield (await Promise.all(problems)).flat();
    }
  }

  async #problemsOf(
    source: Pick<Source, "get">,
    record: Entry,
  ): Promise<Problem[]> {
    const { key, lease } = record;
    const problems: Problem[] = [];
    for (const [name, index] of this.entriesOf(record)) {
      const found = await source.get(fromLatin1(name));
      if (found?.text() === key && found.lease === lease) continue;
      const owner = await this.otherOwner(source, { name, key });
      const problem = owner === undefined ? "missing" : "duplicate";
      problems.push({ index, key, problem, name });
    }
    return problems;
  }

  /**
   * Writes or deletes the index entry `name`, so that it matches the record `key` as it is now.
   * Returns false if the record needs the entry, but another record with the same unique value has
   * it.
   */
  async repair(
    tx: Tx,
    { name, key }: { name: string; key: string },
  ): Promise<boolean> {
    const isNeeded = key !== "" && this.entriesOf(await tx.get(key)).has(name);
    if (await this.otherOwner(tx, { name, key }) !== undefined) {
      return !isNeeded;
    }
    if (isNeeded) tx.put(fromLatin1(name), key, await tx.expiryOf(key));
    else tx.delete(fromLatin1(name));
    return true;
  }
}

/** Which values of an index to read. Default: all. */
export interface IndexRange<Value> {
  /** Only this value. */
  readonly equals?: Value;
  /** The values from `start` (inclusive) to `end` (exclusive). */
  readonly range?: { readonly start?: Value; readonly end?: Value };
}

/**
 * The range of keys that holds the entries of an index for these values.
 *
 * @internal
 */
export function entryRange(
  field: string,
  values: IndexRange<unknown> = {},
): Range {
  const keyOf = (value: unknown) => {
    const text = sortable(value instanceof Date ? value.toJSON() : value);
    if (text !== null) return startOf(field) + text;
    throw new TypeError(
      `A value of the index ${field} must be text, a number, a boolean or a Date`,
    );
  };
  const { range = {} } = values;
  checkOptions(range, { start: "any", end: "any" });
  if ("equals" in values && "range" in values) {
    throw new TypeError("Expected one of equals and range");
  }
  const all = "equals" in values ? keyOf(values.equals) : startOf(field);
  const start = "start" in range ? keyOf(range.start) : all;
  const end = "end" in range ? keyOf(range.end) : prefixEnd(all);
  return { start: fromLatin1(start), end: fromLatin1(end) };
}

/**
 * Replaces the `prefix` or `range` in the options by a range that ends before the index entries.
 *
 * @internal
 */
export function ofRecords<Options extends ScanOptions>(
  options: Options,
): Omit<Options, "prefix" | "range"> & { range: Range } {
  checkTarget(options, { optional: true });
  const { prefix: _, range: __, ...others } = options;
  const { start, end } = toRange(listedKeys(options));
  const isOpen = end.length === 0 || end[0] === 0xff;
  const range = { start, end: isOpen ? fromLatin1(INDEXES) : end };
  return { ...others, range };
}

/** True for a record; false for an index entry, also of a view with a longer prefix. @internal */
export function isRecord({ keyBytes }: Pick<Entry, "keyBytes">): boolean {
  return !keyBytes.includes(0xff);
}

/** @internal */
export function violation(
  { index, key }: Omit<IndexProblem, "problem">,
  owner?: string,
): DkvError {
  const other = owner === undefined ? "another record" : JSON.stringify(owner);
  const text = `${
    JSON.stringify(key)
  } has the same ${index} as ${other}, but the index is unique`;
  return new DkvError("UNIQUE_VIOLATION", text);
}

function startOf(field: string): string {
  return INDEXES + terminated(field);
}

/**
 * Encodes a value as Latin-1 text that sorts like the value. No encoding is a prefix of another, so
 * the key of a record can follow it. Null for a type that an index can't sort.
 */
function sortable(value: unknown): string | null {
  if (typeof value === "boolean") return `b${Number(value)}`;
  if (typeof value === "string") return `s${terminated(inUtc(value))}`;
  const isNumber = typeof value === "number" && !Number.isNaN(value);
  return isNumber ? `n${sortableNumber(value)}` : null;
}

function terminated(text: string): string {
  return `${nameOf(text).replaceAll("\0", "\0\xff")}\0\x01`;
}

/**
 * Encodes a number as 16 hexadecimal digits that sort like the number. As in FoundationDB's tuples,
 * these are the bits of the double: all inverted if it is negative, and otherwise with only the
 * sign bit inverted.
 */
function sortableNumber(number: number): string {
  const view = new DataView(new ArrayBuffer(8));
  view.setFloat64(0, number + 0); // The sum turns -0 into 0.
  const mask = number < 0 ? 2n ** 64n - 1n : 2n ** 63n;
  return (view.getBigUint64(0) ^ mask).toString(16).padStart(16, "0");
}

/**
 * Converts an ISO 8601 timestamp to UTC in one fixed format, so that timestamps sort by their time,
 * whatever their zone. Other text stays as it is.
 */
function inUtc(text: string): string {
  const match = TIMESTAMP.exec(text);
  const ms = match ? Date.parse(text) : NaN;
  if (Number.isNaN(ms)) return text;
  const iso = new Date(ms).toISOString();
  // A year outside of 0 to 9999 has a sign, and wouldn't sort as text. Such a time becomes a
  // number, behind "-", which sorts before all digits, or behind ":", which sorts after them.
  if (/^[+-]/.test(iso)) return (ms < 0 ? "-" : ":") + sortableNumber(ms);
  return iso.slice(0, -1) + (match![1] ?? "").replace(/0+$/, "");
}

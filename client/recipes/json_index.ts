/**
 * The indexes of a JSON view. Their entries are keys below the view's prefix, so they share its
 * permissions, shard, backups and reverts. They begin with a byte that no text has, and so sort
 * after all records:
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
 * An entry counts only while its record has that value. So a write around the view can hide a
 * record from an index, but can't make an index return a wrong record, or block a unique value.
 *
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

/** The keys of a view, in a transaction or outside, with the methods of `Requests`. @internal */
export interface Source {
  get(key: Key, options?: GetOptions): Promise<Entry | null>;
  list(options: ScanOptions): AsyncIterable<Entry>;
  count(options: ScanOptions): Promise<number>;
  pin(options: ScanOptions): Promise<GetOptions>;
}

/**
 * A key of a view with its record; null for a stale entry, or an entry of another view. @internal
 */
export interface Row {
  readonly entry: Entry;
  readonly record: Entry | null;
}

/** `name` is the name of the key of the entry. */
type Problem = IndexProblem & { readonly name: string };

/** The first key after the records. */
const INDEXES = "\xff";
/** How many records a scan handles at the same time: at first, and at most. */
const [STEP_FIRST, STEP_MAX] = [16, 64];
/** Later steps have this size, judging by the largest record so far. */
const STEP_BYTES = 4 * 1024 * 1024;
const TIMESTAMP =
  /^(?:\d{4}|[+-]\d{6})-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d{1,3}(\d*))?)?(?:Z|[+-]\d\d:\d\d)$/;

/** @internal */
export class Indexes {
  /** By field. */
  readonly all: ReadonlyMap<string, IndexOptions>;

  constructor(indexes: Readonly<Record<string, IndexOptions>>) {
    this.all = new Map(Object.entries(indexes));
    for (const [field, options] of this.all) {
      checkArgument(field, { kind: "object", value: options });
      checkOptions(options, { unique: "boolean" });
    }
  }

  /** The field of each entry that a record must have, by the name of the entry's key. */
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
   * Reads the records, or the entries of an index, in steps and at one revision. `limit` counts the
   * rows with a record.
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

  /** The record of an entry; null if the entry is stale. */
  async #recordOf(
    source: Pick<Source, "get">,
    entry: Entry,
  ): Promise<Entry | null> {
    if (entry.value.length === 0) return null;
    const record = await source.get(entry.value);
    return this.entriesOf(record).has(toLatin1(entry.keyBytes)) ? record : null;
  }

  /**
   * Stores a record with its entries, or deletes it if `text` is null. It writes unchanged entries,
   * too: they need the record's new TTL, and may be missing.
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
    // Records from before an index was added may share a unique value. Its entry stays with its
    // owner.
    for (const name of before.keys()) {
      if (owners.get(name) === undefined) tx.delete(fromLatin1(name));
    }
    for (const name of entries.keys()) tx.put(fromLatin1(name), key, expiry);
    if (text === null) tx.delete(key);
    else tx.put(key, text, expiry);
  }

  /** The key of the record that has the entry with this name, unless it is `key`. */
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
   * Corrects the entry with this name, by the present state of the record `key`. False if the
   * record is a duplicate.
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
 * The keys of the entries of an index with these values.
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

/** Limits the `prefix` or `range` of options to the keys before the indexes. @internal */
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

/** False for an entry of any view's index. @internal */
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
 * Bytes that sort like the value, and are no prefix of another value's bytes. Null if it can't be
 * sorted.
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
 * As in FoundationDB's tuples: the bits of a double, all inverted if it is negative, and otherwise
 * the sign.
 */
function sortableNumber(number: number): string {
  const view = new DataView(new ArrayBuffer(8));
  view.setFloat64(0, number + 0); // The sum turns -0 into 0.
  const mask = number < 0 ? 2n ** 64n - 1n : 2n ** 63n;
  return (view.getBigUint64(0) ^ mask).toString(16).padStart(16, "0");
}

/** Gives all timestamps of ISO 8601 one form, which sorts by time. Other text stays as it is. */
function inUtc(text: string): string {
  const match = TIMESTAMP.exec(text);
  const ms = match ? Date.parse(text) : NaN;
  if (Number.isNaN(ms)) return text;
  const iso = new Date(ms).toISOString();
  // A year outside of 0 to 9999 has a sign. "-" sorts before the digits, and ":" after them.
  if (/^[+-]/.test(iso)) return (ms < 0 ? "-" : ":") + sortableNumber(ms);
  return iso.slice(0, -1) + (match![1] ?? "").replace(/0+$/, "");
}

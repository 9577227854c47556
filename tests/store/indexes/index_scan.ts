/**
 * What an index must contain, computed by a scan: parse every record, collect its fields, and sort
 * with a comparator. The store instead encodes fields as bytes that sort in the right order, and
 * updates its entries with each write. This module shares no code with the store, so that a fault
 * in the store's encoding can't cancel out.
 *
 * @module
 */

import type {
  Entry,
  Index,
  IndexRange,
} from "../../../proto/generated/kvstore.ts";

/** The value of a field. An integer is a bigint if a number couldn't hold it exactly. */
type Field = null | boolean | number | bigint | string | Date | Uint8Array;

/** One entry of an index. */
export interface Row {
  readonly fields: readonly Field[];
  /** For each field: 1 if it sorts upwards, and -1 if downwards. */
  readonly signs: readonly number[];
  readonly record: Entry;
}

/** All keys of a store at one revision. */
export type Records = ReadonlyMap<string, Entry>;

const encoder = new TextEncoder();

/** The entries of an index, in order. Records that the index can't hold are left out. */
export function scan(index: Index, records: Records): Row[] {
  return [...records.values()]
    .flatMap((record) => rowsOf(index, record) ?? [])
    .sort(compareRows);
}

/** The entries of one record; null if the index can't hold the record. */
export function rowsOf(index: Index, record: Entry): Row[] | null {
  if (!record.key.startsWith(index.prefix)) return [];
  const document = documentOf(record.value);
  if (!isObject(document)) return [];
  const paths = index.fields.map((field) => field.replace(/\.\.desc$/, ""));
  const signs = paths.map((path, at) => path === index.fields[at] ? 1 : -1);
  const columns = paths.map((path) => follow(document, path.split(".")));
  for (const { field, equals } of index.where ?? []) {
    const { values } = follow(document, field.split("."));
    const isMet = (values.length === 0 ? [null] : values).some((value) =>
      !isObject(value) &&
      compareFields(value as Field, parse(equals) as Field) === 0
    );
    if (!isMet) return [];
  }
  if (columns.some(({ values }) => values.some(isObject))) return null;
  if (columns.filter(({ hasArray }) => hasArray).length > 1) return null;
  let tuples: Field[][] = [[]];
  for (const { values } of columns) {
    const fields = values.length === 0
      ? [null]
      : values.map((value) => fieldOf(value, index));
    tuples = tuples.flatMap((tuple) => fields.map((last) => [...tuple, last]));
  }
  return tuples
    .filter((tuple, at, all) =>
      all.findIndex((other) => compareTuples(tuple, other) === 0) === at
    )
    .map((fields) => ({ fields, signs, record }));
}

/** A value as an index compares it. For the letters in the tests, this equals case folding. */
function fieldOf(value: unknown, { ignoreCase }: Index): Field {
  const folds = ignoreCase && typeof value === "string";
  return folds ? value.toUpperCase().toLowerCase() : value as Field;
}

/** The other records that have the same values in a unique index as `record`. */
export function duplicatesOf(
  record: Entry,
  { index, records }: { index: Index; records: Records },
): Entry[] {
  if (!index.unique) return [];
  const own = (rowsOf(index, record) ?? [])
    .filter(({ fields }) => !fields.includes(null));
  if (own.length === 0) return [];
  return [...records.values()].filter((other) =>
    other.key !== record.key &&
    rowsOf(index, other)?.some((row) =>
      own.some(({ fields }) => compareTuples(fields, row.fields) === 0)
    )
  );
}

/** True if an entry has the equal values of a range, and its next field is within the bounds. */
export function isInRange(row: Row, range: IndexRange): boolean {
  const { anyOf, ...rest } = range;
  if (anyOf !== undefined) {
    return anyOf.alternatives.some(({ equals }) =>
      isInRange(row, { ...rest, equals: [...range.equals, ...equals] })
    );
  }
  const read = (text: string) => fieldOf(parse(text), range.index);
  if (compareTuples(range.equals.map(read), row.fields) !== 0) return false;
  const next = row.fields[range.equals.length]!;
  if (range.startsWith !== undefined) {
    return typeof next === "string" &&
      next.startsWith(`${read(range.startsWith)}`);
  }
  const [start, end] = [range.start, range.end].map((text) =>
    text === undefined ? undefined : read(text)
  );
  if (start === undefined) {
    return end === undefined ||
      (rankOf(next) === rankOf(end) && compareFields(next, end) < 0);
  }
  return compareFields(next, start) >= 0 &&
    (end === undefined
      ? rankOf(next) === rankOf(start)
      : compareFields(next, end) < 0);
}

/** Orders entries by their fields, and entries with equal fields by their keys. */
export function compareRows(a: Row, b: Row): number {
  const orders = a.fields.map((field, at) =>
    a.signs[at]! * compareFields(field, b.fields[at]!)
  );
  return orders.find((order) => order !== 0) ??
    compare(a.record.key, b.record.key);
}

/** Compares as many fields as `a` has. */
function compareTuples(a: readonly Field[], b: readonly Field[]): number {
  return a.reduce<number>(
    (order, field, at) => order || compareFields(field, b[at]!),
    0,
  );
}

function compareFields(a: Field, b: Field): number {
  return rankOf(a) - rankOf(b) || compare(comparableOf(a), comparableOf(b));
}

/** JavaScript compares a number with a bigint by their exact values. */
function compare<T extends number | bigint | string>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** The place of a field's type in the order of all types. */
function rankOf(field: Field): number {
  return [
    field === null,
    typeof field === "boolean",
    typeof field === "number" || typeof field === "bigint",
    typeof field === "string",
    field instanceof Date,
    field instanceof Uint8Array,
  ].indexOf(true);
}

/** A value that `<` orders like the fields of one type. Text sorts by its UTF-8 bytes. */
function comparableOf(field: Field): number | bigint | string {
  if (typeof field === "string") return encoder.encode(field).toHex();
  if (field instanceof Uint8Array) return field.toHex();
  return typeof field === "bigint" ? field : Number(field);
}

/** The values at a path, with null for a missing field, and whether the path meets an array. */
function follow(
  value: unknown,
  path: readonly string[],
): { values: unknown[]; hasArray: boolean } {
  if (Array.isArray(value)) {
    const values = value.flatMap((element) => follow(element, path).values);
    return { values, hasArray: true };
  }
  const [name, ...rest] = path;
  if (name === undefined) return { values: [value], hasArray: false };
  const isPresent = isObject(value) && Object.hasOwn(value, name);
  return follow(isPresent ? value[name] : null, rest);
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value?.constructor === Object;
}

/** The parsed values. The model scans the same records after every command. */
const documents = new WeakMap<Uint8Array, unknown>();

/** Null if the bytes aren't JSON. */
function documentOf(bytes: Uint8Array): unknown {
  if (!documents.has(bytes)) {
    try {
      const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes);
      documents.set(bytes, parse(text));
    } catch {
      documents.set(bytes, null);
    }
  }
  return documents.get(bytes);
}

/** Parses Extended JSON, without rounding large integers. */
function parse(text: string): unknown {
  return JSON.parse(text, (_, value, context?: { source?: string }) => {
    if (/^-?\d{16,}$/.test(context?.source ?? "")) {
      return BigInt(context!.source!);
    }
    if (!isObject(value) || Object.keys(value).length !== 1) return value;
    const { $date, $binary, $numberLong, $bigint = $numberLong } = value;
    if (typeof $bigint === "string") return BigInt($bigint);
    if (typeof $date === "string") return new Date($date);
    if (typeof $date === "bigint") return new Date(Number($date));
    return isObject($binary)
      ? Uint8Array.fromBase64(`${$binary.base64}`)
      : value;
  });
}

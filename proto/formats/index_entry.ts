/**
 * Which entries a record has in a secondary index, and in what order. The store and the client
 * both use this module, so that a transaction can sort its own writes into a query's result.
 *
 * An entry is identified by its *position*, a string of bytes that sorts like the entry:
 *
 * ```text
 *   index      prefix "orders/", fields ["customer", "total"]
 *   record     orders/17 = {"customer": "ann", "total": 25}
 *
 *   position   "ann"  25   17
 *              └ tuple ┘   the record's key without the prefix
 * ```
 *
 * `index_value.ts` encodes the values of a tuple. Every replica computes the entries by itself, so
 * a change of these rules needs a new cluster version.
 *
 * @see docs/decisions.md#the-store-keeps-the-indexes
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Key } from "../../base/latin1.ts";
import { LIMITS } from "../../base/limits.ts";
import { foldCase } from "./case_folding.ts";
import { encodeValue, isNullAt, valueEnd } from "./index_value.ts";
import { countParts, parseExactly } from "./json_text.ts";
import { unwrap } from "./json_wrappers.ts";

/** A record's value, parsed by {@linkcode parseRecord}. */
export type ParsedRecord = Readonly<Record<string, unknown>>;

/** The encoded values of an entry, one for each field of the index. */
export type Tuple = string;

/** The field of an index as the names of nested properties: `["profile", "city"]`. */
export type Path = readonly string[];

/** The parts of the message `Index` on which the entries of a record depend. */
export interface IndexShape {
  readonly fields: readonly string[];
  readonly ignoreCase?: boolean | undefined;
  readonly where?:
    | readonly { readonly field: string; readonly equals: string }[]
    | undefined;
}

/** An {@linkcode IndexShape}, parsed once for all records. */
export interface EntryRules {
  readonly paths: readonly Path[];
  readonly ignoreCase: boolean;
  readonly conditions: readonly Condition[];
}

/** A condition of a partial index: a field, and the encoded value that the field must have. */
interface Condition {
  readonly path: Path;
  readonly value: string;
}

type Collation = Pick<IndexShape, "ignoreCase">;

/** Why a record can't be in an index. */
export interface Unindexable {
  /** A phrase that names the field, such as `the field "profile" is an object`. */
  readonly reason: string;
}

/** The positions from `start` to `end` (exclusive). */
export interface PositionRange {
  readonly start: string;
  readonly end: string;
}

/**
 * The version of these rules. The store rebuilds an index of an older version, as from a backup.
 */
export const INDEX_FORMAT = 1;

const NO_TUPLES: readonly Tuple[] = [];
/** What a JSON object can begin with: a brace, white space, or the byte order mark of an editor. */
const FIRST_BYTES: readonly number[] = [0x7b, 0x20, 0x09, 0x0a, 0x0d, 0xef];

const decoder = new TextDecoder("utf-8", { fatal: true });

/** @throws {DkvError} INDEX_INVALID if a condition has a value that no index can have. */
export function rulesOf(
  { fields, ignoreCase = false, where = [] }: IndexShape,
): EntryRules {
  return {
    paths: fields.map((field) => field.split(".")),
    ignoreCase,
    conditions: where.map(({ field, equals }) => ({
      path: field.split("."),
      value: encodeQueryValue(equals),
    })),
  };
}

/** Marks a record that exceeds `LIMITS.indexedJsonPartsMax`. Every index refuses that record. */
const TOO_MANY_PARTS: ParsedRecord = {};

/** Parses a stored value. Returns null if it isn't a JSON object; such a value has no entries. */
export function parseRecord(value: Uint8Array): ParsedRecord | null {
  // Most other values are recognized by their first byte, which saves the cost of an exception.
  if (!FIRST_BYTES.includes(value[0] ?? 0)) return null;
  try {
    const text = decoder.decode(value);
    const max = LIMITS.indexedJsonPartsMax;
    if (text.length > max && countParts(text) > max) return TOO_MANY_PARTS;
    const parsed = parseExactly(text);
    return isObject(parsed) ? parsed : null;
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof TypeError) return null;
    throw error;
  }
}

/**
 * The tuples of a record's entries in an index with these rules, sorted and distinct.
 *
 * An array on a path gives one tuple for each element. A missing field and an empty array count as
 * null.
 */
export function tuplesOf(
  record: ParsedRecord | null,
  rules: EntryRules,
): readonly Tuple[] | Unindexable {
  if (record === null) return NO_TUPLES;
  if (record === TOO_MANY_PARTS) {
    const max = LIMITS.indexedJsonPartsMax;
    return {
      reason:
        `its JSON has more than ${max} objects, arrays and commas (indexedJsonPartsMax)`,
    };
  }
  const { paths, conditions } = rules;
  for (const condition of conditions) {
    if (!meets(record, condition)) return NO_TUPLES;
  }
  // At most one field has several values. `before` and `after` are the fields around that field.
  let before = "";
  let elements: string[] | undefined;
  let arrayPath: Path | undefined;
  let after = "";
  for (let at = 0; at < paths.length; at++) {
    const path = paths[at]!;
    const found = valuesAt(record, path, rules);
    if (found === null) return notIndexable(path);
    if (typeof found === "string") {
      if (elements === undefined) before += found;
      else after += found;
      continue;
    }
    if (arrayPath !== undefined) {
      const names = `${quoted(arrayPath)} and ${quoted(path)}`;
      return { reason: `the fields ${names} are both arrays` };
    }
    if (found.size > LIMITS.indexEntriesPerRecordMax) return tooMany(path);
    elements = [...found].sort();
    arrayPath = path;
  }
  const tuples = elements?.map((element) => before + element + after) ??
    [before];
  for (const { length } of tuples) {
    if (length > LIMITS.indexTupleBytesMax) return tooLarge(paths, length);
  }
  return tuples;
}

export function isUnindexable(
  tuples: readonly Tuple[] | Unindexable,
): tuples is Unindexable {
  return !Array.isArray(tuples);
}

/** True if a tuple has a null. As in PostgreSQL, such a tuple is never a duplicate. */
export function hasNull(tuple: Tuple): boolean {
  for (let at = 0; at < tuple.length; at = valueEnd(tuple, at)) {
    if (isNullAt(tuple, at)) return true;
  }
  return false;
}

/**
 * The position of an entry of the record `key`, in an index of the keys that begin with `prefix`.
 */
export function positionOf(tuple: Tuple, key: Key, prefix: Key): string {
  return tuple + key.slice(prefix.length);
}

/** The key of the record to which the entry at a position belongs. */
export function recordKeyOf(
  position: string,
  { prefix, fields }: { prefix: Key; fields: readonly string[] },
): Key {
  let at = 0;
  for (let left = fields.length; left > 0; left--) at = valueEnd(position, at);
  return prefix + position.slice(at);
}

/**
 * Encodes a value of a query, which is a text in Extended JSON such as `"ann"` or `25`.
 *
 * @throws {DkvError} INDEX_INVALID
 */
export function encodeQueryValue(text: string, collation?: Collation): string {
  const encoded = encodeJson(text, collation);
  if (encoded !== null) return encoded;
  throw new DkvError(
    "INDEX_INVALID",
    `A value of a query or condition must be null, a boolean, a number, a text, a date, bytes or an id in Extended JSON, not ${
      shortened(text)
    }`,
  );
}

/** Like {@linkcode encodeQueryValue}, but returns null instead of throwing. */
export function encodeJson(
  text: string,
  collation: Collation = {},
): string | null {
  try {
    return encodeField(parseExactly(text), collation);
  } catch (error) {
    if (error instanceof SyntaxError) return null;
    throw error;
  }
}

function encodeField(value: unknown, { ignoreCase }: Collation): string | null {
  const folds = ignoreCase && typeof value === "string";
  return encodeValue(folds ? foldCase(value) : value);
}

function meets(record: ParsedRecord, { path, value }: Condition): boolean {
  for (const element of elementsAt([record], path)) {
    if (encodeValue(element) === value) return true;
  }
  return false;
}

/**
 * The encoded value at a path, or a set of values if the path leads through an array. Returns null
 * if a value can't be indexed.
 */
function valuesAt(
  record: ParsedRecord,
  path: Path,
  collation: Collation,
): string | Set<string> | null {
  let value: unknown = record;
  let depth = 0;
  while (depth < path.length && !Array.isArray(value)) {
    value = propertyOf(value, path[depth++]!);
  }
  if (!Array.isArray(value)) return encodeField(value, collation);
  const found = new Set<string>();
  for (const element of elementsAt(value, path.slice(depth))) {
    const encoded = encodeField(element, collation);
    if (encoded === null) return null;
    found.add(encoded);
    // The caller refuses this number of values.
    if (found.size > LIMITS.indexEntriesPerRecordMax) break;
  }
  return found;
}

/**
 * The values at a path in all elements of an array, or one null if there are no values. It keeps
 * its own stack: with recursion, deeply nested arrays would overflow the call stack.
 */
function* elementsAt(
  array: readonly unknown[],
  path: Path,
): Generator<unknown> {
  let isEmpty = true;
  const arrays = [{ array, depth: 0 }];
  for (let next = arrays.pop(); next !== undefined; next = arrays.pop()) {
    for (let value of next.array) {
      let { depth } = next;
      while (depth < path.length && !Array.isArray(value)) {
        value = propertyOf(value, path[depth++]!);
      }
      if (Array.isArray(value)) {
        arrays.push({ array: value, depth });
        continue;
      }
      isEmpty = false;
      yield value;
    }
  }
  if (isEmpty) yield null;
}

/** A property of an object; null if it is missing, or if the value is no object. */
function propertyOf(value: unknown, name: string): unknown {
  if (!isObject(value) || !Object.hasOwn(value, name)) return null;
  // An object that encodes a number, a date or bytes has no properties, as in a view.
  // `encodeValue` comes first, because it refuses numbers that take long to read.
  if (
    name.startsWith("$") && encodeValue(value) !== null &&
    unwrap(value) !== undefined
  ) return null;
  return value[name];
}

function isObject(value: unknown): value is ParsedRecord {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function notIndexable(path: Path): Unindexable {
  return {
    reason: `the field ${quoted(path)} is an object, or a number out of range`,
  };
}

function tooMany(path: Path): Unindexable {
  const max = LIMITS.indexEntriesPerRecordMax;
  return {
    reason: `the field ${
      quoted(path)
    } has more than ${max} different values (indexEntriesPerRecordMax)`,
  };
}

function tooLarge(paths: readonly Path[], bytes: number): Unindexable {
  const names = paths.map(quoted).join(", ");
  return {
    reason:
      `the values of ${names} take ${bytes} bytes, at most ${LIMITS.indexTupleBytesMax} (indexTupleBytesMax)`,
  };
}

function quoted(path: Path): string {
  return JSON.stringify(path.join("."));
}

/** Cuts a long value for a message. */
export function shortened(text: string): string {
  return text.length > 60 ? `${text.slice(0, 60)}…` : text;
}

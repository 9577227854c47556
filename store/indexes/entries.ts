/**
 * The entries of one record in one index, and the errors for records that an index refuses. Writes
 * and builds share these rules, so a build accepts exactly the records that a write would accept.
 *
 * @module
 */

import { textOfKey } from "../../base/latin1.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  hasNull,
  isUnindexable,
  type ParsedRecord,
  type Tuple,
  tuplesOf,
  type Unindexable,
} from "../../proto/formats/index_entry.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Key } from "../range.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { ActiveIndex } from "./definitions.ts";
import { describeIndex } from "./index_reader.ts";
import { prefixRange } from "./layout.ts";

/** The bytes that limits count for an entry besides its position: about what it takes in memory. */
export const ENTRY_OVERHEAD_BYTES = 64;
/** How much of a key is quoted in a message. */
const SHOWN_KEY_BYTES = 200;
/** Reading and parsing this many bytes of a value takes about as long as deleting a key. */
export const VALUE_BYTES_PER_KEY = 256;

/** Like `tuplesOf`, and also refuses a record whose long key would be copied into many entries. */
export function tuplesIn(
  index: ActiveIndex,
  key: Key,
  record: ParsedRecord | null,
): readonly Tuple[] | Unindexable {
  const tuples = tuplesOf(record, index.rules);
  if (isUnindexable(tuples)) return tuples;
  const bytes = entriesBytes(key, tuples);
  const max = LIMITS.indexBytesPerRecordMax;
  return bytes <= max
    ? tuples
    : { reason: `its entries would take ${bytes} bytes, at most ${max}` };
}

/** The size of a record's entries, for limits. */
export function entriesBytes(key: Key, tuples: readonly Tuple[]): number {
  let bytes = tuples.length * (key.length + ENTRY_OVERHEAD_BYTES);
  for (const tuple of tuples) bytes += tuple.length;
  return bytes;
}

/** The key of the entry with this tuple for the record `key`. */
export function entryKeyOf(index: ActiveIndex, tuple: Tuple, key: Key): Key {
  return index.entryPrefix + tuple + key.slice(index.prefix.length);
}

/** True if no two records may have this tuple. */
export function mustBeUnique(index: ActiveIndex, tuple: Tuple): boolean {
  return index.unique && !hasNull(tuple);
}

/** The record that has an entry with a unique tuple; null if none has. */
export function ownerOf(
  mvcc: Pick<Mvcc, "visit">,
  index: ActiveIndex,
  tuple: Tuple,
): Key | null {
  const head = index.entryPrefix + tuple;
  let owner: Key | null = null;
  mvcc.visit(prefixRange(head), ({ key }) => {
    owner = index.prefix + key.slice(head.length);
    return false;
  });
  return owner;
}

/**
 * The error for a write of `key`. The message doesn't name `otherKey`, which the caller may not be
 * allowed to read: see `Admission.reveal` in `service/admission.ts`.
 */
export function duplicateError(
  index: ActiveIndex,
  { key, otherKey }: { key: Key; otherKey: Key },
): ErrorResult {
  const text = `The unique ${describeIndex(index)} refuses ${quoteKey(key)}: ` +
    `another record has the same ${index.fields.join(", ")}`;
  const violation = { index: index.name, key, otherKey };
  return { ...errorResult("UNIQUE_VIOLATION", text), violation };
}

export function unindexableError(
  index: ActiveIndex,
  key: Key,
  { reason }: Unindexable,
): ErrorResult {
  const text = `The ${describeIndex(index)} refuses ${
    quoteKey(key)
  }: ${reason}`;
  const violation = { index: index.name, key };
  return { ...errorResult("INDEX_VALUE_INVALID", text), violation };
}

/** Quotes a key for a message, and cuts a long key. */
export function quoteKey(key: Key): string {
  const quoted = JSON.stringify(textOfKey(key.slice(0, SHOWN_KEY_BYTES)));
  return key.length > SHOWN_KEY_BYTES ? `${quoted}…` : quoted;
}

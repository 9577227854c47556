/**
 * What a query selects: one or several ranges of the positions of an index (`index_entry.ts`). The
 * store and the client both use this module, so they agree on which records match, and where.
 *
 * ```text
 *   equals "ann", any of "new" or "open", from 10   ─▶   "ann" "new" 10 …    "ann" "open" 10 …
 * ```
 *
 * A cursor marks the gap after a record, in the direction of the query that has returned the
 * record. A query in either direction can begin at that gap.
 *
 * A record with an array can have several entries in these ranges. The record then belongs at its
 * first entry in the direction of the first page. Each cursor tells that direction, so all pages
 * agree on the record's place, also on the way back.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { type Key, prefixEnd } from "../../base/latin1.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import { type Meter, WORK } from "../../base/work.ts";
import { type IndexMessage, variantOf } from "./index_definition.ts";
import {
  encodeQueryValue,
  type IndexShape,
  isUnindexable,
  positionOf,
  type PositionRange,
  rulesOf,
  shortened,
  tuplesOf,
} from "./index_entry.ts";
import { textPrefixOf, typeRangeOf } from "./index_value.ts";
import type { EntryRules } from "./record_fields.ts";

/** The message `IndexRange` without its index. The values are texts in Extended JSON. */
export interface Filter {
  readonly equals: readonly string[];
  readonly anyOf?: {
    readonly alternatives: readonly { readonly equals: readonly string[] }[];
  } | undefined;
  readonly start?: string | undefined;
  readonly end?: string | undefined;
  readonly startsWith?: string | undefined;
}

interface StoredRecord {
  readonly key: Key;
  readonly value: Uint8Array;
}

/** The parameters of the hash function FNV-1a with 32 bits. */
const FNV = { offset: 0x811c9dc5, prime: 0x01000193 };

/** The entries that one query selects in one index, and their order. */
export class IndexSelection {
  /** In ascending order, without overlaps. */
  readonly ranges: readonly PositionRange[];
  /** True if the query has one value for each field, so that no record has two entries in it. */
  readonly isOneTuple: boolean;
  readonly index: IndexMessage;
  readonly reverse: boolean;
  /** True if the query goes on from a cursor, against the direction of the first page. */
  readonly isTurned: boolean;
  /**
   * The query's cursors begin with this checksum of the query's first page, which is inverted if
   * the query `isTurned`.
   */
  readonly checksum: string;
  #rules: EntryRules | undefined;

  /** @throws {DkvError} INDEX_INVALID, RANGE_INVERTED */
  constructor(
    index: IndexMessage,
    { range, reverse, cursor = "" }: {
      readonly range: Filter;
      readonly reverse: boolean;
      readonly cursor?: string | undefined;
    },
  ) {
    this.ranges = rangesOf(range, index);
    this.isOneTuple = range.equals.length === index.fields.length;
    this.index = index;
    this.reverse = reverse;
    const checksumFor = (direction: boolean) =>
      checksumOf([
        ...[index.prefix, index.name, variantOf(index), `${direction}`],
        ...this.ranges.flatMap(({ start, end }) => [start, end]),
      ]);
    const own = checksumFor(reverse);
    this.isTurned = cursor !== "" && !cursor.startsWith(own) &&
      !cursor.startsWith(inverted(own));
    this.checksum = this.isTurned ? inverted(checksumFor(!reverse)) : own;
  }

  /** True if a record belongs at its highest matching entry, and not at its lowest. */
  get placesAtHighest(): boolean {
    return this.reverse !== this.isTurned;
  }

  /** A position as callers get it. The cursors of one query sort like their positions. */
  cursorOf(position: string): string {
    return this.checksum + position;
  }

  /** All positions of a record below the index's prefix, whether or not the query selects them. */
  *positionsInIndex(
    { key, value }: StoredRecord,
    meter: Meter,
  ): Steps<string[]> {
    const rules = [this.#rules ??= rulesOf(this.index)];
    const [tuples = []] = yield* tuplesOf(value, { rules, meter });
    if (isUnindexable(tuples)) return [];
    return tuples.map((tuple) => positionOf(tuple, key, this.index.prefix));
  }
}

/**
 * The gap that a cursor marks, as the lowest position above the gap; an empty cursor stays empty.
 * The checksum only detects mistakes. A forged cursor does no harm, because a position can only
 * narrow the ranges.
 *
 * @throws {DkvError} MALFORMED
 */
export function gapOfCursor(selection: IndexSelection, cursor: string): string {
  const { checksum, reverse } = selection;
  const hasSameDirection = cursor === "" || cursor.startsWith(checksum);
  if (hasSameDirection || cursor.startsWith(inverted(checksum))) {
    const position = cursor.slice(checksum.length);
    const isBelowRecord = reverse === hasSameDirection;
    return isBelowRecord ? position : position && `${position}\0`;
  }
  const name = JSON.stringify(selection.index.name);
  throw new DkvError(
    "MALFORMED",
    `The cursor doesn't come from a query of the index ${name} with the same values`,
    {
      advice:
        "keep the query the same for all pages, or begin again without a cursor",
    },
  );
}

/** Where the query returns a record below the index's prefix; undefined if it doesn't match. */
export function* positionOfRecord(
  selection: IndexSelection,
  record: StoredRecord,
  meter: Meter,
): Steps<string | undefined> {
  const positions = yield* selection.positionsInIndex(record, meter);
  const bytes = positions.reduce((sum, { length }) => sum + length, 0);
  if (meter(positions.length * WORK.visit + bytes * WORK.readByte)) yield;
  if (selection.placesAtHighest) positions.reverse();
  return positions.find((position) => includes(selection, position));
}

/** A binary search: a record can have a thousand entries, and a query a thousand ranges. */
function includes(selection: IndexSelection, position: string): boolean {
  for (let low = 0, high = selection.ranges.length; low < high;) {
    const middle = (low + high) >> 1;
    const { start, end } = selection.ranges[middle]!;
    if (position < start) high = middle;
    else if (position >= end) low = middle + 1;
    else return true;
  }
  return false;
}

/**
 * The positions that a filter selects: one range for each distinct alternative, in ascending order.
 *
 * @throws {DkvError} INDEX_INVALID, RANGE_INVERTED
 */
export function rangesOf(filter: Filter, index: IndexShape): PositionRange[] {
  // Encoding can't pause. Twice the limit leaves room for the quotes and escapes of JSON.
  const characters = charactersOf(filter);
  if (characters > 2 * CLIENT_LIMITS.indexQueryBytesMax) {
    throw tooLarge(characters);
  }
  const bounds = boundsOf(filter, index);
  const alternatives = alternativesOf(filter);
  const used = filter.equals.length + (alternatives[0]?.length ?? 0) +
    (bounds === null ? 0 : 1);
  if (used > index.fields.length) {
    const { length } = index.fields, names = index.fields.join(", ");
    throw invalid(
      `The query has values for ${used} fields, but the index has only ${length}: ${names}`,
    );
  }
  let encodedBytes = 0;
  const encode = (texts: readonly string[]) => {
    const encoded = texts.map((text) => encodeQueryValue(text, index)).join("");
    encodedBytes += encoded.length;
    if (encodedBytes > CLIENT_LIMITS.indexQueryBytesMax) {
      throw tooLarge(encodedBytes);
    }
    return encoded;
  };
  const common = encode(filter.equals);

  let bytes = 0;
  return [...new Set(alternatives.map(encode))].sort().map((alternative) => {
    const head = common + alternative;
    const range = bounds === null
      ? { start: head, end: prefixEnd(head) || "\xff" }
      : { start: head + bounds.start, end: head + bounds.end };
    bytes += Math.max(range.start.length, range.end.length);
    if (bytes > CLIENT_LIMITS.indexQueryBytesMax) throw tooLarge(bytes);
    return range;
  });
}

/** The length of all values of a filter. */
export function charactersOf(filter: Filter): number {
  const { equals, anyOf, start = "", end = "", startsWith = "" } = filter;
  let characters = start.length + end.length + startsWith.length;
  for (const text of equals) characters += text.length;
  for (const alternative of anyOf?.alternatives ?? []) {
    characters += charactersOf(alternative);
  }
  return characters;
}

function tooLarge(bytes: number): DkvError {
  return invalid(
    `The values of the query take ${bytes} bytes or more, at most ${CLIENT_LIMITS.indexQueryBytesMax} (indexQueryBytesMax)`,
  );
}

/** The values of each alternative. A filter without `anyOf` has one alternative without values. */
function alternativesOf({ anyOf }: Filter): (readonly string[])[] {
  const all = anyOf?.alternatives.map(({ equals }) => equals) ?? [[]];
  const max = CLIENT_LIMITS.indexQueryAlternativesMax;
  if (all.length > max) {
    throw invalid(`The query has ${all.length} alternatives, at most ${max}`);
  }
  const isUneven = all.some(({ length }) => length !== all[0]!.length);
  if (isUneven || anyOf !== undefined && all[0]?.length === 0) {
    throw invalid(
      "All alternatives of a query need the same number of values, at least one",
    );
  }
  return all;
}

/**
 * The bounds of the last field that a filter names; null if it has none. A range with one bound
 * ends where the values of that bound's type end, so that "from 10" finds no texts.
 */
function boundsOf(
  { start, end, startsWith }: Filter,
  index: IndexShape,
): PositionRange | null {
  const hasBound = start !== undefined || end !== undefined;
  if (startsWith !== undefined) {
    if (hasBound) throw invalid("A query has a range or a prefix, not both");
    const prefix = textPrefixOf(encodeQueryValue(startsWith, index));
    if (prefix !== null) return { start: prefix, end: prefixEnd(prefix) };
    throw invalid(
      `The prefix of a query must be a text, not ${shortened(startsWith)}`,
    );
  }
  if (!hasBound) return null;
  const [lower, upper] = [start, end].map((text) =>
    text === undefined ? undefined : encodeQueryValue(text, index)
  );
  const type = typeRangeOf(lower ?? upper!);
  const bounds = { start: lower ?? type.start, end: upper ?? type.end };
  if (bounds.start <= bounds.end) return bounds;
  throw new DkvError(
    "RANGE_INVERTED",
    `The range ends at ${shortened(end!)}, before its start ${
      shortened(start!)
    }`,
  );
}

/** Four bytes that depend on all parts, and on where each part ends. */
export function checksumOf(parts: readonly string[]): string {
  let hash = FNV.offset;
  for (const part of parts) {
    hash = Math.imul(hash ^ part.length, FNV.prime);
    for (let at = 0; at < part.length; at++) {
      hash = Math.imul(hash ^ part.charCodeAt(at), FNV.prime);
    }
  }
  const byte = (shift: number) => hash >>> shift & 0xff;
  return String.fromCharCode(byte(24), byte(16), byte(8), byte(0));
}

function inverted(checksum: string): string {
  const bytes = Array.from(checksum, (byte) => byte.charCodeAt(0) ^ 0xff);
  return String.fromCharCode(...bytes);
}

function invalid(text: string): DkvError {
  return new DkvError("INDEX_INVALID", text);
}

/**
 * Sorts the writes of a transaction into the result of a query.
 * `transaction_index.ts` computes their index entries.
 *
 * @module
 */

import {
  gapOfCursor,
  type IndexSelection,
} from "../proto/formats/index_selection.ts";
import type { QueriedRange, QueryOperation } from "./index_query.ts";
import type { Entry } from "./result.ts";
import { type Span, without } from "./span.ts";

/**
 * A record that a query has found, and its position in the index.
 *
 * @internal
 */
export interface Match {
  readonly entry: Entry;
  readonly position: string;
}

/**
 * An entry that an index will have for a record that the transaction has written.
 *
 * @internal
 */
export interface OwnIndexEntry {
  readonly position: string;
  /** The name of the record's key. */
  readonly name: string;
  /** Returns a new copy of the record, which the program may change. */
  readonly read: () => Entry;
}

/**
 * The matches of a query among the transaction's own records, in the order of the query. `ranges`
 * has the entries in each range of the selection, all in ascending order, and may be changed.
 *
 * @internal
 */
export function* matchesAmong(
  ranges: OwnIndexEntry[][],
  { query, selection }: { query: QueryOperation; selection: IndexSelection },
): Generator<Match, undefined> {
  const { reverse, isTurned, placesAtHighest } = selection;
  const gap = gapOfCursor(selection, query.after ?? "");
  const firsts = firstEntries(ranges, placesAtHighest);
  for (const { position, read } of isTurned ? [...firsts].reverse() : firsts) {
    if (gap === "" || (reverse ? position < gap : position >= gap)) {
      yield { entry: read(), position: selection.cursorOf(position) };
    }
  }
}

/** A record with an array can have several entries, and belongs at the first of them. */
function* firstEntries(
  ranges: OwnIndexEntry[][],
  reverse: boolean,
): Generator<OwnIndexEntry> {
  const seen = new Set<string>();
  for (const range of reverse ? ranges.reverse() : ranges) {
    for (const own of reverse ? range.reverse() : range) {
      if (seen.has(own.name)) continue;
      seen.add(own.name);
      yield own;
    }
  }
}

/**
 * Merges the store's matches with the matches among the transaction's own writes. It leaves out the
 * stored records that the transaction has replaced or deleted.
 *
 * @internal
 */
export async function* mergeMatches(
  stored: AsyncIterable<Match>,
  { own, isReplaced, reverse = false }: {
    readonly own: Iterable<Match>;
    readonly isReplaced: (entry: Entry) => boolean;
    readonly reverse?: boolean | undefined;
  },
): AsyncGenerator<Match> {
  const rest: Iterator<Match, undefined> = own[Symbol.iterator]();
  let next = rest.next().value;
  for await (const match of stored) {
    while (next && !precedes(match.position, next.position, reverse)) {
      yield next;
      next = rest.next().value;
    }
    if (!isReplaced(match.entry)) yield match;
  }
  for (; next; next = rest.next().value) yield next;
}

/** The positions of an index that a query has passed. @internal */
export function passedRanges(
  { query, last }: QueriedRange,
  { ranges, checksum, reverse }: IndexSelection,
): Span[] {
  const [from, to] = [query.after, last].map((cursor) =>
    cursor?.slice(checksum.length)
  );
  const [lowest, highest] = reverse ? [to, from] : [from, to];
  const outside: Span[] = [];
  if (lowest) outside.push({ start: "", end: lowest });
  if (highest) outside.push({ start: `${highest}\0`, end: "" });
  return ranges.flatMap((range) => without(range, outside));
}

function precedes(a: string, b: string, reverse: boolean): boolean {
  return reverse ? a > b : a < b;
}

/**
 * Merges the uncommitted writes of a transaction into the result of a query of an index, so that
 * the transaction's function sees its own writes. `run.ts` calls it, and `index_entries.ts`
 * computes the index entries of these writes.
 *
 * A query selects one range of the index for each of its alternatives
 * (`proto/formats/index_selection.ts`). It returns the entries by _rank_: their position without
 * the _head_, which is the start that all positions of a range share.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { UNMETERED } from "../../base/resources/work.ts";
import {
  boundaryOfCursor,
  type IndexSelection,
} from "../../proto/formats/index_selection.ts";
import { RankQueue } from "../../proto/formats/rank_queue.ts";
import type { QueryOperation } from "../operations/index_query.ts";
import type { Entry } from "../calls/result.ts";

/**
 * A record that a query has found, and the cursor after it. The cursors sort like the records.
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

interface RankedEntry {
  readonly own: OwnIndexEntry;
  readonly rank: string;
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
  const { reverse, isTurned } = selection;
  // A cursor lies between two ranks, and `bound` is the lowest rank above it. A query `isTurned` if
  // it goes on from its cursor against the direction of its first page. The first page's direction
  // still decides at which entry a record belongs, so the list is reversed only afterwards.
  const bound = boundaryOfCursor(selection, query.after ?? "");
  const firsts = firstEntries(byRank(ranges, selection));
  for (const { own, rank } of isTurned ? [...firsts].reverse() : firsts) {
    if (bound === null || (reverse ? rank < bound : rank >= bound)) {
      yield { entry: own.read(), position: selection.cursorOf(rank) };
    }
  }
}

/**
 * The matches that have the words of a search. `select` is only called when the caller takes the
 * first match. By then, the store's first response has told which rules for words the index has
 * (`Searched.hasOldWords`).
 *
 * @internal
 */
export function* withWords(
  matches: Iterable<Match>,
  select: () => IndexSelection,
): Generator<Match, undefined> {
  let selection: IndexSelection | undefined;
  for (const match of matches) {
    const { keyBytes, value } = match.entry;
    const record = { key: toLatin1(keyBytes), value };
    selection ??= select();
    const positions = allSteps(selection.positionsInIndex(record, UNMETERED));
    if (positions.length > 0) yield match;
  }
}

/** Merges the ranges, in the direction of the first page, and only as far as the caller reads. */
function* byRank(
  ranges: OwnIndexEntry[][],
  selection: IndexSelection,
): Generator<RankedEntry> {
  // True if the first page was descending. A record then belongs at its highest rank.
  const reverse = selection.placesAtHighest;
  const queue = new RankQueue<RankedEntry & { at: number }>({ reverse });
  const addNextOf = (at: number) => {
    const own = ranges[at]!.pop();
    if (own === undefined) return;
    const rank = own.position.slice(selection.ranges[at]!.head.length);
    queue.add({ own, rank, at });
  };
  for (const [at, range] of ranges.entries()) {
    if (!reverse) range.reverse();
    addNextOf(at);
  }
  for (let next = queue.take(); next; next = queue.take()) {
    yield next;
    addNextOf(next.at);
  }
}

/** A record with an array can have several entries, and belongs at the first of them. */
function* firstEntries(entries: Iterable<RankedEntry>): Generator<RankedEntry> {
  const seen = new Set<string>();
  for (const entry of entries) {
    if (seen.has(entry.own.name)) continue;
    seen.add(entry.own.name);
    yield entry;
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
  // The first response tells by which rules a search must test the own records.
  let next: Match | undefined | null = null;
  for await (const match of stored) {
    if (next === null) next = rest.next().value;
    while (next && !precedes(match.position, next.position, reverse)) {
      yield next;
      next = rest.next().value;
    }
    if (!isReplaced(match.entry)) yield match;
  }
  if (next === null) next = rest.next().value;
  for (; next; next = rest.next().value) yield next;
}

function precedes(a: string, b: string, reverse: boolean): boolean {
  return reverse ? a > b : a < b;
}

/**
 * Sorts the writes of a transaction into the result of a query. The store hasn't seen these writes
 * yet, so the client computes their index entries, by the same rules as the store.
 *
 * @module
 */

import { toLatin1 } from "../base/latin1.ts";
import { type QueryOperation, selectionOf } from "./index_query.ts";
import { Prefix } from "./prefix.ts";
import type { Entry } from "./result.ts";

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
 * The matches that a query will have among these records once they are stored, in the order of the
 * query. The records must be below the prefix of the index, and the query must name its fields.
 *
 * @internal
 */
export function matchesAmong(
  records: readonly Entry[],
  query: QueryOperation,
): Match[] {
  if (records.length === 0) return [];
  const { after, reverse = false } = query;
  const selection = selectionOf(query, new Prefix(""));
  const matches: Match[] = [];
  for (const entry of records) {
    const found = selection.positionOfRecord(
      toLatin1(entry.keyBytes),
      entry.value,
    );
    if (found === undefined) continue;
    const position = selection.cursorOf(found);
    if (!after || precedes(after, position, reverse)) {
      matches.push({ entry, position });
    }
  }
  return matches.sort((a, b) =>
    precedes(a.position, b.position, reverse) ? -1 : 1
  );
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
    readonly own: readonly Match[];
    readonly isReplaced: (entry: Entry) => boolean;
    readonly reverse?: boolean | undefined;
  },
): AsyncGenerator<Match> {
  let next = 0;
  for await (const match of stored) {
    while (
      next < own.length &&
      !precedes(match.position, own[next]!.position, reverse)
    ) {
      yield own[next++]!;
    }
    if (!isReplaced(match.entry)) yield match;
  }
  yield* own.slice(next);
}

function precedes(a: string, b: string, reverse: boolean): boolean {
  return reverse ? a > b : a < b;
}

/**
 * `deleteMatches` deletes the first records that a query of an index selects, in one revision. It
 * needs no cursor: a deleted record takes all its entries along, so the next call begins with the
 * records that are left, wherever they have moved in the index.
 *
 * A client's collection first reads the matches, to see that its schema agrees, and names them in
 * the request's field `only`. The command then skips each of these records that has changed since.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { rangesOf } from "../../proto/formats/index_selection.ts";
import type {
  DeleteMatchesRequest,
  Index,
  Range,
  SeenMatches,
} from "../../proto/generated/kvstore.ts";
import { deleteBatch } from "../deletes/delete_batch.ts";
import { all } from "../users/footprint.ts";
import {
  entriesAt,
  type IndexPlace,
  prefixRange,
  recordKeyOfEntry,
} from "../indexes/layout.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { type Key, keyAfter, type KeyVersion } from "../range.ts";
import { filterOf } from "../indexes/bound_operators.ts";
import {
  checkHasNoSearch,
  queryAccess,
  workToEncode,
  workToFind,
} from "../reads/index_query.ts";
import { refuseWriteId } from "../validate.ts";
import { checkNames } from "./change_indexes.ts";
import type { CommandDefinition } from "./definition.ts";
import { refusalOfQuery } from "./query.ts";

export const DELETE_MATCHES: CommandDefinition<
  DeleteMatchesRequest,
  "deleteMatches"
> = {
  result: "deleteMatches",

  check(request) {
    // The node has moved the write id to the command. The store would ignore one in the request.
    refuseWriteId(request);
    checkNames(request.range.index);
    checkHasNoSearch(request.range);
    if (request.only !== undefined) {
      checkSeen(request.only, request.range.index);
    }
    const { equals, anyOf, start, end, startsWith } = request.range;
    const hasFilter = equals.length > 0 ||
      (anyOf ?? start ?? end ?? startsWith) !== undefined;
    if (hasFilter || request.all) return;
    throw new DkvError(
      "INDEX_INVALID",
      "A delete needs equals, any_of, start, end or starts_with. For all records, set `all`",
    );
  },

  /** The number of deleted records tells something about their values, so it is also a read. */
  footprint({ range: query }) {
    const range = prefixRange(query.index.prefix);
    return all(queryAccess(query), {
      type: "delete",
      range,
      inBatches: true,
    });
  },

  *apply({ range, only }, { store }) {
    const { mvcc, keys, indexReader } = store;
    keys.stepBudget.spend(workToEncode(range));
    let matches;
    try {
      const found = indexReader.findReady(range.index, mvcc.revision);
      const ranges = rangesOf(filterOf(range, store.state), found.index)
        .map((positions) => entriesAt(found, positions));
      keys.stepBudget.spend(workToFind(ranges));
      matches = only ? unchanged(only, mvcc) : recordsIn(ranges, found, mvcc);
    } catch (error) {
      return refusalOfQuery(error);
    }
    const { deleted, next } = yield* deleteBatch(matches, store);
    const more = next !== null;
    return { type: "deleteMatches", revision: mvcc.revision, deleted, more };
  },
};

/** The footprint has only the prefix, so it must cover the keys. @throws {DkvError} MALFORMED */
function checkSeen({ keys }: SeenMatches, { prefix }: Index): void {
  const max = LIMITS.listPageEntries;
  const isCovered = (key: Key) => key.startsWith(prefix) && !isBookkeeping(key);
  if (keys.length <= max && keys.every(isCovered)) return;
  throw new DkvError(
    "MALFORMED",
    `A delete by a query names at most ${max} keys (listPageEntries), all with the prefix of its index`,
  );
}

/**
 * The records that a query has returned, with null for each that has changed since. For a null,
 * `deleteBatch` deletes nothing, but may pause, so that a long search doesn't block the node.
 */
function* unchanged(
  { keys, revision }: SeenMatches,
  mvcc: Mvcc,
): Generator<KeyVersion | null> {
  for (const key of keys) {
    const record = mvcc.find(key);
    yield record !== undefined && record.modRevision <= revision
      ? record
      : null;
  }
}

/**
 * The record of each entry in the ranges. A null follows each range, so that the caller can pause
 * even among many empty ranges. The caller may delete keys between two records.
 */
function* recordsIn(
  ranges: readonly Range[],
  place: IndexPlace,
  mvcc: Mvcc,
): Generator<KeyVersion | null> {
  for (const range of ranges) {
    let entry = firstKeyIn(range, mvcc);
    while (entry !== null) {
      yield mvcc.find(recordKeyOfEntry(entry, place))!;
      entry = firstKeyIn({ start: keyAfter(entry), end: range.end }, mvcc);
    }
    yield null;
  }
}

function firstKeyIn(range: Range, mvcc: Mvcc): Key | null {
  let first: Key | null = null;
  mvcc.visit(range, ({ key }) => {
    first = key;
    return false;
  });
  return first;
}

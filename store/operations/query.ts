/**
 * `query` reads a range of a secondary index, in a transaction without writes.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { QueryRequest } from "../../proto/generated/kvstore.ts";
import {
  checkHasNoSearch,
  queryIndex,
  recordsAccess,
} from "../reads/index_query.ts";
import { type ErrorResult, errorResult, resultBytes } from "../result.ts";
import { isRefusal } from "../rows.ts";
import type { OperationDefinition } from "./definition.ts";
import { checkIndexCheck } from "./change_indexes.ts";
import { checkCount, checkRevision, refuseReadOptions } from "../validate.ts";

/** Checks a query that isn't part of a transaction. Its values are checked when it runs. */
export function checkQuery(
  { range, limit, offset = 0, revision, check }: QueryRequest,
): void {
  checkHasNoSearch(range);
  if (check !== undefined) checkIndexCheck(check);
  checkCount("limit", limit);
  checkCount("offset", offset);
  checkRevision(revision);
}

/** The result of a command whose query has thrown. Throws a fault of this replica again. */
export function refusalOfQuery(error: unknown): ErrorResult {
  if (!isRefusal(error)) throw error;
  const { code, message, violation } = error;
  return { ...errorResult(code, message), violation };
}

export const QUERY: OperationDefinition<QueryRequest> = {
  check(request) {
    refuseReadOptions(request);
    checkQuery(request);
    if (request.inParts) {
      throw new DkvError("MALFORMED", "A transaction can't count in parts");
    }
    if (!request.listDoubts) return;
    throw new DkvError("MALFORMED", "A transaction can't list doubts");
  },

  /** The state decides which records match, so the range has all keys that the index covers. */
  footprint({ range: query, limit, reverse, countOnly: keysOnly }) {
    const { range } = recordsAccess(query.index);
    return {
      type: "return",
      selection: { type: "scan", range, limit, reverse, keysOnly },
      query,
    };
  },

  /**
   * Runs the query from the log. A transaction without writes only gets there if it must follow a
   * write of its client; otherwise, `query` below runs instead.
   *
   * `apply` is the first phase of an operation, the only phase that may fail. It returns the second
   * phase, a function that makes the change. The transaction changes nothing, so the query can read
   * in the first phase, and the function only returns the result.
   */
  *apply(request, execution) {
    const { meter } = execution.budget;
    try {
      const result = yield* queryIndex(request, execution.indexSource(), meter);
      return execution.chargeBytes(resultBytes(result)) ?? (() => result);
    } catch (error) {
      return refusalOfQuery(error);
    }
  },

  query: (request, query) => query.queryIndex(request),
};

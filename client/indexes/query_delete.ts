/**
 * Deletes the records that match a query, in batches that the store selects and deletes atomically.
 *
 * @module
 */

import { inSteps } from "../../base/outcome.ts";
import { INDEXES_DELETE_MATCHES } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import {
  type QueryDeleteResult,
  type QueryOperation,
  toIndexRange,
} from "../operations/index_query.ts";
import type { Requests } from "../keys/requests.ts";

/** See `IndexQueries.delete`. The timeout applies to each batch. @internal */
export function deleteMatches(
  requests: Requests,
  query: QueryOperation & CallOptions,
): Promise<QueryDeleteResult> {
  const range = toIndexRange(query, requests.prefix);
  // `{ range: {} }` is how a program asks for all records.
  const all = query.range !== undefined;
  const { timeoutMs, signal } = query;
  const options = { timeoutMs, signal, hasTurn: requests.hasTurn };
  return inSteps(async (noteChange) => {
    let deleted = 0;
    while (true) {
      const batch = await requests.ownerOfIndex(range.index)
        .write(INDEXES_DELETE_MATCHES, { range, all }, options);
      deleted += batch.deleted;
      if (!batch.more) return { deleted };
      noteChange(`${deleted} of the matching records were deleted`);
    }
  });
}

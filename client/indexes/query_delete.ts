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
  selectionOf,
  toIndexRange,
} from "../operations/index_query.ts";
import { spanOf } from "../calls/span.ts";
import { outsideWriteNoter } from "../keys/outside_writes.ts";
import { recordsOf } from "../operations/operation.ts";
import type { Requests } from "../keys/requests.ts";

/** See `IndexQueries.delete`. The timeout applies to each batch. @internal */
export function deleteMatches(
  requests: Requests,
  query: QueryOperation & CallOptions,
): Promise<QueryDeleteResult> {
  const range = toIndexRange(query, requests.prefix);
  // `{ range: {} }` is how a program asks for all records.
  const all = query.range !== undefined;
  const { timeoutMs, signal } = requests.limited(query);
  const options = { timeoutMs, signal, hasTurn: requests.hasTurn };
  const note = outsideWriteNoter(requests.shards);
  return inSteps(async (noteChange) => {
    let deleted = 0;
    while (true) {
      const batch = await requests.ownerOfIndex(range.index)
        .write(INDEXES_DELETE_MATCHES, { range, all }, options);
      deleted += batch.deleted;
      if (note && batch.deleted > 0) {
        const span = spanOf(recordsOf(range.index));
        const selection = selectionOf(query, requests.prefix);
        note([{ span, selection, revision: batch.revision }]);
      }
      if (!batch.more) return { deleted };
      noteChange(`${deleted} of the matching records were deleted`);
    }
  });
}

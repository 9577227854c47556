/**
 * `put` stores a value under a key.
 *
 * Like every operation, a put has two phases (`definition.ts`). `apply` changes nothing: it checks
 * the put, and _announces_ the write and the read of the previous entry, so that the store can
 * check them together with the rest of a transaction. The function that `apply` returns makes the
 * change, and is only called if nothing has failed.
 *
 * A put fails unless its `requiredIndexes` are ready. A client relies on that for unique values,
 * because only a ready index refuses every duplicate.
 *
 * @module
 */

import type { PutRequest } from "../../proto/generated/kvstore.ts";
import { withPrevious } from "../users/footprint.ts";
import { rangeOf } from "../range.ts";
import { withDeferred } from "../result.ts";
import { checkRequiredIndexes } from "./change_indexes.ts";
import type { OperationDefinition } from "./definition.ts";
import { checkKey, checkTtl, refuseWriteId } from "../validate.ts";

export const PUT: OperationDefinition<PutRequest> = {
  check(request) {
    // The node has moved the call's write id to the command, so an id here would be ignored.
    refuseWriteId(request);
    checkKey(request.key);
    checkTtl(request);
    checkRequiredIndexes(request);
  },

  footprint: ({ key, value, lease, returnPrevious }) =>
    withPrevious(
      { type: "store", key, valueBytes: value.length, value, lease },
      returnPrevious && rangeOf(key),
    ),

  apply(request, execution) {
    const { revision } = execution;
    const error = execution.announcePut(request, request);
    if (error !== null) return error;
    const readPrevious = execution.selectReplaced(
      request.returnPrevious && request.key,
    );
    return () => {
      // If the command defers its reads, `entries` is empty. `deferred` is then the query with
      // which the client's node reads the previous entry afterwards.
      const { entries, deferred } = readPrevious();
      const version = execution.put(request);
      const previous = entries[0] ?? null;
      const result = { type: "put", revision, version, previous } as const;
      if (!request.returnCreateRevision) return withDeferred(result, deferred);
      const { createRevision } = execution.mvcc.newest(request.key)!;
      return withDeferred({ ...result, createRevision }, deferred);
    };
  },
};

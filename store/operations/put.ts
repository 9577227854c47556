/**
 * `put` stores a value under a key.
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
    const error = execution.announcePut(request, request.requiredIndexes);
    if (error !== null) return error;
    const readPrevious = execution.selectReplaced(
      request.returnPrevious && request.key,
    );
    return () => {
      const { entries, deferred } = readPrevious();
      const version = execution.put(request);
      const previous = entries[0] ?? null;
      const result = { type: "put", revision, version, previous } as const;
      if (!request.returnCreateRevision) return withDeferred(result, deferred);
      const { createRevision } = execution.mvcc.record(request.key)!;
      return withDeferred({ ...result, createRevision }, deferred);
    };
  },
};

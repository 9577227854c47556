/**
 * `delete` deletes a key, or all keys of a range.
 *
 * @module
 */

import type { DeleteRequest } from "../../proto/generated/kvstore.ts";
import { withPrevious } from "../footprint.ts";
import { targetOf } from "../range.ts";
import { withDeferred } from "../result.ts";
import type { OperationDefinition } from "./definition.ts";
import { checkTarget, refuseWriteId } from "./validate.ts";

export const DELETE: OperationDefinition<DeleteRequest> = {
  check(request) {
    refuseWriteId(request);
    checkTarget(request);
  },

  footprint(request) {
    const range = targetOf(request);
    const { returnPrevious } = request;
    return withPrevious({ type: "delete", range }, returnPrevious && range);
  },

  apply(request, execution) {
    const range = targetOf(request);
    const { returnPrevious } = request;
    execution.announceDelete(range);
    const readPrevious = execution.selectPrevious(returnPrevious && range);
    return () => {
      const { entries: previous, deferred } = readPrevious();
      const deleted = execution.keys.delete(range, execution.revision);
      const { revision } = execution.mvcc;
      return withDeferred(
        { type: "delete", revision, deleted, previous },
        deferred,
      );
    };
  },
};

/**
 * `delete` deletes a key, or all keys of a range.
 *
 * @module
 */

import type { DeleteRequest } from "../../proto/generated/kvstore.ts";
import type { Selected } from "../execution.ts";
import { withPrevious } from "../footprint.ts";
import { isOneKey, targetOf } from "../range.ts";
import { type OperationResult, withDeferred } from "../result.ts";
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
    const { keys, mvcc, revision } = execution;
    const resultOf = (
      { entries: previous, deferred }: Selected,
      deleted: number,
    ): OperationResult =>
      withDeferred(
        { type: "delete", revision: mvcc.revision, deleted, previous },
        deferred,
      );
    if (isOneKey(range)) {
      return () =>
        resultOf(readPrevious(), Number(keys.delete(range.start, revision)));
    }
    return function* () {
      return resultOf(readPrevious(), yield* keys.deleteRange(range, revision));
    };
  },
};

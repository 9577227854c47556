/**
 * `delete` deletes a key, or all keys of a range, in one revision. So a range must fit into the
 * budget of a transaction. `delete_in_batches.ts` handles the requests with `batch`, which delete a
 * range in parts.
 *
 * A delete has two phases (`definition.ts`). The first phase, `apply`, changes nothing and may
 * fail. It returns the second phase, which makes the change and must not fail.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import type { DeleteRequest } from "../../proto/generated/kvstore.ts";
import type { Execution, Selected } from "../transactions/execution.ts";
import { withPrevious } from "../users/footprint.ts";
import { andThen, mapSteps, type MaybeSteps } from "../budgets/maybe_steps.ts";
import { isOneKey, targetOf } from "../range.ts";
import {
  type ErrorResult,
  isErrorResult,
  type OperationResult,
  withDeferred,
} from "../result.ts";
import type { OperationDefinition, PreparedChange } from "./definition.ts";
import { checkTarget, refuseWriteId } from "../validate.ts";

export const DELETE: OperationDefinition<DeleteRequest> = {
  check(request) {
    refuseWriteId(request);
    checkTarget(request);
    if (!request.batch) return;
    throw new DkvError("MALFORMED", "A transaction can't delete in batches");
  },

  footprint(request) {
    const range = targetOf(request);
    const { returnPrevious } = request;
    return withPrevious({ type: "delete", range }, returnPrevious && range);
  },

  apply(request, execution) {
    const range = targetOf(request);
    const { returnPrevious } = request;
    // The whole transaction is checked before this delete happens. The checks must know of the
    // delete, for example because it frees values in unique indexes.
    execution.announceDelete(range);
    if (returnPrevious && execution.mayReturnForeign(range)) {
      return prepareAmongForeign(request, execution);
    }
    const readPrevious = execution.selectPrevious(returnPrevious && range);
    return changeOf(request, execution, readPrevious);
  },
};

/** Prepares a delete that returns its entries, in a shard that still has another shard's keys. */
function* prepareAmongForeign(
  request: DeleteRequest,
  execution: Execution,
): Steps<ErrorResult | PreparedChange> {
  const previous = yield* execution.readOwned(targetOf(request));
  if (isErrorResult(previous)) return previous;
  return changeOf(request, execution, () => previous);
}

/** The second phase of a delete. It calls `readPrevious` before it deletes anything. */
function changeOf(
  request: DeleteRequest,
  execution: Execution,
  readPrevious: () => MaybeSteps<Selected>,
): PreparedChange {
  const { keys, mvcc, revision } = execution;
  const range = targetOf(request);
  // With `deferred`, the result has no entries, but a query by which the client's node reads them.
  const resultOf = (
    { entries: previous, deferred }: Selected,
    deleted: number,
  ): OperationResult =>
    withDeferred(
      { type: "delete", revision: mvcc.revision, deleted, previous },
      deferred,
    );
  const deleteAfter = (previous: Selected): MaybeSteps<OperationResult> =>
    isOneKey(range)
      ? resultOf(previous, Number(execution.delete(range.start)))
      : mapSteps(
        keys.deleteRange(range, revision),
        (deleted) => resultOf(previous, deleted),
      );
  return () => andThen(readPrevious(), deleteAfter);
}

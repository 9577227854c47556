/**
 * `range` reads a range with the options of etcd's `Range`, which `store/range.ts` describes.
 *
 * @module
 */

import type { RangeOperation } from "../range.ts";
import { defineRead, type OperationDefinition } from "./definition.ts";
import { checkCount, checkRevision } from "../validate.ts";

export const RANGE: OperationDefinition<RangeOperation> = defineRead({
  check: checkRangeOperation,
  select: (request) => request,
  respond: (selected) => ({ type: "range", ...selected }),
});

/**
 * Checks the numbers of a range read. As in etcd, a negative revision passes this check, and the
 * read then fails as if that revision were compacted.
 */
export function checkRangeOperation(operation: RangeOperation): void {
  checkRevision(Math.abs(operation.revision));
  checkCount("limit", operation.limit);
  checkRevision(operation.modRevisionMin);
  checkRevision(operation.modRevisionMax);
  checkRevision(operation.createRevisionMin);
  checkRevision(operation.createRevisionMax);
}

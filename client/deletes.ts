/**
 * The result of a delete that takes several requests, such as one for each shard.
 *
 * @module
 */

import { allWrites } from "../base/outcome.ts";
import type { DeleteResult } from "./operation.ts";

/**
 * Waits for all deletes, and adds them up. They have no common revision.
 *
 * @throws {OutcomeUnknownError} if some have failed and others haven't.
 * @internal
 */
export async function allDeleted(
  deletes: readonly Promise<DeleteResult>[],
): Promise<DeleteResult> {
  return sumOf(await allWrites(deletes));
}

/** @internal */
export function sumOf(results: readonly DeleteResult[]): DeleteResult {
  return {
    revision: undefined,
    deleted: results.reduce((sum, { deleted }) => sum + deleted, 0),
    previous: results.flatMap(({ previous }) => previous),
  };
}

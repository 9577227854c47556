/**
 * Bounds the work of one step that deletes keys. Deleting a record also parses its value, and
 * deletes its index entries, so the number of keys says little about how long other writes wait.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import type { Steps } from "../base/scheduler.ts";
import type { StoreParts } from "./parts.ts";
import type { Key } from "./range.ts";

/** Deletes the first of these existing keys in one revision. Returns how many it has deleted. */
export function* deleteBatch(
  found: readonly Key[],
  { mvcc, keys }: Pick<StoreParts, "mvcc" | "keys">,
): Steps<number> {
  const revision = mvcc.revision + 1;
  // Each deleted key or index entry takes one row.
  const endPosition = mvcc.nextPosition + LIMITS.queryDeleteBatchKeys;
  let bytes = 0;
  for (const [deleted, key] of found.entries()) {
    if (
      mvcc.nextPosition >= endPosition || bytes >= LIMITS.queryDeleteBatchBytes
    ) return deleted;
    while (!keys.pace.take()) yield;
    const record = mvcc.find(key)!;
    bytes += record.valueBytes;
    keys.deleteRecord(record, revision);
    if (keys.hasUpkeep) yield* keys.finishUpkeep();
  }
  return found.length;
}

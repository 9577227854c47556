/**
 * Deletes one batch of keys, for a large delete, the erase of a tenant, or the trimming after a
 * split. Deleting a record also parses its value, and deletes its index entries, so the number of
 * keys alone says little about how long other writes wait. A batch therefore also counts index
 * entries and bytes.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type { StoreParts } from "../parts.ts";
import type { Key, KeyVersion } from "../range.ts";
import { deletedBytesOf, expiryRoomOf } from "./delete_cost.ts";

export type BatchParts = Pick<
  StoreParts,
  "mvcc" | "keys" | "expired" | "limits" | "rules"
>;

export interface BatchOptions {
  /** True for a key that the batch leaves alone. */
  readonly skips?: (record: KeyVersion) => boolean;
}

export interface Batch {
  /** The number of deleted keys, without the keys that had expired already. */
  readonly deleted: number;
  /** The first key that the batch hasn't reached; null if there is none. */
  readonly next: Key | null;
}

/** Deletes the first of these keys in one revision. A null only lets a long search pause. */
export function* deleteBatch(
  records: Iterable<KeyVersion | null>,
  { mvcc, keys, expired, limits, rules }: BatchParts,
  { skips }: BatchOptions = {},
): Steps<Batch> {
  const revision = mvcc.revision + 1;
  // Each deleted key or index entry takes one version.
  const versionsMax = mvcc.writtenVersions + limits.queryDeleteBatchKeys;
  let deleted = 0;
  let visited = 0;
  let bytes = 0;
  // A delete takes disk space until a compaction. This is how much the batch may still take, which
  // is Infinity unless the disks lack room.
  let roomBytes = rules.deleteBytesMax;
  for (const record of records) {
    if (keys.stepBudget.meter(WORK.row)) yield;
    if (record === null) continue;
    const isFull = mvcc.writtenVersions >= versionsMax ||
      bytes >= limits.queryDeleteBatchBytes || roomBytes <= 0 ||
      ++visited > limits.deleteBatchVisitsMax;
    if (isFull) return { deleted, next: record.key };
    bytes += record.key.length;
    if (skips?.(record)) continue;
    bytes += record.valueBytes;
    roomBytes -= deletedBytesOf(record.key) + expiryRoomOf(record);
    const isExpired = expired.has(record);
    if (!isExpired) deleted++;
    keys.deleteFound(record, revision, { isExpired });
    // Deletes the record's index entries now, so that they count for `versionsMax`.
    if (keys.hasUpkeep) yield* keys.finishUpkeep();
  }
  return { deleted, next: null };
}

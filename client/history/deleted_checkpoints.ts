/**
 * Brings back the checkpoints of named migrations that an erase or a clear has deleted, before a
 * revert brings back their records. Otherwise, the next start of the program would migrate those
 * records a second time. A checkpoint that exists stays as it is.
 *
 * @module
 */

import type { Range } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import { transactIn } from "../collections/migration_checkpoint.ts";
import { checkpointsCovering } from "../left_out.ts";
import type { ShardVisit } from "../shard_walk.ts";
import { type Period, readPage, turnPage } from "./period.ts";

/** Some keys, and the limits of each call. */
type Scope = CallOptions & { readonly range: Range };

/** Restores the checkpoints for the revert of a range in one shard. @internal */
export async function restoreCheckpoints(
  visit: ShardVisit<Period>,
  { range, noteWrite, ...limits }: Scope & { noteWrite: () => void },
): Promise<void> {
  const deleted = checkpointsCovering(
    range,
    (checkpoints) => deletedKeys(visit, { ...limits, range: checkpoints }),
  );
  for await (const { keyBytes: key, value } of deleted) {
    const { succeeded } = await transactIn(visit.shard, {
      compares: [{ key, modRevision: 0 }],
      then: [{ type: "put", key, value }],
    }, limits);
    if (succeeded) noteWrite();
  }
}

/**
 * The keys that existed at the start of a period, and don't exist now. The end of the period would
 * be too early, because a clear deletes the checkpoints after the records.
 */
async function* deletedKeys(
  { shard, progress: { fromRevision } }: ShardVisit<Period>,
  { range, ...limits }: Scope,
): AsyncGenerator<{ keyBytes: Uint8Array; value: Uint8Array }> {
  const progress: Period = { fromRevision, toRevision: 0, rest: range };
  while (progress.rest !== null) {
    const { differences, next } = await readPage({ shard, progress }, limits);
    turnPage(progress, next);
    for (const { from, to } of differences) {
      if (from && !to) yield { keyBytes: from.key, value: from.value };
    }
  }
}

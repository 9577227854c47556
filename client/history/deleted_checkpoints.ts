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
import { checkpointMayCover, withPermittedCheckpoints } from "../left_out.ts";
import type { ShardVisit } from "../shard_walk.ts";
import { type Period, readPage, turnPage } from "./period.ts";

interface RestoreOptions extends CallOptions {
  /** The keys of the revert. */
  readonly range: Range;
  /** Called after each commit. */
  readonly noteWrite: () => void;
}

/**
 * Restores the checkpoints for the revert of a range in one shard, with one commit for each page.
 *
 * @internal
 */
export function restoreCheckpoints(
  { shard, progress: { fromRevision } }: ShardVisit<Period>,
  { range, noteWrite, ...limits }: RestoreOptions,
): Promise<void> {
  return withPermittedCheckpoints(range, async (checkpoints) => {
    // The period lasts until now, because a clear deletes the checkpoints after the records.
    const progress: Period = { fromRevision, toRevision: 0, rest: checkpoints };
    while (progress.rest !== null) {
      const { differences, next } = await readPage({ shard, progress }, limits);
      const deleted = differences.flatMap(({ from, to }) =>
        from && !to && checkpointMayCover(from.key, range) ? [from] : []
      );
      if (deleted.length > 0) {
        const { succeeded } = await transactIn(shard, {
          compares: deleted.map(({ key }) => ({ key, modRevision: 0 })),
          then: deleted.map(({ key, value }) => ({ type: "put", key, value })),
        }, limits);
        // A migration has created one of the checkpoints meanwhile, so read the page again.
        if (!succeeded) continue;
        noteWrite();
      }
      turnPage(progress, next);
    }
  });
}

/**
 * Brings back the checkpoints of named migrations that an erase or a clear has deleted, before a
 * revert brings back their records. Otherwise, the next start of the program would migrate those
 * records a second time. A checkpoint that exists stays as it is.
 *
 * @module
 */

import type { Entry, Range } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import { transactIn } from "../collections/migration_checkpoint.ts";
import { checkpointMayCover, withPermittedCheckpoints } from "../left_out.ts";
import type { ShardVisit } from "../shard_walk.ts";
import type { Shard } from "../shards.ts";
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
      if (await putMissing(shard, deleted, limits)) noteWrite();
      turnPage(progress, next);
    }
  });
}

/**
 * Puts the entries whose keys don't exist, in one commit. Returns false if all keys exist.
 *
 * A migration or another revert may create some of the keys meanwhile. Each further attempt leaves
 * those keys out, so there are no more attempts than entries.
 */
async function putMissing(
  shard: Shard,
  entries: readonly Entry[],
  limits: CallOptions,
): Promise<boolean> {
  let missing = entries;
  while (missing.length > 0) {
    const { succeeded, results } = await transactIn(shard, {
      compares: missing.map(({ key }) => ({ key, modRevision: 0 })),
      then: missing.map(({ key, value }) => ({ type: "put", key, value })),
      else: missing.map(({ key }) => ({ type: "get", key })),
    }, limits);
    if (succeeded) return true;
    const exists = results.map((read) => read.type === "get" && !!read.entry);
    missing = missing.filter((_, at) => !exists[at]);
  }
  return false;
}

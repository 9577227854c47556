/**
 * Brings back the checkpoints of named migrations that an erase or a clear has deleted, before a
 * revert brings back their records. Otherwise, the next start of the program would migrate those
 * records a second time. A checkpoint that exists stays as it is.
 *
 * @module
 */

import { compareBytes } from "../../base/byte_order.ts";
import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import { prefixOfCheckpoint } from "../../proto/formats/migration_checkpoint.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  HISTORY_REVERT,
  type Range,
} from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import { transactIn } from "../collections/migration_checkpoint.ts";
import { toRange } from "../keys.ts";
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
    // A tenant that stays erased must not get its checkpoints back.
    const records = coveredPart(range, key);
    if (!await wouldChange(visit, { ...limits, range: records })) continue;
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

/** The part of a range that a checkpoint covers; all of it for a migration of all tenants. */
function coveredPart(range: Range, checkpointKey: Uint8Array): Range {
  const prefix = prefixOfCheckpoint(toLatin1(checkpointKey));
  if (isDeclaration(prefix)) return range;
  const { start, end } = toRange({ prefix: fromLatin1(prefix) });
  const endsEarlier = range.end.length === 0 ||
    end.length > 0 && compareBytes(end, range.end) < 0;
  return {
    start: compareBytes(start, range.start) > 0 ? start : range.start,
    end: endsEarlier ? end : range.end,
  };
}

/** True if the revert of a period would change a key of a range. */
async function wouldChange(
  { shard, progress: { fromRevision, toRevision } }: ShardVisit<Period>,
  { range, ...limits }: Scope,
): Promise<boolean> {
  const period: Period = { fromRevision, toRevision, rest: range };
  while (period.rest !== null) {
    const request = { ...period, range: period.rest, dryRun: true };
    const page = await shard.endpoints.call(HISTORY_REVERT, request, limits);
    if (page.reverted > 0) return true;
    turnPage(period, page.next);
  }
  return false;
}

/**
 * Finds the last change of some keys, and the revisions between which it lies in each shard.
 *
 * Shards have no common order, so the times of their last writes decide which write is the last.
 * If that write has a delete id, all shards search for their parts of that delete. The search
 * finds a shard's part whenever the shard has deleted it, and also below later writes.
 *
 * @see docs/decisions.md#a-large-delete-goes-in-batches
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { HISTORY_LAST_CHANGE } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import type { Requests } from "../requests.ts";
import type { ShardVisit } from "../shard_walk.ts";
import type { Shard } from "../shards.ts";
import type { DiffPlan } from "./diff.ts";
import { justBefore, locate, type Period } from "./period.ts";

interface Search extends CallOptions {
  readonly range: api.Range;
  readonly until: Date | number | undefined;
}

/** What one shard has found. The revision is 0 if the shard has found nothing. */
interface Part extends api.LastChangeResponse {
  readonly shard: Shard;
  readonly nowMs: number;
}

/** Returns null if the history has no change of the keys. @internal */
export async function findLastChange(requests: Requests, search: Search) {
  const { range } = search;
  const isWide = requests.shards.hashOf(range) === null;
  let all = await askShards(requests, search);
  let parts = latestOf(all.filter(({ revision }) => revision > 0));
  if (parts.length === 0) return null;
  const { deleteId } = parts[0]!;
  if (deleteId !== 0) {
    // A time says nothing about how far each shard had come, so it doesn't cut the delete.
    const until = isWide ? undefined : search.until;
    all = await askShards(requests, { ...search, until, deleteId })
      .catch(explainCompacted);
    parts = all.filter(({ revision }) => revision > 0);
    if (parts.length === 0) throw compactedError();
  }
  const timeMs = Math.max(...parts.map((part) => part.timeMs));
  const firstTimeMs = Math.min(...parts.map((part) => part.firstTimeMs));
  const times = { timeMs: timeMs || null, firstTimeMs: firstTimeMs || null };
  const visits: ShardVisit<Period>[] = parts.map((
    { shard, firstRevision, revision },
  ) => ({
    shard,
    progress: {
      fromRevision: firstRevision - 1,
      toRevision: revision,
      rest: range,
    },
  }));
  const plan: DiffPlan = { range, visits, nowMs: all[0]!.nowMs };
  if (!isWide) {
    const { revision, firstRevision } = parts[0]!;
    return { change: { revision, since: firstRevision - 1, ...times }, plan };
  }
  if (firstTimeMs === 0) throw compactedError();
  const since = new Date(firstTimeMs);
  const others = all.filter((part) => !parts.includes(part))
    .map(({ shard }) => shard);
  visits.push(...await emptyPeriods(requests, others, { ...search, since }));
  return { change: { revision: 0, since, ...times }, plan };
}

function askShards(
  requests: Requests,
  { range, until, deleteId, ...limits }: Search & { deleteId?: number },
): Promise<Part[]> {
  return requests.across(range, limits, async (shard, left) => {
    const { revision, nowMs } = await locate(shard, { ...left, moment: until });
    const query = { range, revision, deleteId };
    const found = await shard.endpoints.call(HISTORY_LAST_CHANGE, query, left);
    return { ...found, shard, nowMs };
  });
}

/**
 * The writes of the last millisecond. Writes without a delete id count as one change.
 *
 * @internal
 */
export function latestOf<Write extends Pick<Part, "timeMs" | "deleteId">>(
  found: Write[],
): Write[] {
  if (found.length <= 1) return found;
  if (found.some(({ timeMs }) => timeMs === 0)) {
    throw unorderedError("the time of a shard's last write is no longer known");
  }
  const lastMs = Math.max(...found.map(({ timeMs }) => timeMs));
  const latest = found.filter(({ timeMs }) => timeMs === lastMs);
  if (latest.every(({ deleteId }) => deleteId === latest[0]!.deleteId)) {
    return latest;
  }
  const time = new Date(lastMs).toJSON();
  throw unorderedError(`a delete and another write both have the time ${time}`);
}

/**
 * The periods for the shards that have no part of the change. The history of such a shard must
 * reach back to the beginning of the change. Otherwise, a compaction may have removed its part.
 */
function emptyPeriods(
  requests: Requests,
  shards: readonly Shard[],
  { range, since, timeoutMs, signal }: Search & { since: Date },
): Promise<ShardVisit<Period>[]> {
  const options = { target: range, timeoutMs, signal };
  return requests.shards.across(shards, options, async (shard, left) => {
    const moment = justBefore(since);
    const { revision } = await locate(shard, { ...left, moment });
    const progress = {
      fromRevision: revision,
      toRevision: revision,
      rest: null,
    };
    return { shard, progress };
  }).catch(explainCompacted);
}

function unorderedError(reason: string): DkvError {
  return new DkvError(
    "CROSS_SHARD",
    `Cannot tell which shard has the last change of these keys: ${reason}. ` +
      "Name a time before the change instead, as in dkv revert --at TIME",
    { advice: "name a time, or select a prefix in one shard, such as ann/" },
  );
}

function explainCompacted(error: unknown): never {
  throw hasCode(error, "REVISION_COMPACTED") ? compactedError(error) : error;
}

function compactedError(cause?: unknown): DkvError {
  return new DkvError(
    "REVISION_COMPACTED",
    "The history of a shard doesn't reach back to the beginning of the last change. " +
      (cause instanceof DkvError ? `${cause.message}. ` : "") +
      "Instead, restore a backup, or name a time as in dkv revert --at TIME, " +
      "if need be for a prefix in one shard, such as ann/",
    { cause },
  );
}

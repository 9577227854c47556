/**
 * Reads, raises and compacts the revisions of all shards, for exports, imports and
 * {@linkcode Admin.compactAll}.
 *
 * To _raise_ a revision is to make it jump ahead. An import does that in an unused database, so
 * that no revision of the exported cluster is used a second time.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { inSteps } from "../../base/outcome.ts";
import {
  type CompactRequest,
  KEY_VALUE_COMPACT,
  KEY_VALUE_TRANSACT,
} from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { ALL_KEYS } from "../databases/every_shard.ts";
import { type KeyReader, requestsOf } from "../key_reader.ts";
import type { Requests } from "../keys/requests.ts";
import { ShardWalk } from "../databases/shard_walk.ts";
import type { Shard } from "../databases/shards.ts";

/** The current revision of each shard, and about how many keys it has. @internal */
export function shardStates(
  client: KeyReader,
  { allowStale = false } = {},
): Promise<{ revision: number; keys: number }[]> {
  return requestsOf(client).across(ALL_KEYS, {}, async (shard, left) => {
    const { keys, revision } = await shard.endpoints.retry(
      (endpoint, limits) => endpoint.status(limits),
      left,
    );
    return {
      keys,
      revision: allowStale ? revision : await currentRevision(shard, left),
    };
  });
}

/**
 * Raises the revision of each shard of an unused database, unless that has been done already.
 *
 * @throws {DkvError} REVISION_FUTURE if a program has just written a key; PERMISSION_DENIED
 * @internal
 */
export async function raiseUnusedShards(
  client: KeyReader,
  revision: number,
): Promise<void> {
  // A compaction at a future revision raises the shard's revision. With `raise`, that would happen
  // even in a shard in which keys have been written, and would end their history.
  const request = { revision, raise: false, raiseIfUnused: true };
  await mapInTurn(
    requestsOf(client),
    {},
    (shard) => compact(shard, request, {}),
  );
}

/** @internal */
export function compactShards(
  requests: Requests,
  limits: CallOptions,
): Promise<number[]> {
  // After `noteChange`, `inSteps` keeps an error from claiming that the call had no effect.
  return inSteps((noteChange) =>
    mapInTurn(requests, limits, async (shard) => {
      const revision = await currentRevision(shard, limits);
      await compact(shard, { revision, raise: false }, limits);
      noteChange("Some shards were compacted");
      return revision;
    })
  );
}

async function mapInTurn<Result>(
  requests: Requests,
  limits: CallOptions,
  call: (shard: Shard) => Promise<Result>,
): Promise<Result[]> {
  const walk = ShardWalk.over(requests, { range: ALL_KEYS, progress: null });
  const calls = walk.inTurn(limits, async function* ({ shard }) {
    yield await call(shard);
  });
  const results: Result[] = [];
  for await (const result of calls) results.push(result);
  return results;
}

/** Reads the revision with an empty transaction, because a node's status may be outdated. */
async function currentRevision(
  { endpoints }: Shard,
  limits: CallOptions,
): Promise<number> {
  const empty = { compares: [], then: [], else: [] };
  return (await endpoints.call(KEY_VALUE_TRANSACT, empty, limits)).revision;
}

async function compact(
  { endpoints }: Shard,
  request: CompactRequest,
  limits: CallOptions,
): Promise<void> {
  try {
    await endpoints.write(KEY_VALUE_COMPACT, request, limits);
  } catch (error) {
    // With this code, nothing has changed since the last compaction.
    if (!hasCode(error, "REVISION_COMPACTED")) throw error;
  }
}

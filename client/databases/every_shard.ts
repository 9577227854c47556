/**
 * Sends a write to every shard, such as the change of a declaration for all tenants.
 *
 * @module
 */

import { allWrites } from "../../base/outcome.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { Shard, ShardCall, Shards } from "./shards.ts";
import type { RetryOptions } from "../transport/endpoints.ts";

/** The range of all keys. @internal */
export const ALL_KEYS = { start: NO_BYTES, end: NO_BYTES };

/**
 * Makes a write in each shard, or in the successors of a shard that has split, and returns all
 * results. That isn't atomic, so the write must be one that the program can repeat. `among` limits
 * the write to some shards.
 *
 * @throws {OutcomeUnknownError} if some shards have failed and others haven't.
 * @internal
 */
export async function writeInEveryShard<Result>(
  shards: Shards,
  { among = shards.all, ...options }: RetryOptions & {
    readonly among?: readonly Shard[];
  },
  write: ShardCall<Result>,
): Promise<Result[]> {
  // The successes and failures of all shards, from which `allWrites` chooses the error.
  const outcomes: Promise<unknown>[] = [];
  const results: Result[] = [];
  // Only a split may throw here. Any other error would end the wait for the other successors.
  const attempt: ShardCall<void> = async (shard, left) => {
    const outcome = write(shard, left);
    try {
      results.push(await outcome);
    } catch (error) {
      if (shards.isSplit(error)) throw error;
    }
    outcomes.push(outcome);
  };
  const call = { ...options, target: ALL_KEYS };
  await Promise.all(among.map((shard) => {
    const routed = shards.across([shard], call, attempt);
    // `routed` fails if the client can't follow a split. That counts as a failed write.
    return routed.catch(() => outcomes.push(routed));
  }));
  await allWrites(outcomes);
  return results;
}

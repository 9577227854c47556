/**
 * Fits an import to the quota of its database. A node refuses what exceeds the quota, so the import
 * would otherwise stop halfway.
 *
 * @module
 */

import { delay } from "../../base/time/timer.ts";
import type { Client } from "../../client/client.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";

/** The part of a quota of requests that an import takes. The rest stays for other programs. */
const SHARE_OF_REQUESTS = 0.5;

/** The quota of all shards of a database together. A limit that doesn't apply is Infinity. */
export interface TotalQuota {
  readonly keys: number;
  readonly bytes: number;
  readonly requestsPerSecond: number;
}

/**
 * The limits of keys and bytes apply to each shard, so they are multiplied by the number of shards.
 * That includes the shards that the database may still add by itself.
 */
export async function totalQuotaOf(
  client: Client,
  { database }: NodeStatus,
): Promise<TotalQuota> {
  const { databases } = await client.databases.list();
  const { quota, shards = [], shardsMax = 0 } =
    databases.find(({ name }) => name === (database || "default")) ?? {};
  const count = Math.max(1, shards.length, shardsMax);
  return {
    keys: (quota?.keys || Infinity) * count,
    bytes: (quota?.bytes || Infinity) * count,
    requestsPerSecond: quota?.requestsPerSecond || Infinity,
  };
}

/** Returns a function that resolves when its caller may send the next request. */
export function pacer({ requestsPerSecond }: TotalQuota): () => Promise<void> {
  const gapMs = 1000 / (requestsPerSecond * SHARE_OF_REQUESTS);
  let turnMs = 0;
  return async () => {
    if (gapMs === 0) return;
    const nowMs = performance.now();
    turnMs = Math.max(turnMs, nowMs) + gapMs;
    await delay(turnMs - nowMs);
  };
}

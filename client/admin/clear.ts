/**
 * Empties a database, for `Admin.clear`. It uses only ordinary writes. So each step is applied
 * once, the store checks the user's permissions, and watches, caches and mirrors see the deletes.
 *
 * The price is that it isn't atomic. Deleting and creating the database instead would end all its
 * clients, and is impossible for `default`.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { afterChange } from "../../base/outcome.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import {
  KEY_VALUE_LIST_LEASES,
  KEY_VALUE_REVOKE,
} from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { Indexes } from "../indexes/indexes.ts";
import type { DeleteRangeOptions } from "../operations/options.ts";
import { queuesOf } from "../queues/queue_list.ts";
import type { Requests } from "../keys/requests.ts";
import { TenantNames } from "../tenants/tenant_names.ts";
import { Tenants } from "../tenants/tenants.ts";

/** How many leases, queues or indexes are removed at the same time. */
const CONCURRENCY = 32;
/** The range of all keys. */
const ALL = { start: NO_BYTES, end: NO_BYTES };

/** Empties all shards, as `Admin.clear` describes. `requests` has no prefix. */
export async function clearDatabase(
  requests: Requests,
  { onProgress, ...options }: Omit<DeleteRangeOptions, "returnPrevious">,
): Promise<void> {
  // `keyWrites` counts this client's puts and transactions, except for the commits of handlers. If
  // it has changed by the end, the program has written keys since its call.
  const { keyWrites } = requests.shards;
  // This step comes first, so that a user who may not read and write all keys changes nothing.
  const allKeys = { ...options, prefix: "", requiresRead: true };
  const deleting = requests.deleteRange({ ...allKeys, onProgress });
  // The leases are listed now, because a later list would also have the leases that are granted
  // during a long delete. The empty `catch` prevents an unhandled rejection before `rest` awaits
  // the list.
  const listing = listLeases(requests, options);
  listing.catch(() => {});
  const { deleted } = await deleting;
  const rest = async () => {
    const leases = await listing;
    const queues = [];
    for await (const queue of queuesOf(requests, options)) queues.push(queue);
    await removeEach(queues, (queue) => queue.clear(options));
    await removeEach(
      await new Tenants(new TenantNames(requests, [])).queues(options),
      (queue) => queue.undeclare(options),
    );
    // Locks and elections end with the leases of their candidates.
    await removeEach(leases, ({ shard, lease }) =>
      // If the shard has split since, either half may have the lease.
      requests.shards.across(
        [shard],
        { ...options, target: ALL },
        ({ endpoints }, left) =>
          endpoints.write(KEY_VALUE_REVOKE, { lease }, left).catch(
            ignoreMissing,
          ),
      ));
    const indexes = new Indexes(requests);
    await removeEach(
      await indexes.list(options),
      (index) => indexes.drop(index, options),
    );
    // Until now, handlers of messages and holders of locks could still write keys. But another pass
    // would also delete the keys that the program has created since its call.
    if (requests.shards.keyWrites === keyWrites) {
      await requests.deleteRange({
        ...allKeys,
        onProgress: (more, total, timeMs) =>
          onProgress?.(deleted + more, deleted + total, timeMs),
      });
    }
  };
  await afterChange(rest(), "A part of the database was cleared");
}

/**
 * The leases of all shards, except for the leases of listeners, which go on listening, and for the
 * leases that the client asks for after this call.
 */
async function listLeases(requests: Requests, options: CallOptions) {
  // The node leaves out the leases of listeners. The client adds each lease that it asks for to all
  // sets in `laterLeases`.
  const later = new Set<bigint>();
  requests.shards.laterLeases.add(later);
  const lists = await requests.across(ALL, options, async (shard, left) => {
    const { leases } = await shard.endpoints.call(
      KEY_VALUE_LIST_LEASES,
      {},
      left,
    );
    return leases.map(({ lease }) => ({ shard, lease }));
  }).finally(() => requests.shards.laterLeases.delete(later));
  return lists.flat().filter(({ lease }) => !later.has(lease));
}

/** Calls `remove` for each item. Ignores leases and indexes that were already removed. */
async function removeEach<Item>(
  items: readonly Item[],
  remove: (item: Item) => Promise<unknown>,
): Promise<void> {
  for (let at = 0; at < items.length; at += CONCURRENCY) {
    const batch = items.slice(at, at + CONCURRENCY);
    await Promise.all(batch.map((item) => remove(item).catch(ignoreMissing)));
  }
}

function ignoreMissing(error: unknown): void {
  if (!hasCode(error, "LEASE_NOT_FOUND", "INDEX_NOT_FOUND")) throw error;
}

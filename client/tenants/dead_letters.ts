/**
 * Finds the tenants whose queue has dead letters, and retries or drops these messages, for
 * `tenant_queues.ts`. It goes once through the list of these queues, so it ends even if the
 * messages fail again at once.
 *
 * @module
 */

import { allWrites, inSteps } from "../../base/outcome.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { QUEUES_LIST_QUEUES } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { ALL_KEYS } from "../databases/every_shard.ts";
import { Queue } from "../queues/queue.ts";
import { ShardWalk } from "../databases/shard_walk.ts";
import { declaredPath } from "./shard_route.ts";
import type { TenantNames } from "./tenant_names.ts";

/** How many tenants' queues are changed at the same time. */
const CONCURRENCY = 32;
const SLASH = 0x2f;

/** The queues with this name that have dead letters, a few at a time. @internal */
export function queuesWithDead(
  names: TenantNames,
  name: string,
  limits: CallOptions,
): AsyncIterable<Queue[]> {
  const { root } = names;
  const open = (path: Uint8Array) =>
    new Queue(root.forTenant(path.subarray(0, path.indexOf(SLASH) + 1)), {
      name,
      path,
    });
  const walk = ShardWalk.over(root, {
    range: ALL_KEYS,
    progress: { start: NO_BYTES },
  });
  return walk.inTurn(limits, async function* ({ shard, progress }) {
    do {
      const { queues, next } = await shard.endpoints.call(QUEUES_LIST_QUEUES, {
        prefix: "",
        deadLettersOf: declaredPath(name),
        ...progress,
      }, limits);
      const paths = queues.map(({ queue }) => queue)
        .filter((path) => names.isOfTenant(path));
      for (let at = 0; at < paths.length; at += CONCURRENCY) {
        yield paths.slice(at, at + CONCURRENCY).map(open);
      }
      progress.start = next;
    } while (progress.start.length > 0);
  });
}

/** Calls `change` for all queues, and returns the sum of its results. @internal */
export function changeEach(
  batches: AsyncIterable<Queue[]>,
  change: (queue: Queue) => Promise<number>,
): Promise<number> {
  return inSteps(async (noteChange) => {
    let total = 0;
    for await (const queues of batches) {
      for (const count of await allWrites(queues.map(change))) total += count;
      noteChange(`At least ${total} were changed`);
    }
    return total;
  });
}

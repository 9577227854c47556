/**
 * Lists the queues of a database, in all its shards. Requests name a queue by its _path_: any
 * prefix, followed by `queue:NAME/` (`proto/formats/queue_path.ts`).
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { fromLatin1, textOfKey, toLatin1 } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { decodeUtf8 } from "../../base/encoding/text.ts";
import { queuePartsOf } from "../../proto/formats/queue_path.ts";
import { EVERY_TENANT, isDeclaration } from "../../proto/formats/tenant.ts";
import {
  QUEUES_LIST_QUEUES,
  type QueueStatus,
} from "../../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
} from "../calls/arguments.ts";
import type { Requests } from "../keys/requests.ts";
import type { Shard } from "../databases/shards.ts";
import { noteQueueRead } from "../transactions/running_functions.ts";
import { Queue } from "./queue.ts";
import { sumOfStatuses } from "./queue_totals.ts";

/** Options of {@linkcode Keyspace.queues}. */
export interface ListQueuesOptions extends CallOptions {
  /**
   * Leave out the tenants' queues whose name is in {@linkcode Tenants.queues}. It has no effect
   * unless the user may read all keys. Default: false.
   */
  readonly skipDeclared?: boolean | undefined;
}

/** The queues in use that have the prefix of `requests`, sorted by their path. @internal */
export async function* queuesOf(
  requests: Requests,
  options: ListQueuesOptions,
): AsyncGenerator<Queue, void, undefined> {
  checkOptions(options, { ...CALL_OPTIONS, skipDeclared: "boolean" });
  noteQueueRead(requests.shards);
  for (const { queue: path } of await queueStatuses(requests, options)) {
    const parts = queuePartsOf(toLatin1(requests.prefix.strip(path)))!;
    const own = requests.within(fromLatin1(parts.prefix));
    yield new Queue(own, {
      name: textOfKey(parts.name),
      path: decodeUtf8(path) ?? path,
    });
  }
}

/** The statuses of the queues that {@linkcode queuesOf} yields. @internal */
export async function queueStatuses(
  requests: Requests,
  options: ListQueuesOptions,
): Promise<QueueStatus[]> {
  // Leaves out declarations, and the queues that a client with this prefix can't name: the path
  // `queue:mail/` begins with the prefix `queue:m`, but the rest of that path isn't a valid path.
  return (await statusesOf(requests, options)).filter(({ queue }) =>
    queuePartsOf(toLatin1(requests.prefix.strip(queue))) !== null &&
    !isDeclaration(toLatin1(queue))
  );
}

/** The names of the queues that any shard has a declaration for, sorted. @internal */
export async function declaredNames(
  root: Requests,
  options: CallOptions,
): Promise<string[]> {
  checkOptions(options, CALL_OPTIONS);
  noteQueueRead(root.shards);
  return (await declaredStatuses(root, options)).map(({ queue }) =>
    textOfKey(queuePartsOf(toLatin1(queue))!.name)
  );
}

/**
 * The status of each queue that is declared for all tenants, added up over all shards. @internal
 */
export function declaredStatuses(
  root: Requests,
  options: CallOptions,
): Promise<QueueStatus[]> {
  return statusesOf(root, { ...options, prefix: fromLatin1(EVERY_TENANT) });
}

/** Sorts the lists of several shards by path, and adds up each declaration. @internal */
export function joinShards(
  lists: readonly (readonly QueueStatus[])[],
): QueueStatus[] {
  const byPath = new Map<string, QueueStatus>();
  for (const status of lists.flat()) {
    const path = toLatin1(status.queue), known = byPath.get(path);
    byPath.set(path, known ? sumOfStatuses(known, status) : status);
  }
  return [...byPath.keys()].sort().map((path) => byPath.get(path)!);
}

/**
 * The statuses of the queues below the prefix of `requests`, or below `prefix` if that is given. In
 * both cases, it asks the shards that can have keys with the prefix of `requests`.
 */
async function statusesOf(
  requests: Requests,
  { prefix, skipDeclared, ...options }: ListQueuesOptions & {
    prefix?: Uint8Array;
  },
): Promise<QueueStatus[]> {
  const range = requests.prefix.range({ prefix: "" });
  const listIn = async ({ endpoints }: Shard, left: CallOptions) => {
    const statuses: QueueStatus[] = [];
    let start = NO_BYTES;
    do {
      const request = { prefix: prefix ?? range.start, start, skipDeclared };
      const page = await endpoints.call(QUEUES_LIST_QUEUES, request, left);
      statuses.push(...page.queues);
      start = page.next;
    } while (start.length > 0);
    return statuses;
  };
  // A shard reports a missing permission if it has no queue that the user may read. That must not
  // hide the queues that the user may read in other shards.
  let denial: unknown;
  const noteDenial = (error: unknown) => {
    if (!hasCode(error, "PERMISSION_DENIED")) throw error;
    denial = error;
    return [];
  };
  const lists = await requests.across(
    range,
    options,
    (shard, left) => listIn(shard, left).catch(noteDenial),
  );
  const statuses = joinShards(lists);
  if (denial !== undefined && statuses.length === 0) throw denial;
  return statuses;
}

/**
 * Describes the state that isn't keys: indexes, queues and locks. An export and a revert handle
 * only keys, and say what they leave out, so that nobody deletes a database in the belief that its
 * export has everything.
 *
 * Each description is a phrase that can follow "leaves out". Counting needs a majority and
 * permissions, but must not fail a command that has done its work. So without a count, the phrase
 * is general, such as "any queues".
 *
 * @see docs/reference/state.md
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { fromLatin1, prefixEnd, toLatin1 } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import {
  counted,
  formatCount,
  listed,
  printable,
} from "../../base/encoding/text.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { Client } from "../client.ts";
import { requestsOf } from "../key_reader.ts";
import { toBytes } from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
import type { Shard } from "../databases/shards.ts";
import { MESSAGE_STATES } from "../../proto/formats/queue_path.ts";
import {
  inTenant,
  isDeclaration,
  shownPath,
  tenantPrefixOf,
} from "../../proto/formats/tenant.ts";
import {
  KEY_VALUE_LIST_LOCKS,
  QUEUES_LIST_QUEUES,
  type QueueStatus,
  type Range,
} from "../../proto/generated/kvstore_client.ts";

/** A short timeout, for calls that a command can do without if they fail. */
export const BRIEFLY = { timeoutMs: 3000 };
/** A description counts all indexes, but names only this many. */
const NAMED_INDEXES_MAX = 5;

/** State among some keys that a revert doesn't change. */
export interface LeftOut {
  /** The kind of state. */
  readonly kind: "queues";
  /** A readable description that can follow "leaves out". */
  readonly description: string;
}

/** The keys to look at, with the prefix of their client, and the limits of each call. */
type Scope = CallOptions & { readonly range: Range };

/**
 * The numbers of queues, of their schedules, and of their messages in each state. `completed`
 * counts the completed messages that the queues keep, and `configured` the queues that are paused
 * or have another setting of their own.
 */
type QueueSums = Record<typeof QUEUE_COUNTS[number], number>;

/** The queues of one shard. */
interface QueueCounts extends QueueSums {
  /** The paths of the declarations for all tenants. Every shard has them, so they don't add up. */
  readonly declarations: readonly string[];
}

const QUEUE_COUNTS = [
  "queues",
  "schedules",
  "completed",
  "configured",
  ...MESSAGE_STATES,
] as const;

/** @internal */
export async function leftOutOfRevert(
  requests: Requests,
  scope: Scope,
): Promise<LeftOut[]> {
  const shards = await countInShards(requests, scope, countQueues);
  const description = describeQueues(shards);
  return description === null ? [] : [{ kind: "queues", description }];
}

/** Describes the state that an export of a range omits. The client has no prefix. @internal */
export async function leftOutOfExport(
  client: Client,
  range: Range,
): Promise<string[]> {
  const requests = requestsOf(client);
  const scope = { ...BRIEFLY, range };
  const phrases = await Promise.all([
    describeIndexes(client, range),
    countInShards(requests, scope, countQueues).then(describeQueues),
    countInShards(requests, scope, countLocks).then(describeLocks),
  ]);
  return phrases.filter((phrase) => phrase !== null);
}

/** The count of each shard with keys of the range; null if a shard can't tell. */
async function countInShards<Count>(
  requests: Requests,
  { range, timeoutMs, signal }: Scope,
  count: (shard: Shard, scope: Scope) => Promise<Count>,
): Promise<Count[] | null> {
  try {
    return await requests.across(
      range,
      { timeoutMs, signal },
      (shard, left) => count(shard, { ...left, range }),
    );
  } catch (error) {
    if (error instanceof DkvError) return null;
    throw error;
  }
}

/** Counts the queues whose paths are in a range, as far as the user may read them. */
async function countQueues(shard: Shard, scope: Scope): Promise<QueueCounts> {
  let total = sumOf([]);
  const declarations: string[] = [];
  for await (const status of queuesIn(shard, scope)) {
    const { queue, schedules = 0, hasOwnSettings } = status;
    const path = toLatin1(queue);
    const own = { queues: 1, schedules, configured: hasOwnSettings ? 1 : 0 };
    if (isDeclaration(path)) declarations.push(path);
    else total = sumOf([total, { ...status, ...own }]);
  }
  return { ...total, declarations };
}

/** Describes the queues of several shards; null if there are none. */
function describeQueues(shards: readonly QueueCounts[] | null): string | null {
  if (shards === null) return "any queues, with their messages and schedules";
  const { size } = new Set(shards.flatMap(({ declarations }) => declarations));
  const phrases = [
    describeSums(sumOf(shards)),
    size > 0 && `the declaration of ${counted(size, "queue")} for all tenants`,
  ];
  return phrases.filter(Boolean).join("; ") || null;
}

function describeSums(counts: QueueSums): string | null {
  const { queues, schedules, completed, configured } = counts;
  if (queues === 0) return null;
  const states = MESSAGE_STATES.filter((state) => counts[state] > 0)
    .map((state) => `${formatCount(counts[state])} ${state}`);
  const total = MESSAGE_STATES.reduce((sum, state) => sum + counts[state], 0);
  const contents = listed([
    counted(total, "message") + (total > 0 ? ` (${states.join(", ")})` : ""),
    ...completed > 0 ? [counted(completed, "completed message")] : [],
    counted(schedules, "schedule"),
    ...configured > 0
      ? [`the settings of ${counted(configured, "queue")}`]
      : [],
    // A queue may remember the ids of completed messages, to ignore a repeated enqueue.
    "any kept ids",
  ]);
  return `${counted(queues, "queue")} with ${contents}`;
}

function sumOf(parts: readonly QueueSums[]): QueueSums {
  const sums = QUEUE_COUNTS.map((name) =>
    [name, parts.reduce((sum, part) => sum + part[name], 0)] as const
  );
  return Object.fromEntries(sums) as QueueSums;
}

/** Yields the queues whose paths are in a range. */
async function* queuesIn(
  { endpoints }: Shard,
  { range, ...limits }: Scope,
): AsyncGenerator<QueueStatus> {
  const prefix = prefixOf(range);
  let { start } = range;
  do {
    const page = await endpoints
      .call(QUEUES_LIST_QUEUES, { prefix, start }, limits)
      .catch((error) => {
        // The node refuses the list if the user may read none of the queues.
        if (!hasCode(error, "PERMISSION_DENIED")) throw error;
        return { queues: [], next: NO_BYTES };
      });
    yield* page.queues.filter(({ queue }) => isWithin(range, queue));
    start = page.next;
  } while (start.length > 0 && isWithin(range, start));
}

/** Counts the locks and elections whose names are in a range; null if there are too many. */
async function countLocks(
  { endpoints }: Shard,
  { range, ...limits }: Scope,
): Promise<number | null> {
  const request = { prefix: prefixOf(range) };
  const { locks, more } = await endpoints.call(
    KEY_VALUE_LIST_LOCKS,
    request,
    limits,
  );
  return more ? null : locks.filter(({ name }) => isWithin(range, name)).length;
}

/** Describes the locks and elections of several shards; null if there are none. */
function describeLocks(
  shards: readonly (number | null)[] | null,
): string | null {
  if (shards === null || !shards.every((count) => count !== null)) {
    return "any locks and elections";
  }
  const locks = shards.reduce((sum, count) => sum + count, 0);
  if (locks === 0) return null;
  if (locks === 1) return "1 lock or election";
  return `${formatCount(locks)} locks or elections`;
}

/** Names the indexes that cover keys of a range; null if there are none. */
async function describeIndexes(
  client: Pick<Client, "indexes">,
  range: Range,
): Promise<string | null> {
  let all;
  try {
    all = await client.indexes.list(BRIEFLY);
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    return error.code === "PERMISSION_DENIED" ? null : "any indexes";
  }
  const names = all.flatMap(({ prefix, name }) => {
    const path = toLatin1(toBytes(prefix));
    const keys = printable(fromLatin1(shownPath(path))) || "all keys";
    return mayCover(path, range) ? [`${name} of ${keys}`] : [];
  });
  if (names.length === 0) return null;
  const some = names.slice(0, NAMED_INDEXES_MAX).join(", ");
  const more = names.length > NAMED_INDEXES_MAX ? ", …" : "";
  return `${counted(names.length, "index", "indexes")} (${some}${more})`;
}

/** True if this prefix, which may be a declaration, can have records in a range. */
function mayCover(prefix: string, range: Range): boolean {
  if (!isDeclaration(prefix)) return overlaps(range, fromLatin1(prefix));
  const [start, end] = [toLatin1(range.start), toLatin1(range.end)];
  const tenant = tenantPrefixOf(start);
  // A single key without a tenant isn't a record, but a longer key of the range may have a tenant.
  if (tenant === "") return end !== `${start}\0`;
  // A range that doesn't end within its first tenant may have the records of other tenants.
  return !end.startsWith(tenant) ||
    overlaps(range, fromLatin1(inTenant(prefix, tenant)));
}

/** A prefix of all keys in a range. For the range of a prefix, it is that prefix. */
function prefixOf({ start, end }: Range): Uint8Array {
  if (prefixEnd(toLatin1(start)) === toLatin1(end)) return start;
  const length = start.findIndex((byte, at) => byte !== end[at]);
  return length < 0 ? start : start.subarray(0, length);
}

/** True if a range has keys that begin with a prefix. */
function overlaps(range: Range, prefix: Uint8Array): boolean {
  return isWithin(range, prefix) ||
    toLatin1(range.start).startsWith(toLatin1(prefix));
}

function isWithin({ start, end }: Range, key: Uint8Array): boolean {
  return compareBytes(key, start) >= 0 &&
    (end.length === 0 || compareBytes(key, end) < 0);
}

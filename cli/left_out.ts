/**
 * Counts the state that isn't keys: indexes, queues, locks, migrations, users and other databases.
 * `dkv export` and `dkv revert` handle only keys, and print these counts, so that nobody deletes a
 * database in the belief that its export has everything.
 *
 * Each description is a phrase that can follow "leaves out". Counting needs a majority and
 * permissions, but must not fail a command that has done its work. So without a count, the phrase
 * is general, such as "any queues".
 *
 * @see docs/reference/state.md
 * @module
 */

import { compareBytes } from "../base/byte_order.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import { fromLatin1, prefixEnd, toLatin1 } from "../base/latin1.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import { counted, formatCount, listed, printable } from "../base/text.ts";
import type { CallOptions } from "../client/arguments.ts";
import type { Client } from "../client/client.ts";
import { toBytes } from "../client/keys.ts";
import { Users } from "../client/users.ts";
import { MIGRATIONS, pathOfBytes } from "../proto/formats/bookkeeping.ts";
import { MESSAGE_STATES } from "../proto/formats/queue_path.ts";
import {
  inTenant,
  isDeclaration,
  shownPath,
  tenantPrefixOf,
} from "../proto/formats/tenant.ts";
import {
  KEY_VALUE_METHODS,
  QUEUES_METHODS,
  type QueueStatus,
  type Range,
} from "../proto/generated/kvstore_client.ts";

/** A short timeout, for calls that a command can do without if they fail. */
export const BRIEFLY = { timeoutMs: 3000 };
/** A description counts all indexes, but names only this many. */
const NAMED_INDEXES_MAX = 5;

/** The connection to a shard, or to a database without shards. */
type Shard = Pick<Client, "request">;

/**
 * The numbers of queues, of their schedules, and of their messages in each state. `completed`
 * counts the completed messages that the queues keep, and `configured` the queues that are paused
 * or have another setting of their own.
 */
type QueueSums = Record<typeof QUEUE_COUNTS[number], number>;

/** The queues of one shard. */
export interface QueueCounts extends QueueSums {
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

/**
 * Counts the queues of a shard whose paths are in a range, as far as the user may read them. Null
 * if the shard can't tell.
 *
 * @throws {DkvError} WRONG_SHARD if the shard has split: count in its successors instead
 */
export async function countQueues(
  shard: Shard,
  range: Range,
  limits: CallOptions = {},
): Promise<QueueCounts | null> {
  try {
    let total = sumOf([]);
    const declarations: string[] = [];
    for await (const status of queuesIn(shard, range, limits)) {
      const { queue, schedules = 0, hasOwnSettings } = status;
      const path = toLatin1(queue);
      const own = { queues: 1, schedules, configured: hasOwnSettings ? 1 : 0 };
      if (isDeclaration(path)) declarations.push(path);
      else total = sumOf([total, { ...status, ...own }]);
    }
    return { ...total, declarations };
  } catch (error) {
    return noCountAfter(error);
  }
}

/** Describes the queues of several shards; null if there are none. */
export function describeQueues(
  shards: readonly (QueueCounts | null)[],
): string | null {
  if (!shards.every((counts) => counts !== null)) {
    return "any queues, with their messages and schedules";
  }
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

/**
 * Returns null for an error of the cluster, after which a count is unknown. Throws other errors,
 * and also WRONG_SHARD, because the successors of a shard that has split can give the count.
 */
function noCountAfter(error: unknown): null {
  if (error instanceof DkvError && error.code !== "WRONG_SHARD") return null;
  throw error;
}

/** Yields the queues whose paths are in a range. */
async function* queuesIn(
  shard: Shard,
  range: Range,
  limits: CallOptions,
): AsyncGenerator<QueueStatus> {
  const prefix = prefixOf(range);
  let { start } = range;
  do {
    const page = await shard
      .request(QUEUES_METHODS.ListQueues, { prefix, start }, limits)
      .catch((error) => {
        // The node refuses the list if the user may read none of the queues.
        if (!hasCode(error, "PERMISSION_DENIED")) throw error;
        return { queues: [], next: NO_BYTES };
      });
    yield* page.queues.filter(({ queue }) => isWithin(range, queue));
    start = page.next;
  } while (start.length > 0 && isWithin(range, start));
}

/**
 * Counts the locks and elections of a shard whose names are in a range. Null if the shard can't
 * tell, or has more than it lists.
 *
 * @throws {DkvError} WRONG_SHARD if the shard has split: count in its successors instead
 */
export async function countLocks(
  shard: Shard,
  range: Range,
): Promise<number | null> {
  try {
    const request = { prefix: prefixOf(range) };
    const { locks, more } = await shard
      .request(KEY_VALUE_METHODS.ListLocks, request, BRIEFLY);
    if (more) return null;
    return locks.filter(({ name }) => isWithin(range, name)).length;
  } catch (error) {
    return noCountAfter(error);
  }
}

/** Describes the locks and elections of several shards; null if there are none. */
export function describeLocks(
  shards: readonly (number | null)[],
): string | null {
  if (!shards.every((count) => count !== null)) {
    return "any locks and elections";
  }
  const locks = shards.reduce((sum, count) => sum + count, 0);
  if (locks === 0) return null;
  if (locks === 1) return "1 lock or election";
  return `${formatCount(locks)} locks or elections`;
}

/**
 * Counts the named migrations of a shard that cover keys of a range, as far as the user may read
 * them. Null if the shard can't tell.
 *
 * @throws {DkvError} WRONG_SHARD if the shard has split: count in its successors instead
 */
export async function countMigrations(
  shard: Pick<Client, "list">,
  range: Range,
): Promise<number | null> {
  // A user who may not read all checkpoints may still read the checkpoints within the range.
  for (const start of ["", toLatin1(prefixOf(range))]) {
    const scan = {
      prefix: fromLatin1(MIGRATIONS + start),
      keysOnly: true,
      ...BRIEFLY,
    };
    try {
      let count = 0;
      for await (const { keyBytes } of shard.list(scan)) {
        // The path is the prefix of the collection, a zero byte, and the name.
        const path = pathOfBytes(keyBytes);
        if (overlaps(range, path.subarray(0, path.lastIndexOf(0)))) count++;
      }
      return count;
    } catch (error) {
      if (!hasCode(error, "PERMISSION_DENIED")) return noCountAfter(error);
    }
  }
  return 0;
}

/** Describes the named migrations of several shards; null if there are none. */
export function describeMigrations(
  shards: readonly (number | null)[],
): string | null {
  if (!shards.every((count) => count !== null)) {
    return "the progress of any named migrations";
  }
  const total = shards.reduce((sum, count) => sum + count, 0);
  if (total === 0) return null;
  return `the progress of ${counted(total, "named migration")}`;
}

/** Names the indexes that cover keys of a range; null if there are none. */
export async function describeIndexes(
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

/** True if an index with this prefix, which may be a declaration, can have records in a range. */
function mayCover(prefix: string, range: Range): boolean {
  if (!isDeclaration(prefix)) return overlaps(range, fromLatin1(prefix));
  const tenant = tenantPrefixOf(toLatin1(range.start));
  const end = toLatin1(range.end);
  const isInOneTenant = tenant !== "" && end.startsWith(tenant);
  return !isInOneTenant ||
    overlaps(range, fromLatin1(inTenant(prefix, tenant)));
}

/** Describes the other databases, the settings of the client's database, and the users. */
export async function describeCluster(client: Client): Promise<string[]> {
  const phrases = await Promise.all([
    describeDatabases(client).catch(() => ["any other databases"]),
    describeUsers(client).catch(() => ["any users and roles"]),
  ]);
  return phrases.flat();
}

async function describeDatabases(client: Client): Promise<string[]> {
  const own = (await client.status()).database || "default";
  const { databases } = await client.databases.list(BRIEFLY);
  const others = databases.map(({ name }) => name)
    .filter((name) => name !== own);
  const { shards = [], quota = {} } =
    databases.find(({ name }) => name === own) ?? {};
  const noun = others.length === 1 ? "database" : "databases";
  const phrases = others.length > 0 ? [`the ${noun} ${others.join(", ")}`] : [];
  if (shards.length > 1) {
    phrases.push(`its division into ${shards.length} shards`);
  }
  if (Object.values(quota).some(Boolean)) phrases.push("its quota");
  return phrases;
}

async function describeUsers(client: Client): Promise<string[]> {
  const { users, roles } = await new Users(client, BRIEFLY).list();
  if (users.length + roles.length === 0) return [];
  return [
    `${counted(users.length, "user")} and ${counted(roles.length, "role")}`,
  ];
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

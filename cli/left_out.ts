/**
 * Counts the state that isn't keys: indexes, queues, locks, users and other databases. `dkv export`
 * and `dkv revert` handle only keys, and print these counts, so that nobody deletes a database in
 * the belief that its export has everything.
 *
 * Each description is a phrase that can follow "leaves out". Counting needs a majority and
 * permissions, but must not fail a command that has done its work. So without a count, the phrase
 * is general, such as "any queues".
 *
 * @see docs/state.md
 * @module
 */

import { compareBytes } from "../base/byte_order.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import { prefixEnd, toLatin1 } from "../base/latin1.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import { counted, formatCount, listed, printable } from "../base/text.ts";
import type { Client } from "../client/client.ts";
import { toBytes } from "../client/keys.ts";
import { Users } from "../client/users.ts";
import { MESSAGE_STATES } from "../proto/formats/queue_path.ts";
import {
  KEY_VALUE_METHODS,
  QUEUES_METHODS,
  type QueueStatus,
  type Range,
} from "../proto/generated/kvstore_client.ts";

/** A short timeout, for calls that a command can do without if they fail. */
export const BRIEFLY = { timeoutMs: 3000 };
/** The schedules of this many queues are read at once. */
const QUEUE_CALLS_MAX = 32;
/** A description counts all indexes, but names only this many. */
const NAMED_INDEXES_MAX = 5;

/** The connection to a shard, or to a database without shards. */
type Shard = Pick<Client, "request">;

/** Adds up the queues of several shards, with their messages, schedules and settings. */
export class QueueCounter {
  #queues = 0;
  #schedules = 0;
  /** The completed messages that the queues keep. */
  #completed = 0;
  /** The queues that are paused, or have another setting. */
  #configured = 0;
  readonly #messages = {
    ready: 0,
    delayed: 0,
    running: 0,
    dead: 0,
    blocked: 0,
  };
  #hasFailed = false;

  /** Counts the queues of a shard whose paths are in a range, as far as the user may read them. */
  async add(shard: Shard, range: Range): Promise<void> {
    if (this.#hasFailed) return;
    try {
      for await (const page of queuesIn(shard, range)) {
        await Promise.all(page.map((status) => this.#addQueue(shard, status)));
      }
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#hasFailed = true;
    }
  }

  /** Null if there are no queues. */
  describe(): string | null {
    if (this.#hasFailed) return "any queues, with their messages and schedules";
    if (this.#queues === 0) return null;
    const states = MESSAGE_STATES.filter((state) => this.#messages[state] > 0)
      .map((state) => `${formatCount(this.#messages[state])} ${state}`);
    const total = Object.values(this.#messages).reduce((a, b) => a + b);
    const contents = listed([
      counted(total, "message") + (total > 0 ? ` (${states.join(", ")})` : ""),
      ...this.#completed > 0
        ? [counted(this.#completed, "completed message")]
        : [],
      counted(this.#schedules, "schedule"),
      ...this.#configured > 0
        ? [`the settings of ${counted(this.#configured, "queue")}`]
        : [],
      "any kept ids",
    ]);
    return `${counted(this.#queues, "queue")} with ${contents}`;
  }

  async #addQueue(shard: Shard, status: QueueStatus): Promise<void> {
    this.#queues++;
    for (const state of MESSAGE_STATES) this.#messages[state] += status[state];
    const request = { queue: status.queue };
    const details = await shard.request(
      QUEUES_METHODS.GetQueue,
      request,
      BRIEFLY,
    );
    this.#schedules += details.schedules.length;
    this.#completed += status.completed;
    if (Object.values(details.settings ?? {}).some(Boolean)) this.#configured++;
  }
}

/** Yields the queues whose paths are in a range, at most `QUEUE_CALLS_MAX` at a time. */
async function* queuesIn(
  shard: Shard,
  range: Range,
): AsyncGenerator<QueueStatus[]> {
  const prefix = prefixOf(range);
  let { start } = range;
  do {
    const page = await shard
      .request(QUEUES_METHODS.ListQueues, { prefix, start }, BRIEFLY)
      .catch((error) => {
        // The node refuses the list if the user may read none of the queues.
        if (!hasCode(error, "PERMISSION_DENIED")) throw error;
        return { queues: [], next: NO_BYTES };
      });
    const queues = page.queues.filter(({ queue }) => isWithin(range, queue));
    while (queues.length > 0) yield queues.splice(0, QUEUE_CALLS_MAX);
    start = page.next;
  } while (start.length > 0 && isWithin(range, start));
}

/** Adds up the locks and elections of several shards. */
export class LockCounter {
  #locks = 0;
  /** True if a shard has more locks than it lists. */
  #hasMore = false;
  #hasFailed = false;

  /** Counts the locks and elections of a shard whose names are in a range. */
  async add(shard: Shard, range: Range): Promise<void> {
    if (this.#hasFailed) return;
    try {
      const request = { prefix: prefixOf(range) };
      const { locks, more } = await shard
        .request(KEY_VALUE_METHODS.ListLocks, request, BRIEFLY);
      this.#locks += locks.filter(({ name }) => isWithin(range, name)).length;
      this.#hasMore ||= more;
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#hasFailed = true;
    }
  }

  /** Null if there are no locks and no elections. */
  describe(): string | null {
    if (this.#hasFailed || this.#hasMore) return "any locks and elections";
    if (this.#locks === 0) return null;
    if (this.#locks === 1) return "1 lock or election";
    return `${formatCount(this.#locks)} locks or elections`;
  }
}

/** Names the indexes that cover keys of a range; null if there are none. */
export async function describeIndexes(
  client: Pick<Client, "indexes">,
  { start, end }: Range,
): Promise<string | null> {
  let all;
  try {
    all = await client.indexes.list(BRIEFLY);
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    return error.code === "PERMISSION_DENIED" ? null : "any indexes";
  }
  const names = all.flatMap(({ prefix, name }) => {
    const bytes = toBytes(prefix);
    const overlaps = isWithin({ start, end }, bytes) ||
      toLatin1(start).startsWith(toLatin1(bytes));
    return overlaps ? [`${name} of ${printable(bytes) || "all keys"}`] : [];
  });
  if (names.length === 0) return null;
  const some = names.slice(0, NAMED_INDEXES_MAX).join(", ");
  const more = names.length > NAMED_INDEXES_MAX ? ", …" : "";
  return `${counted(names.length, "index", "indexes")} (${some}${more})`;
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

function isWithin({ start, end }: Range, key: Uint8Array): boolean {
  return compareBytes(key, start) >= 0 &&
    (end.length === 0 || compareBytes(key, end) < 0);
}

/**
 * The keys of the database that splits. Each has a letter for its kind, and a shard key in braces:
 * `k{s3}/1`. So the keys of one kind form a range that spans all shards.
 *
 * @module
 */

import { bookkeepingKey } from "../../../proto/formats/bookkeeping.ts";
import { queuePath } from "../../../proto/formats/queue_path.ts";
import {
  positionOfLatin1,
  type ShardRange,
} from "../../../proto/formats/shard_layout.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type { Index, Range } from "../../../proto/generated/kvstore.ts";
import { rangeWith } from "../../../store/queues/keys.ts";
import type { Key } from "../../../store/range.ts";

/** So few that every shard key is used before and after most splits. */
export const SHARD_KEYS: readonly Key[] = ["s0", "s1", "s2", "s3", "s4", "s5"];

/** All records, keys that expire, keys that locks guard, and counters. */
export const DATA: Range = { start: "k", end: "o" };
/** The records of all shard keys. */
export const RECORDS: Range = { start: "k", end: "l" };
/** The keys of the candidates for all locks. */
export const LOCKS: Range = rangeWith(bookkeepingKey("lock", ""));

/** Records are JSON objects with the field `a`, and never expire. */
export const recordsOf = (shardKey: Key): Key => `k{${shardKey}}/`;
/** These keys have a lease or a TTL. */
export const expiringOf = (shardKey: Key): Key => `l{${shardKey}}/`;
/** The name of a lock, and also the key into which its holders write their fencing tokens. */
export const guardedOf = (shardKey: Key): Key => `m{${shardKey}}`;
export const counterOf = (shardKey: Key): Key => `n{${shardKey}}`;
/** The queue whose messages the clients enqueue and finish. */
export const queueOf = (shardKey: Key): Key =>
  `q{${shardKey}}/${queuePath("jobs")}`;
/** The declaration that covers these queues. */
export const DECLARED_QUEUE: Key = EVERY_TENANT + queuePath("jobs");
/** The queue that has a schedule, and no listener. */
export const scheduledOf = (shardKey: Key): Key =>
  `t{${shardKey}}/${queuePath("ticks")}`;

/** Half of the shard keys inherit their index from this declaration for all tenants. */
export const DECLARED_INDEX: Index = {
  prefix: EVERY_TENANT,
  name: "declared",
  fields: ["a"],
  unique: false,
};

export function inheritsIndex(shardKey: Key): boolean {
  return SHARD_KEYS.indexOf(shardKey) % 2 === 1;
}

export function indexOf(shardKey: Key): Index {
  const name = inheritsIndex(shardKey) ? DECLARED_INDEX.name : "a";
  return { ...DECLARED_INDEX, prefix: recordsOf(shardKey), name };
}

/** The declaration covers all records, also those whose shard key has an index of its own. */
export function entriesMaxOf(key: Key): number {
  const shardKey = SHARD_KEYS.find((one) => key.startsWith(recordsOf(one)));
  if (shardKey === undefined) return 0;
  return inheritsIndex(shardKey) ? 1 : 2;
}

export function isExpiring(key: Key): boolean {
  return key.startsWith("l");
}

export function isGuarded(key: Key): boolean {
  return key.startsWith("m");
}

export function isIn({ start, end }: Range, key: Key): boolean {
  return key >= start && (end === null || key < end);
}

export function owns({ base, start, end }: ShardRange, key: Key): boolean {
  const position = positionOfLatin1(key, base);
  return position >= start && position < end;
}

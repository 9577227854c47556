/**
 * What the clients of a round use: a database, or the keys in one shard of a sharded database. Each
 * has its own revisions, so each is checked by itself.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { shardOf } from "../../proto/formats/shard_key.ts";
import type { Client, Keyspace } from "../../client/client.ts";

/** The keyspaces of a round with several databases. */
export const SEVERAL = ["default", "orders", "events#0", "events#1"] as const;
const SHARDS = 2;

/** Returns the database to connect to: `events#1` → `events`. */
export function databaseOf(name: string): string {
  return name.split("#")[0]!;
}

/** Returns the keys of a keyspace, given a client of its database. */
export function keyspaceOf(client: Client, name: string): Keyspace {
  const prefix = prefixOf(name);
  return prefix === "" ? client : client.prefix(prefix);
}

/**
 * The prefix of the keys of a keyspace; empty for a whole database. The number in the name is the
 * shard that has the prefix when the database is created. A split may hand it to another shard.
 */
export function prefixOf(name: string): string {
  const [, shard] = name.split("#");
  if (shard === undefined) return "";
  for (let number = 0; number < 100; number++) {
    const prefix = `${number}/`;
    if (shardOf(prefix, SHARDS) === Number(shard)) return prefix;
  }
  assert(false, `No prefix is in shard ${shard}`);
}

/** The prefix of the keys of `queue.ts` and `transactions.ts` in a database that splits. */
export const WORK_PREFIX = "work/";

/** The keys of such a workload, given a client of its database. */
export function keysOf(client: Client, database: string): Keyspace {
  return database === "default" ? client : client.prefix(WORK_PREFIX);
}

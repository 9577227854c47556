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
  const [, shard] = name.split("#");
  if (shard === undefined) return client;
  for (let number = 0; number < 100; number++) {
    const prefix = `${number}/`;
    if (shardOf(prefix, SHARDS) === Number(shard)) return client.prefix(prefix);
  }
  assert(false, `No prefix is in shard ${shard}`);
}

/**
 * Lists the named migrations of a database with their progress, for `dkv migrations`.
 *
 * @module
 */

import { type Key, textOfKey, toLatin1 } from "../../base/latin1.ts";
import { MIGRATIONS } from "../../proto/formats/bookkeeping.ts";
import {
  cursorOf,
  lastKeyOf,
  prefixOfCheckpoint,
  quotedNameOf,
} from "../../proto/formats/migration_checkpoint.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { Client } from "../client.ts";
import { requestsOf } from "../key_reader.ts";
import { keyOf, nameOf, toRange } from "../keys.ts";
import { list } from "../list.ts";

/** A named migration. Its keys are latin1. @internal */
export interface MigrationProgress {
  /** The prefix of the records; a declaration for a migration of all tenants. */
  readonly prefix: Key;
  readonly name: string;
  /** How many shards can have its records, and in how many of them it has ended. */
  readonly shards: number;
  endedShards: number;
  /** The last finished key in each shard that is partly migrated. */
  readonly lastKeys: Key[];
}

/**
 * The migrations whose prefixes begin with `prefix`, sorted by prefix and name. The client has no
 * prefix.
 *
 * @throws {DkvError} PERMISSION_DENIED unless the user may read the prefix.
 * @internal
 */
export async function listMigrations(
  client: Client,
  prefix: string,
): Promise<MigrationProgress[]> {
  const root = requestsOf(client);
  const range = toRange({ prefix: keyOf(MIGRATIONS + nameOf(prefix)) });
  const shards = await root.across(
    toRange({ prefix }),
    {},
    ({ endpoints }, left) =>
      Array.fromAsync(list(endpoints, { ...left, prefix: root.prefix, range })),
  );
  const migrations = new Map<Key, MigrationProgress>();
  for (const { keyBytes, value } of shards.flat()) {
    const key = toLatin1(keyBytes), prefix = prefixOfCheckpoint(key);
    const checkpoint = parse(key, value);
    if (checkpoint === null) continue;
    const migration = migrations.get(key) ?? {
      prefix,
      name: checkpoint.name,
      shards: isDeclaration(prefix) ? shards.length : 1,
      endedShards: 0,
      lastKeys: [],
    };
    migrations.set(key, migration);
    if (checkpoint.hasEnded) migration.endedShards++;
    migration.lastKeys.push(...checkpoint.lastKeys);
  }
  return [...migrations.keys()].sort().map((key) => migrations.get(key)!);
}

/** Null if the checkpoint is unreadable. One tenant's own writes must not fail the whole list. */
function parse(key: Key, value: Uint8Array) {
  try {
    const cursor = cursorOf(value);
    return {
      name: String(JSON.parse(textOfKey(quotedNameOf(key)))),
      hasEnded: cursor === null,
      lastKeys: typeof cursor === "string" ? [lastKeyOf(key, cursor)] : [],
    };
  } catch {
    return null;
  }
}

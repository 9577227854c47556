/**
 * Completes the error WRONG_SHARD with where to send the call instead, for `Admission.redirect`.
 * The store of a shard only knows that it doesn't own a key, or that it has been split. The names
 * of the other shards come from the catalogue.
 *
 * @module
 */

import type { DkvError } from "../base/errors.ts";
import {
  currentName,
  formatShardName,
  ownerAt,
  parentOf,
  shardCountOf,
  type ShardLayout,
} from "../proto/formats/shard_layout.ts";
import type { Database, GroupId } from "../store/catalogue/catalogue.ts";
import { layoutOfDatabase } from "../store/catalogue/catalogue_splits.ts";
import { ForeignKeyError } from "../store/result.ts";

/** An error names at most this many shards. */
const NAMES_MAX = 8;

/**
 * The message for a client whose call the store of `group` has refused with `error`. It stays as
 * it is while this node's catalogue doesn't explain the refusal yet.
 */
export function wrongShardText(
  error: DkvError,
  { database, group }: { database: Database; group: GroupId },
): string {
  const { message } = error;
  const { name, groups } = database;
  const shard = groups.indexOf(group);
  if (shard < 0) return message;
  const layout = layoutAfterDecided(database);
  if (error instanceof ForeignKeyError) {
    const owner = ownerAt(error.position, layout);
    if (owner === shard) return message;
    return `${message}: it belongs to shard ${name}#${owner}, not to ${name}#${shard}`;
  }
  // The full name of a shard also says how many shards the caller knows: `events#2/5/1` is shard 2
  // for a client that knows 5 shards, in a database that was created with 1.
  const names = descendantsOf(layout, shard)
    .map((number) => formatShardName(name, currentName(layout, number)));
  if (names.length === 1) return message;
  const shown = names.length <= NAMES_MAX
    ? names
    : [...names.slice(0, NAMES_MAX), `${names.length - NAMES_MAX} more`];
  return `Shard ${name}#${shard} was split: use ${
    shown.slice(0, -1).join(", ")
  } and ${shown.at(-1)}`;
}

/**
 * The layout, with the cut of a running split that is _decided_, and so can no longer be given up.
 * A shard splits, and begins to refuse calls, shortly before the catalogue lists the new shard.
 */
function layoutAfterDecided(database: Database): ShardLayout {
  const layout = layoutOfDatabase(database);
  const { isDecided, split } = database.splitting ?? {};
  return isDecided && split?.child === shardCountOf(layout)
    ? { ...layout, cuts: [...layout.cuts, split.cut] }
    : layout;
}

/** A shard, and all shards that have received a part of its range, directly or through others. */
function descendantsOf(layout: ShardLayout, shard: number): number[] {
  const found = new Set([shard]);
  for (let number = shard + 1; number < shardCountOf(layout); number++) {
    if (found.has(parentOf(layout, number) ?? -1)) found.add(number);
  }
  return [...found];
}

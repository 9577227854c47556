/**
 * Lets a change of many keys go on when one of their shards splits. Reads don't need that: they are
 * repeated, with the next list of databases.
 *
 * @module
 */

import { fromLatin1 } from "../../base/latin1.ts";
import {
  formatShardName,
  parseShardName,
} from "../../proto/formats/shard_layout.ts";
import { successorsAfter } from "../../proto/formats/shard_successors.ts";
import { CLUSTER_METHODS } from "../../proto/generated/console.ts";
import type { Range } from "../../proto/generated/console_data.ts";
import { type Bytes, call, hasOneShardKey } from "./api.ts";

/** One of the two shards into which a shard was split. */
export interface Successor {
  /** Its full name. */
  readonly database: string;
  owns(key: Bytes): boolean;
}

/**
 * The successors of a shard that may have keys of `range`, if the shard has returned `error`
 * because it has split.
 *
 * @throws `error`, if it has another cause
 */
export async function successorsWith(
  error: unknown,
  { shard, range }: { shard: string; range: Range },
): Promise<Successor[]> {
  const { database, number, known, base } = parseShardName(shard);
  if (number === undefined || known === undefined || base === undefined) {
    throw error;
  }
  const both = await successorsAfter(error, {
    name: { number, known, base },
    status: () => call(CLUSTER_METHODS.Status, {}, { database }),
  });
  return both.map(({ name, owns }) => ({
    database: formatShardName(database, name),
    owns: (key: Bytes) => owns(fromLatin1(key)),
  })).filter(({ owns }) => !hasOneShardKey(range) || owns(range.start));
}

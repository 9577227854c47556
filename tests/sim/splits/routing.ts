/**
 * Chooses the shard name that a simulated client sends while its database splits, and defines which
 * responses the client may get for that name.
 *
 * @module
 */

import {
  rangeOfShard,
  type ShardLayout,
  type ShardName,
  type ShardRange,
} from "../../../proto/formats/shard_layout.ts";
import type { Caller } from "../../../store/users/caller.ts";
import type { SimGroup } from "../group.ts";
import type { ShardOracle } from "./shard_oracle.ts";

export interface Shard {
  readonly group: SimGroup;
  readonly oracle: ShardOracle;
}

/** What clients can find out about the database. */
export interface Directory {
  /** The layout in the newest catalogue of any node. */
  readonly layout: ShardLayout;
  /** By their numbers. */
  readonly shards: readonly Shard[];
}

export function callerOf({ known }: ShardName): Caller {
  return { type: "anonymous", knownShards: known };
}

/** The keys that a client means by a name: the shard's range after the splits that it knows. */
export function rangeOfName(layout: ShardLayout, name: ShardName): ShardRange {
  const { base, known, number } = name;
  const cuts = layout.cuts.slice(0, known - base);
  return rangeOfShard({ base, cuts }, number);
}

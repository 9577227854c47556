/**
 * Finds the shards in which to go on after a shard has refused a call because it has split. It
 * serves the command line, which names each shard itself.
 *
 * @module
 */

import { hasCode } from "../base/errors.ts";
import {
  currentName,
  layoutOf,
  ownerOf,
  shardCountOf,
  type ShardLayout,
  type ShardName,
  successorsOf,
} from "../proto/formats/shard_layout.ts";

/** A shard as it was when its name was current. */
export interface NamedShard {
  readonly name: ShardName;
  /** True if the shard had this key. */
  owns(key: Uint8Array): boolean;
}

/** Asks a node for the number of shards of the database, and for its cuts. */
type ReadStatus = () => Promise<
  { readonly shards: number; readonly cuts?: readonly number[] | undefined }
>;

const POLL_MS = 100;
/** The catalogue lists a new shard just after the split, unless `default` has no leader. */
const POLLS_MAX = 300;

/** The shards of a layout, in the order of their numbers. */
export function allShards(layout: ShardLayout): NamedShard[] {
  return Array.from(
    { length: shardCountOf(layout) },
    (_, number) => namedShard(layout, currentName(layout, number)),
  );
}

/**
 * The two shards into which the shard `name` was split, if that is why it has returned `error`.
 * Waits until the node knows the split. Either of the two may have split again.
 *
 * @throws `error`, if it isn't WRONG_SHARD, or if no such split appears for half a minute
 */
export async function successorsAfter(
  error: unknown,
  { name, status }: { name: ShardName; status: ReadStatus },
): Promise<NamedShard[]> {
  if (!hasCode(error, "WRONG_SHARD")) throw error;
  for (let polls = 0; polls < POLLS_MAX; polls++) {
    const { shards, cuts = [] } = await status();
    const layout = layoutOf(shards, cuts);
    // The database was deleted, and another one has its name.
    if (layout.base !== name.base) break;
    const names = successorsOf(layout, name);
    if (names.length > 0) return names.map((next) => namedShard(layout, next));
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
  throw error;
}

function namedShard({ base, cuts }: ShardLayout, name: ShardName): NamedShard {
  const then = { base, cuts: cuts.slice(0, name.known - base) };
  return { name, owns: (key) => ownerOf(key, then) === name.number };
}

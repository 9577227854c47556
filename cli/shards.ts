/**
 * For commands that call the shards of a database one by one, because the client library has no
 * method for what they ask.
 *
 * They use the full name of each shard, which states how many shards the command knows. A shard
 * that has split since then refuses the call, and the command goes on in both of its successors.
 * With a name such as `events#3`, the command would miss the keys of the new shard unawares.
 *
 * @see docs/decisions.md#a-call-states-how-many-shards-its-client-knows
 * @module
 */

import type { Client } from "../client/client.ts";
import { toRange } from "../client/keys.ts";
import { shardKeyOfRange } from "../proto/formats/shard_key.ts";
import {
  formatShardName,
  layoutOf,
  type ShardName,
} from "../proto/formats/shard_layout.ts";
import { allShards, successorsAfter } from "./shard_successors.ts";
import { connect, type Connecting } from "./connection.ts";
import type { Invocation } from "./invocation.ts";

/** What {@linkcode mapShards} passes to each of its calls, besides the connection. */
export interface ShardVisit<Progress> {
  /** Null in a database without shards. */
  readonly name: ShardName | null;
  /**
   * How far the work has got, for the call to update. If the shard splits, the calls for its
   * successors get copies of it, so that they don't repeat the work.
   */
  readonly progress: Progress;
  /** True if the shard has this key. */
  owns(key: Uint8Array): boolean;
}

export interface ShardSelection<Progress> extends Connecting {
  /** A connection to the database that the caller already has. */
  readonly client?: Client;
  /** Visits only the shard that has this key. */
  readonly key?: Uint8Array | undefined;
  /** The progress with which each shard begins. It must be plain data. */
  readonly progress?: Progress;
  /**
   * Goes on with these visits of an earlier call, each with its own progress, instead of beginning
   * in the shards that the database has now.
   */
  readonly resumed?: readonly ShardVisit<Progress>[];
}

/**
 * The option `key` for the work on a prefix or range; undefined if any shard may have some of its
 * keys. Keys with one shard key need that option, because all other shards refuse a call for them.
 */
export function keyOfOnlyShard(
  keys: Parameters<typeof toRange>[0],
): Uint8Array | undefined {
  const { start, end } = toRange(keys);
  return shardKeyOfRange(start, end) === null ? undefined : start;
}

/**
 * Calls `run` with a client for each shard, one after the other, or once if the database has no
 * shards. If `run` fails because its shard has split, it is called for each successor instead.
 */
export async function mapShards<Result, Progress = undefined>(
  cli: Invocation,
  run: (shard: Client, visit: ShardVisit<Progress>) => Promise<Result>,
  { client, key, progress, resumed, ...options }: ShardSelection<Progress> = {},
): Promise<Result[]> {
  await using own = client ? null : await connect(cli, options);
  const whole = client ?? own!;
  const { shards, cuts = [], database } = await whole.status();
  const results: Result[] = [];
  const visitAll = async (some: readonly ShardVisit<Progress>[]) => {
    for (const { name, owns, progress } of some) {
      if (key !== undefined && !owns(key)) continue;
      const visit = { name, owns, progress: structuredClone(progress) };
      if (name === null) {
        results.push(await run(whole, visit));
        continue;
      }
      try {
        const shard = formatShardName(database, name);
        await using shardClient = await connect(cli, { ...options, shard });
        results.push(await run(shardClient, visit));
      } catch (error) {
        const status = () => whole.status();
        const successors = await successorsAfter(error, { name, status });
        await visitAll(successors.map((next) => ({ ...visit, ...next })));
      }
    }
  };
  const current = shards === 0
    ? [{ name: null, owns: () => true }]
    : allShards(layoutOf(shards, cuts));
  await visitAll(
    resumed ??
      current.map((shard) => ({ ...shard, progress: progress as Progress })),
  );
  return results;
}

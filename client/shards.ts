/**
 * The shards of a database. Each has its own leader, revisions and leases. The client treats a
 * database that isn't sharded as a single shard.
 *
 * ```text
 *   put ann/7 ──▶ shard 48 ──▶ pipeline ─┐
 *   get bob/3 ──▶ shard 22 ──▶ pipeline ─┼─▶ one connection per node
 *   list      ──▶ all shards, merged    ─┘
 * ```
 *
 * A call that needs one revision for all its keys, such as a transaction, works for keys with the
 * same shard key. With other keys, it fails, even if they happen to be in the same shard. So a
 * program doesn't depend on the number of shards.
 *
 * @see docs/decisions.md#a-lazy-client-is-told-the-number-of-shards
 * @module
 */

import { compareBytes } from "../base/byte_order.ts";
import { DkvError } from "../base/errors.ts";
import {
  shardKeyOf,
  shardKeyOfRange,
  shardOf,
} from "../proto/formats/shard_key.ts";
import type { ConflictQueues } from "./contenders.ts";
import { Endpoints } from "./transport/endpoints.ts";
import { type FullTarget, isKey, rangeOf, toBytes } from "./keys.ts";
import { Pipeline } from "./transport/pipeline.ts";
import { Turns } from "./turns.ts";

/** The way to one shard, or to all of a database that isn't sharded. */
export interface Shard {
  readonly endpoints: Endpoints;
  readonly pipeline: Pipeline;
}

/**
 * The shards of a client's database, and the other state that all its prefixes share. The endpoints
 * and the pipeline of a shard are created when the shard is first used.
 */
export class Shards {
  /**
   * The endpoints of the whole database. Each shard gets its own endpoints, because it has its own
   * leader, but all use the same connections.
   */
  readonly endpoints: Endpoints;
  readonly isSharded: boolean;
  /** Keeps the order of the calls that can't be handed to a pipeline yet. */
  readonly turns: Turns = new Turns();
  /** The updates and transactions that try again after a conflict. */
  readonly conflictQueues: ConflictQueues = new Map();
  /** Counts the client's drops of indexes. After a drop, views check their indexes again. */
  indexDrops = 0;
  readonly #shards: (Shard | undefined)[];

  constructor(endpoints: Endpoints) {
    this.endpoints = endpoints;
    this.isSharded = endpoints.shards > 0;
    this.#shards = this.isSharded
      ? Array.from({ length: endpoints.shards })
      : [{ endpoints, pipeline: new Pipeline(endpoints) }];
  }

  /** The shard with all keys of a target; null if they can be in different shards. */
  shardWith(target: FullTarget): Shard | null {
    if (!this.isSharded) return this.#shards[0]!;
    if (!isKey(target) && shardKeyIn(target) === null) return null;
    return this.#open(
      shardOf(isKey(target) ? target : target.start, this.#shards.length),
    );
  }

  get all(): Shard[] {
    return this.#shards.map((_, index) => this.#open(index));
  }

  /**
   * @throws {DkvError} CROSS_SHARD in a sharded database, unless all keys have the same shard key.
   */
  checkShardKeys(targets: readonly FullTarget[]): void {
    if (!this.isSharded) return;
    let first: Uint8Array | undefined;
    for (const target of targets) {
      const shardKey = shardKeyIn(target);
      if (shardKey && compareBytes(first ??= shardKey, shardKey) === 0) {
        continue;
      }
      const names = shardKey
        ? `${describeTarget(targets[0]!)} and ${describeTarget(target)}`
        : `The keys in ${describeTarget(target)}`;
      throw new DkvError("CROSS_SHARD", `${names} can be in different shards`);
    }
  }

  #open(index: number): Shard {
    const known = this.#shards[index];
    if (known !== undefined) return known;
    const { connections, shardedDatabase, pin } = this.endpoints;
    const name = `${shardedDatabase}#${index}/${this.#shards.length}`;
    const endpoints = new Endpoints(connections, name, { pin });
    const pipeline = new Pipeline(endpoints);
    return this.#shards[index] = { endpoints, pipeline };
  }
}

/** The shard key of all keys of a target; null if they can have different shard keys. */
function shardKeyIn(target: FullTarget): Uint8Array | null {
  return isKey(target)
    ? shardKeyOf(toBytes(target))
    : shardKeyOfRange(target.start, target.end);
}

/** Names a key or range in an error message, by its first 100 bytes. */
function describeTarget(target: FullTarget): string {
  const key = new TextDecoder().decode(rangeOf(target).start.subarray(0, 100));
  if (isKey(target)) return JSON.stringify(key);
  return `the range from ${JSON.stringify(key)}`;
}

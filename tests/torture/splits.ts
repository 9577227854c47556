/**
 * Splits the shard that a workload uses. All keys of a workload have one shard key, so each split
 * either hands all of them to the new shard, or leaves all of them in the old one.
 *
 * @module
 */

import { connect } from "../../client/client.ts";
import {
  layoutOf,
  ownerOf,
  positionOf,
  rangeOfShard,
} from "../../proto/formats/shard_layout.ts";
import type {
  Database,
  ListDatabasesResponse,
} from "../../proto/generated/kvstore.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { WORK_PREFIX } from "./keyspaces.ts";

const WAIT_MS_MAX = 120_000;

/** The number of the shard that owns a key. */
export function ownerIn({ shards, cuts = [] }: Database, key: string): number {
  return ownerOf(key, layoutOf(shards.length, cuts));
}

/** A cut of the shard that owns a key: below the key if it should move, otherwise above it. */
export function cutFor(
  { shards, cuts = [] }: Database,
  { key, moves }: { key: string; moves: boolean },
): number {
  const layout = layoutOf(shards.length, cuts);
  const { start, end } = rangeOfShard(layout, ownerOf(key, layout));
  return Math.ceil((positionOf(key, layout.base) + (moves ? start : end)) / 2);
}

/**
 * Where a workload runs: in `default`, or in a database of its own that is split again and again.
 */
export class Workplace {
  readonly database: string;
  readonly #cluster: TestCluster;
  readonly #splits: number;

  private constructor(cluster: TestCluster, database: string, splits: number) {
    this.#cluster = cluster;
    this.database = database;
    this.#splits = splits;
  }

  /** Creates the database `name` with one shard, unless `splits` is 0. */
  static async open(
    cluster: TestCluster,
    { name, splits }: { name: string; splits: number },
  ): Promise<Workplace> {
    if (splits === 0) return new Workplace(cluster, "default", 0);
    await using admin = await connect(cluster.addresses, {
      timeoutMs: WAIT_MS_MAX,
    });
    await admin.databases.create(name, { shards: 1 });
    return new Workplace(cluster, name, splits);
  }

  /** The node that leads the keys of the workload. */
  async leader(): Promise<string> {
    if (this.#splits === 0) return await this.#cluster.leader();
    return await eventually("the shard has a leader", async () => {
      const database = await this.#describe();
      return database.shards[ownerIn(database, WORK_PREFIX)]!.leader || false;
    }, WAIT_MS_MAX);
  }

  /**
   * Begins splits until this part of them, from 0 to 1, has begun. The last one is still running
   * when the method returns, so that the caller's next kill interrupts it.
   */
  async splitUpTo(part: number): Promise<void> {
    const wanted = Math.ceil(this.#splits * part);
    if (wanted === 0) return;
    await eventually(`${wanted} splits have begun`, async () => {
      const database = await this.#describe();
      const { shards, splittingShard } = database;
      const isSplitting = splittingShard !== undefined;
      if (shards.length - 1 + Number(isSplitting) >= wanted) return true;
      if (isSplitting) return false;
      // Two of three splits move the keys.
      const cut = cutFor(database, {
        key: WORK_PREFIX,
        moves: shards.length % 3 > 0,
      });
      const split = { name: this.database, cut };
      await this.#cluster.call(
        await this.#cluster.leader(),
        "Databases.ChangeDatabases",
        { split },
      );
      return false;
    }, WAIT_MS_MAX);
  }

  /** Waits until no split is running. */
  async awaitSplit(): Promise<void> {
    if (this.#splits === 0) return;
    await eventually(
      "the split has ended",
      async () => (await this.#describe()).splittingShard === undefined,
      WAIT_MS_MAX,
    );
  }

  /** Waits until all splits are done, and repeats a split that a kill has aborted. */
  async finishSplits(): Promise<void> {
    if (this.#splits === 0) return;
    await eventually("all splits are done", async () => {
      await this.splitUpTo(1);
      return (await this.#describe()).shards.length > this.#splits;
    }, WAIT_MS_MAX);
  }

  async #describe(): Promise<Database> {
    const { databases } = await this.#cluster.call<ListDatabasesResponse>(
      await this.#cluster.leader(),
      "Databases.ListDatabases",
      {},
    );
    return databases.find(({ name }) => name === this.database)!;
  }
}

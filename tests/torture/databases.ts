/**
 * The databases of a round: creates them, knows where their replicas are, and disturbs them with
 * moves, splits, new leaders and further databases.
 *
 * @module
 */

import { shardOf as shardOfKey } from "../../proto/formats/shard_key.ts";
import {
  eventually,
  type Status,
  type TestCluster,
} from "../harness/cluster.ts";
import { databaseOf, prefixOf } from "./keyspaces.ts";
import { cutFor, ownerIn } from "./splits.ts";
import type { Random } from "../sim/random.ts";
import type {
  Database,
  ListDatabasesResponse,
  Shard,
} from "../../proto/generated/kvstore.ts";

export const DEFAULT = "default";

const REPLICAS = 3;
/** A database is split until it has this many shards. */
const SHARDS_MAX = 10;
/** The time limit for a change while nodes fail. */
const CHANGE_MS_MAX = 90_000;
/** A replica is up to date if it lacks fewer log entries than this. */
export const BEHIND_MAX = 500;
const STATUS = { timeoutMs: 700 } as const;

export class Databases {
  /** As in `SEVERAL` in `keyspaces.ts`. */
  readonly names: readonly string[];
  readonly #cluster: TestCluster;
  readonly #random: Random;
  #created = 0;

  constructor(
    cluster: TestCluster,
    { names, random }: { names: readonly string[]; random: Random },
  ) {
    this.#cluster = cluster;
    this.names = names;
    this.#random = random;
  }

  /** Creates all of them except `default`. */
  async create(): Promise<void> {
    for (const name of this.#stored) {
      const shards = this.names.filter((one) => one.startsWith(`${name}#`));
      await this.#change({ create: { name, shards: shards.length } });
    }
    await this.settled();
  }

  /** Waits until every replica is where it should be, and is up to date. */
  async settled(timeoutMs: number = CHANGE_MS_MAX): Promise<void> {
    let problem: string | null = null;
    await eventually(
      () => `all databases have their replicas: ${problem}`,
      async () => (problem = await this.problem()) === null,
      timeoutMs,
    );
  }

  /** Why a database could lose data if a node lost its disk now; null if none could. */
  async problem(): Promise<string | null> {
    const others = this.names.filter((name) => name !== DEFAULT);
    if (others.length === 0) return null;
    const listed = await this.#list();
    for (const { name, splittingShard } of listed.databases) {
      if (splittingShard !== undefined) return `${name} is being split`;
    }
    for (const name of this.#groupsIn(listed)) {
      const { replicas, isMoving } = shardOf(listed, name);
      if (isMoving || replicas.length !== REPLICAS) {
        return `${name} is moving to ${replicas}`;
      }
      const states = await this.states(name, replicas);
      const newest = Math.max(...states.map(({ lastIndex }) => lastIndex));
      const late = states.filter(({ appliedIndex }) =>
        appliedIndex < newest - BEHIND_MAX
      );
      const isComplete = states.length === REPLICAS &&
        states.every(({ stateHash }) => stateHash !== "");
      if (!isComplete || late.length > 0) {
        const texts = states.map(({ header, appliedIndex }) =>
          `${header.nodeId} at ${appliedIndex}`
        );
        return `${name} on ${replicas}: ${texts.join(", ")} of ${newest}`;
      }
    }
    return null;
  }

  /** The current names of all groups that the round uses, except `default`: a shard is a group. */
  async groups(): Promise<string[]> {
    return this.names.length === 1 ? [] : this.#groupsIn(await this.#list());
  }

  #groupsIn({ databases }: ListDatabasesResponse): string[] {
    return this.#stored.flatMap((name) => {
      if (this.names.includes(name)) return name;
      const { shards } = databases.find((database) => database.name === name)!;
      return shards.map((_, number) => `${name}#${number}`);
    });
  }

  /** The name of the group that has the keys of a keyspace now. */
  async groupOf(keyspace: string): Promise<string> {
    if (prefixOf(keyspace) === "") return keyspace;
    const database = await this.#describe(keyspace);
    return `${database.name}#${ownerIn(database, prefixOf(keyspace))}`;
  }

  /**
   * Asks once to split the shard of a random keyspace, and doesn't wait for the split. Returns what
   * has happened; null if the database has enough shards.
   */
  async split(): Promise<string | null> {
    const random = this.#random;
    const keyspace = random.pick(this.names.filter((name) => prefixOf(name)));
    const moves = random.chance(667);
    const database = await this.#describe(keyspace);
    if (database.shards.length >= SHARDS_MAX) return null;
    const cut = cutFor(database, { key: prefixOf(keyspace), moves });
    const text = `the keys of ${keyspace} ${moves ? "move" : "stay"}`;
    // The cluster refuses while the shard moves, splits or lacks a majority.
    return await this.#cluster.call(
      random.pick(this.#cluster.ids),
      "Databases.ChangeDatabases",
      { split: { name: database.name, cut } },
    ).then(() => text, (error) => `${text}, refused: ${error.message}`);
  }

  /** The number of splits that have been completed so far. */
  async countSplits(): Promise<number> {
    const { databases } = await this.#list();
    return databases.flatMap(({ cuts = [] }) => cuts).length;
  }

  async #describe(keyspace: string): Promise<Database> {
    const { databases } = await this.#list();
    return databases.find(({ name }) => name === databaseOf(keyspace))!;
  }

  /** Returns the nodes that have the data of a database. */
  async replicas(name: string): Promise<readonly string[]> {
    if (name === DEFAULT) return this.#cluster.ids;
    return shardOf(await this.#list(), name).replicas;
  }

  async drain(node: string, isDraining: boolean): Promise<void> {
    await this.#change({ drain: { node, isDraining } });
  }

  /** Lets another replica of a random database lead it. Returns what it has tried. */
  async transfer(): Promise<string> {
    const name = this.#random.pick(await this.groups());
    const replicas = await this.replicas(name);
    const states = await this.states(name, replicas);
    const leader = states.find(({ role }) => role === "leader")?.header.nodeId;
    const nodeId = this.#random.pick(replicas.filter((id) => id !== leader));
    // The leader may refuse, for example because the target isn't up to date.
    if (leader !== undefined) {
      await this.#cluster.call(
        leader,
        "Cluster.TransferLeadership",
        { nodeId },
        { database: name },
      ).catch(() => {});
    }
    return `${name} from ${leader ?? "nobody"} to ${nodeId}`;
  }

  /** Creates another database and writes to it. {@linkcode maintain} deletes it. */
  async createAnother(): Promise<string> {
    const name = `other${++this.#created}`;
    const shards = this.#random.pick([0, 0, 1, 3]);
    await this.#change({ create: { name, shards } });
    const database = shards === 0 ? name : `${name}#${shardOfKey("a", shards)}`;
    const key = new TextEncoder().encode("a");
    for (const id of this.#cluster.running()) {
      await this.#cluster.call(
        id,
        "KeyValue.Put",
        { key, value: key },
        { database },
      ).catch(() => {});
    }
    return name;
  }

  /** Deletes the databases of {@linkcode createAnother}. */
  async maintain(): Promise<void> {
    const { databases } = await this.#list();
    for (const { name } of databases) {
      if (name === DEFAULT || this.#stored.includes(name)) continue;
      await this.#change({ delete: name });
    }
  }

  /** Ends all drains, even if their end was not acknowledged. */
  async useAllNodes(): Promise<void> {
    const { drainingNodes } = await this.#list();
    for (const node of drainingNodes) await this.drain(node, false);
  }

  /** Waits until the nodes have deleted the files of replicas that have moved or were deleted. */
  async filesMatch(): Promise<void> {
    await eventually("each node has only the files of its groups", async () => {
      const { databases } = await this.#list();
      const shards = databases.flatMap(({ shards }) => shards);
      for (const id of this.#cluster.ids) {
        const expected = shards.filter(({ replicas }) => replicas.includes(id))
          .map(({ group }) => `${group}.db`);
        const found = [...Deno.readDirSync(this.#cluster.dataDir(id))]
          .map(({ name }) => name).filter((name) => /^g\d+\.db$/.test(name));
        const [one, other] = [expected, found].map((all) => all.sort().join());
        if (one !== other) throw new Error(`${id} has ${other}, not ${one}`);
      }
      return true;
    });
  }

  /** The names in the catalogue, without `default`: shards have a common one. */
  get #stored(): string[] {
    const names = this.names.map(databaseOf);
    return [...new Set(names)].filter((name) => name !== DEFAULT);
  }

  async #list(): Promise<ListDatabasesResponse> {
    return await eventually("a list of all databases", () => {
      const id = this.#random.pick(this.#cluster.ids);
      return this.#cluster.call<ListDatabasesResponse>(
        id,
        "Databases.ListDatabases",
        {},
      );
    }, CHANGE_MS_MAX);
  }

  /** Repeats a change until it succeeds, or has succeeded before without a response. */
  async #change(change: object): Promise<void> {
    await eventually(`the change ${JSON.stringify(change)}`, async () => {
      const id = this.#random.pick(this.#cluster.ids);
      try {
        await this.#cluster.call(id, "Databases.ChangeDatabases", change);
      } catch (error) {
        const text = String(error);
        if (!/already exists|Database not found/.test(text)) throw error;
      }
      return true;
    }, CHANGE_MS_MAX);
  }

  /** Returns the states of the replicas that respond quickly. */
  async states(
    database: string,
    replicas: readonly string[],
  ): Promise<Status[]> {
    const states = await Promise.allSettled(
      replicas.map((id) => this.#cluster.status(id, { database, ...STATUS })),
    );
    return states.flatMap((state) =>
      state.status === "fulfilled" ? [state.value] : []
    );
  }
}

function shardOf({ databases }: ListDatabasesResponse, name: string): Shard {
  const [database, number = "0"] = name.split("#");
  const shard = databases.find(({ name }) => name === database)
    ?.shards[Number(number)];
  if (shard === undefined) throw new Error(`${name} is not listed`);
  return shard;
}

/**
 * The kinds of databases. Every guarantee holds for each of them, so its test runs from this table:
 *
 *     kindsTest("client: a put can be read", { nodes: 1 }, async (cluster, database) => {
 *       await using kv = await database.connect();
 *       …
 *     });
 *
 * @module
 */

import { shardOf } from "../../proto/formats/shard_key.ts";
import {
  type Client,
  connect,
  type ConnectOptions,
} from "../../client/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
  type TestClusterOptions,
} from "./cluster.ts";

/** Each is also the name of its database. */
export const KINDS = [
  { name: "default" },
  { name: "plain" },
  { name: "sharded", shards: 3 },
] as const;

/** Long enough for an election on a busy machine. */
const TIMEOUT_MS = 20_000;

/** A database of a {@linkcode TestCluster}. */
export interface TestDatabase {
  readonly name: string;
  /** The names of its shards, or only its own: what calls without the client library must name. */
  readonly parts: readonly string[];
  /** The one of {@linkcode parts} with this key. */
  partOf(key: string): string;
  /** Waits for the node that leads the part with this key. */
  leaderOf(key: string, except?: string): Promise<string>;
  /**
   * Default: to all nodes, and with the certificate of root if there is one. A client with
   * `addresses` keeps to them, so that no other member answers in place of their nodes.
   */
  connect(
    options?: ConnectOptions & { addresses?: readonly string[] },
  ): Promise<Client>;
}

/** Creates a database, unless it is `default`, and waits for its leaders. */
export async function createDatabase(
  cluster: TestCluster,
  { name, ...layout }: { name: string; shards?: number; replicas?: number },
): Promise<TestDatabase> {
  const parts = layout.shards === undefined
    ? [name]
    : Array.from({ length: layout.shards }, (_, at) => `${name}#${at}`);
  const database: TestDatabase = {
    name,
    parts,
    partOf: (key) => parts[shardOf(key, parts.length)]!,
    leaderOf: (key, except) =>
      eventually(`a leader of ${name}`, async () => {
        for (const id of cluster.running().filter((id) => id !== except)) {
          const { role } = await cluster.status(id, {
            database: database.partOf(key),
          });
          if (role === "leader") return id;
        }
        return false;
      }),
    connect: ({ addresses, ...options } = {}) =>
      connect(addresses ?? cluster.addresses, {
        ...addresses && { followMembers: false },
        database: name,
        timeoutMs: TIMEOUT_MS,
        tls: cluster.authority !== null && cluster.tls,
        ...options,
      }),
  };
  if (name === "default") return database;
  await using admin = await database.connect({ database: "default" });
  await admin.databases.create(name, layout);
  return database;
}

/** Creates a database of each kind, for a test whose faults hit all of them at once. */
export function createKinds(cluster: TestCluster): Promise<TestDatabase[]> {
  return Promise.all(KINDS.map((kind) => createDatabase(cluster, kind)));
}

/**
 * Registers a test that calls `fn` for each kind. They share a cluster, so `fn` must repair its
 * faults.
 */
export function kindsTest(
  name: string,
  options: TestClusterOptions,
  fn: (cluster: TestCluster, database: TestDatabase) => Promise<void>,
): void {
  clusterTest(name, options, async (cluster) => {
    for (const database of await createKinds(cluster)) {
      await fn(cluster, database).catch((cause) => {
        throw new Error(`In the database ${database.name}: ${cause}`, {
          cause,
        });
      });
    }
  });
}

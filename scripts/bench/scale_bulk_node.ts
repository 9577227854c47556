/**
 * dkv in the part `bulk` of `deno task bench scale`: one node, in which the records belong to one
 * tenant of a database with one shard.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { statfsSync } from "node:fs";
import { closedLoop } from "../../cli/load.ts";
import { type Client, connect, unchecked } from "../../mod.ts";
import { type TestCluster, withOutput } from "../../tests/harness/cluster.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import {
  idOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../../tests/harness/user_records.ts";
import type { Cleanup } from "./cleanup.ts";
import { median, sum } from "./report.ts";
import { type BulkServer, type BulkWorkload, cpuMsOf } from "./scale_bulk.ts";
import { DAY_MS, ID, IN_FLIGHT, startNode } from "./scale_node.ts";

const DATABASE = "bulk";
const TENANT = "acme";
const FREE_SPACE_SAMPLES = 9;

type Node = Awaited<ReturnType<typeof startNode>>;

interface Workload {
  /** The workload begins with an empty node, instead of a copy. `kv` is then of `default`. */
  readonly startsEmpty?: true;
  readonly deletesAll?: true;
  run(scene: { kv: Client; node: Node; backup: string }): Promise<unknown>;
}

const WORKLOADS: Readonly<Record<BulkWorkload, Workload>> = {
  "delete by prefix": {
    deletesAll: true,
    run: ({ kv }) => kv.tenants.of(TENANT).deleteRange({ prefix: USER_PREFIX }),
  },
  "erase of a tenant": {
    deletesAll: true,
    run: ({ kv }) => kv.tenants.erase(TENANT),
  },
  "build of an index": {
    run: ({ kv }) =>
      kv.tenants.indexes.create({ prefix: USER_PREFIX, name: "name" }),
  },
  // One half trims all records, which are as many deletes as in an even split.
  "split with its trimming": {
    run: ({ kv }) => kv.databases.split(DATABASE, { shards: 2 }),
  },
  "restore": {
    startsEmpty: true,
    run: ({ node, backup }) =>
      node.dkv("restore", backup, `--database=${DATABASE}`),
  },
};

/** Without `checkout`, runs this checkout. */
export async function openBulkNode(
  cleanup: Cleanup,
  checkout?: string,
): Promise<BulkServer> {
  const loaded = await startNode(cleanup, { checkout });
  const { cluster } = loaded;
  const backup = cluster.path("all.backup");
  const kv = await cleanup.own(() => createDatabase(loaded));
  const users = await usersOf(kv);
  let records = 0;
  return {
    get records() {
      return records;
    },
    async insertUpTo(end) {
      await users.putMany(usersBetween(records, end));
      records = end;
    },
    measureSingleInserts: (count) =>
      cleanup.within(async (inner) => {
        const node = await startNode(inner, { checkout });
        await using kv = await createDatabase(node);
        const users = await usersOf(kv);
        const put = (n: number) => users.put(idOf(n), userOf(n));
        await node.settle();
        return await cpuMsOf(
          node,
          () => closedLoop(put, { inFlight: IN_FLIGHT, count }),
        );
      }),
    settle: loaded.settle,
    work: loaded.work,
    diskBytes: () => fileBytesOf(cluster, ".db"),
    reserveBytes: () => reserveBytesOf(cluster),
    async save() {
      await loaded.dkv("backup", backup);
      await kv.close();
      // A restarted node merges its runs, which each copy would otherwise repeat.
      await cluster.stop(ID);
      await cluster.restart(ID);
      await loaded.settle();
      await cluster.stop(ID);
    },
    measure: (name) =>
      cleanup.within(async (inner) => {
        const { startsEmpty, deletesAll, run } = WORKLOADS[name];
        const dataDir = `${(await inner.own(tempDir)).path}/copy`;
        if (!startsEmpty) await cluster.copyData(ID, dataDir);
        const node = await startNode(inner, { checkout, dataDir });
        try {
          await using kv = await node.connect(
            startsEmpty ? "default" : DATABASE,
          );
          await node.settle();
          const cpuMs = await cpuMsOf(node, () => run({ kv, node, backup }));
          await assertRecords(node, deletesAll ? 0 : records);
          return cpuMs;
        } catch (error) {
          throw withOutput(error, node.cluster);
        }
      }),
  };
}

/** The client is of this checkout, because only the node is measured. */
async function createDatabase({ cluster }: Node): Promise<Client> {
  const options = { database: "default", timeoutMs: DAY_MS };
  await using main = await connect(cluster.addresses, options);
  await main.databases.create(DATABASE, { shards: 1 });
  return await connect(cluster.addresses, { ...options, database: DATABASE });
}

function* usersBetween(first: number, end: number): Generator<[string, User]> {
  for (let n = first; n < end; n++) yield [idOf(n), userOf(n)];
}

async function usersOf(kv: Client) {
  const declared = kv.tenants.collection(USER_PREFIX, unchecked<User>(), {
    indexes: USER_INDEXES,
  });
  await declared.ready();
  return declared.of(TENANT);
}

async function assertRecords(node: Node, records: number): Promise<void> {
  await using kv = await node.connect(DATABASE);
  const users = await usersOf(kv);
  assertEquals(await users.count(), records, "The number of records");
  const entries = await users.by("updatedAt").count();
  assertEquals(entries, records, "The number of index entries");
}

async function fileBytesOf(
  cluster: TestCluster,
  ending: string,
): Promise<number> {
  const dir = cluster.dataDir(ID);
  const files = (await Array.fromAsync(Deno.readDir(dir)))
    .filter(({ name }) => name.endsWith(ending));
  return sum(files.map(({ name }) => Deno.statSync(`${dir}/${name}`).size));
}

/**
 * The file of the reserve, and the space that the node has yet to claim for that file. The node
 * subtracts that space from the free space in its metric. The median hides other programs' writes.
 */
async function reserveBytesOf(cluster: TestCluster): Promise<number> {
  const unclaimed: number[] = [];
  while (unclaimed.length < FREE_SPACE_SAMPLES) {
    const available = await cluster.metric(ID, "dkv_disk_available_bytes");
    const { bavail, bsize } = statfsSync(cluster.dataDir(ID));
    unclaimed.push(bavail * bsize - available);
  }
  return await fileBytesOf(cluster, ".reserve") + median(unclaimed);
}

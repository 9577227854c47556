/** The commands and claims of `docs/scaling.md`, on four real nodes. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { hasCode } from "../../base/errors.ts";
import { connect } from "../../client/client.ts";
import { clusterTest, eventually, TestCluster } from "../harness/cluster.ts";
import { ROOT, runInShell, runOn, terminalTest } from "../harness/dkv.ts";
import { metricsOf } from "../harness/prometheus.ts";
import { addNode, loseNode } from "../torture/new_nodes.ts";

const PATIENT_MS = 90_000;

/** Runs the commands of the page between two texts. */
async function runPart(cluster: TestCluster, [from, to]: [string, string]) {
  const page = Deno.readTextFileSync(`${ROOT}docs/scaling.md`);
  const part = page.split(from)[1]!.split(to)[0]!;
  const lines = part.match(/^dkv (database|put|get|member) .*$/gm)!;
  for (const { code, screen } of await runInShell(cluster, lines)) {
    assertEquals(code, 0, screen);
  }
}

/** Adds a node and splits, while a program counts. No call may fail, and none may count twice. */
async function growUnderLoad(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, {
    database: "events",
    timeoutMs: PATIENT_MS,
  });
  const keys = [..."abcdefghijkl"].map((name) => `${name}/visits`);
  let isGrowing = true;
  const count = async () => {
    for (let round = 1; isGrowing; round++) {
      const counts = await Promise.all(keys.map((key) => kv.increment(key)));
      assertEquals(counts, keys.map(() => round));
    }
  };
  const grow = async () => {
    await addNode(cluster, { id: "node4" });
    await runPart(cluster, ["**Split**", "## Split a shard"]);
    await eventually("a shard on the new node", async () => {
      const { databases } = await kv.databases.list();
      const { shards } = databases.find(({ name }) => name === "events")!;
      return shards.length === 6 &&
        shards.some(({ nodes }) => nodes.includes("node4"));
    }, PATIENT_MS);
  };
  await Promise.all([count(), grow().finally(() => isGrowing = false)]);
}

terminalTest(
  "scaling: the commands of the page grow a database from one shard, and empty a node",
  async () => {
    await using cluster = await TestCluster.start({ spares: 1 });
    await runPart(cluster, ["## Grow from three nodes", "**Add nodes**"]);
    await growUnderLoad(cluster);
    await runPart(cluster, ["## Split a shard", "## How data and load"]);
    const dkv = async (...args: string[]) =>
      (await runOn(cluster, ...args)).out;
    assertMatch(await dkv("database"), /node4 is drained/);
    await loseNode(cluster, "node4");
    // Two nodes are a majority only once they know that three are left.
    for (const id of cluster.ids) {
      await eventually(
        `${id} knows of the removal`,
        async () => (await cluster.status(id)).members.length === 3,
      );
    }
    await cluster.kill("node1");
    await eventually(
      "the data survives the loss of another node",
      async () =>
        await dkv("get", "ann/name", "--database", "events") === "Ann",
    );
  },
);

clusterTest(
  "scaling: the client library sends no requests to a node without a replica",
  { nodes: 4, inProcess: true },
  async (cluster) => {
    const database = "orders";
    await using admin = await connect(cluster.addresses);
    await admin.databases.create(database, { timeoutMs: 60_000 });
    const { nodes } = (await admin.databases.list()).databases[1]!.shards[0]!;
    const other = cluster.ids.find((id) => !nodes.includes(id))!;
    await using kv = await connect(cluster.addresses, { database });
    // The first response names the leader.
    await kv.put("a", "1");
    const calls = async (id: string) =>
      (await metricsOf(cluster.address(id)))!.match(
        /^grpc_server_started_total.*"List".* [1-9]\d*$/m,
      );
    for (let count = 0; count < 50; count++) await Array.fromAsync(kv.list());
    assert((await Promise.all(nodes.map(calls))).some(Boolean));
    assertEquals(await calls(other), null);
  },
);

clusterTest(
  "scaling: a busy shard doesn't shorten the history of another",
  { nodes: 1, settings: { historyRevisionsMax: 100 } },
  async (cluster) => {
    await using admin = await connect(cluster.addresses);
    await admin.databases.create("events", { shards: 8, timeoutMs: 60_000 });
    await using kv = await connect(cluster.addresses, { database: "events" });
    const { revision } = await kv.put("ann/1", "old");
    await kv.put("ann/1", "new");
    await eventually("the shard of bob is compacted", async () => {
      for (let count = 0; count < 50; count++) await kv.put("bob/1", "");
      const old = await kv.get("bob/1", { revision }).catch((error) => error);
      return hasCode(old, "REVISION_COMPACTED");
    });
    assertEquals((await kv.get("ann/1", { revision }))?.text(), "old");
  },
);

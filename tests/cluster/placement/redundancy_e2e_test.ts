/** Real nodes lose their disks or are removed, and no database loses its majority for good. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { type Client, connect } from "../../../client/client.ts";
import { EtcdClient } from "../../service/etcd/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { rollout } from "../../torture/rollout.ts";

/** Creates the database `orders` with one key, and returns its nodes. */
async function createOrders(
  cluster: TestCluster,
  replicas: number,
): Promise<readonly string[]> {
  await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await admin.databases.create("orders", { replicas });
  await using kv = await orders(cluster);
  await kv.put("kept", "yes");
  const { databases } = await admin.databases.list();
  return databases.find(({ name }) => name === "orders")!.shards[0]!.nodes;
}

function orders(cluster: TestCluster): Promise<Client> {
  return connect(cluster.addresses, { database: "orders", timeoutMs: 30_000 });
}

async function assertKept(cluster: TestCluster): Promise<void> {
  await using kv = await orders(cluster);
  assert(await kv.get("kept") !== null);
}

/** Starts a node as with a wrong `--data`, and waits until it is refused because of `orders`. */
async function startRefused(cluster: TestCluster, id: string): Promise<void> {
  await cluster.stop(id);
  await Deno.rename(cluster.dataDir(id), cluster.path("intact"));
  await cluster.restart(id);
  await eventually(`${id} is refused`, async () => {
    const { status, text } = await cluster.page(id, "/health");
    return status === 503 && text.includes("orders");
  });
}

async function correctDirectory(
  cluster: TestCluster,
  id: string,
): Promise<void> {
  await cluster.stop(id);
  await Deno.remove(cluster.dataDir(id), { recursive: true });
  await Deno.rename(cluster.path("intact"), cluster.dataDir(id));
  await cluster.restart(id);
  await cluster.ready(id);
}

async function tolerates(
  cluster: TestCluster,
  id: string,
  count: number,
): Promise<void> {
  await eventually(
    `${id} reports ${count} tolerated failures`,
    async () => await cluster.metric(id, "dkv_failures_tolerated") === count,
  );
}

clusterTest(
  "redundancy: all disks are replaced under load, and no key is lost",
  {},
  async (cluster) => {
    await rollout(cluster, { shards: 4, pauseMs: 200 });
  },
);

clusterTest(
  "redundancy: a replacement that would cost a database its majority is refused, and the old directory works",
  { nodes: 5, inProcess: true },
  async (cluster) => {
    const nodes = await createOrders(cluster, 3);
    const [down = "", wrong = "", last = ""] = nodes;
    for (const id of cluster.ids) await tolerates(cluster, id, 1);
    await cluster.stop(down);
    await tolerates(cluster, last, 0);
    assertEquals((await runOn(cluster, "status", "--wait", "1s")).code, 5);

    await startRefused(cluster, wrong);
    assertEquals((await cluster.page(wrong, "/livez")).status, 200);
    assertEquals((await cluster.page(wrong, "/readyz")).status, 503);
    // The others serve the other databases, also after a restart.
    await cluster.stop(last);
    await cluster.restart(last);
    for (const id of cluster.running().filter((id) => id !== wrong)) {
      await tolerates(cluster, id, -1);
      await eventually(`${id} is ready, and names the database`, async () => {
        const { status, text } = await cluster.page(id, "/readyz");
        return status === 200 && text.includes("orders");
      });
    }

    await correctDirectory(cluster, wrong);
    await assertKept(cluster);
    const waiting = runOn(cluster, "status", "--wait");
    await cluster.restart(down);
    assertEquals((await waiting).code, 0);
    await cluster.stop(last);
    await assertKept(cluster);
  },
);

clusterTest(
  "redundancy: the node with the only replica is neither replaced nor removed, until the database is deleted",
  { inProcess: true },
  async (cluster) => {
    const [only = ""] = await createOrders(cluster, 1);
    await startRefused(cluster, only);
    await cluster.leader(only);
    // On the leader, and on a follower.
    for (const id of cluster.ids.filter((id) => id !== only)) {
      using etcd = await EtcdClient.open(cluster.address(id));
      const members = await etcd.members();
      const { ID } = members.find(({ name }) => name === only)!;
      const error = await assertRejects(() =>
        etcd.call("Cluster.MemberRemove", { ID })
      );
      assertStringIncludes(String(error), "orders");
    }
    // The unreachable keys must not look deleted.
    const list = async (...name: string[]) =>
      (await runOn(cluster, "database", "list", ...name)).out;
    for (const id of cluster.ids.filter((id) => id !== only)) {
      await tolerates(cluster, id, -1);
    }
    assertMatch(await list(), /^orders .* \? +\d+ % +\? /m);
    assertMatch(await list("orders"), /% +\? /);
    await correctDirectory(cluster, only);
    await assertKept(cluster);

    await startRefused(cluster, only);
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.delete("orders");
    await cluster.ready(only);
  },
);

clusterTest(
  "redundancy: a database that is created while a node is down survives a lost disk, whose node rejoins",
  { inProcess: true },
  async (cluster) => {
    await cluster.stop("node3");
    for (const id of cluster.running()) await tolerates(cluster, id, 0);
    await createOrders(cluster, 3);
    await cluster.stop("node1");
    await Deno.remove(cluster.dataDir("node1"), { recursive: true });
    await cluster.restart("node3");
    await cluster.restart("node1");
    await cluster.ready("node1");
    await assertKept(cluster);
  },
);

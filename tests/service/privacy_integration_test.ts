/** What users and strangers learn about data that they may not read. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { clusterTest, ONE_NODE, type TestCluster } from "../harness/cluster.ts";

const password = "correct horse battery staple";

async function enableAuthentication(users: Users): Promise<void> {
  await users.add("root", password);
  await users.grantRole("root", "root");
  await users.enableAuth();
}

/** The lines of `/metrics` that describe stored data. */
async function contentMetrics(cluster: TestCluster, user?: string) {
  const { token = "" } = user === undefined
    ? {}
    : await cluster.call<{ token: string }>("node1", "Users.LogIn", {
      user,
      password,
    });
  const response = await fetch(`${cluster.httpUrl("node1")}/metrics`, {
    headers: token ? { authorization: `Bearer ${token}` } : {},
  });
  const lines = (await response.text()).split("\n");
  assert(lines.includes("dkv_ready 1"));
  return lines.filter((line) =>
    /^dkv_(keys|revision|leases|queue|quota)|-queue|"shop"|leasesMax/.test(line)
  ).join("\n");
}

clusterTest(
  "privacy: only who may read all keys of a database learns their number, and its queues",
  { ...ONE_NODE, kvConnect: {} },
  async (cluster) => {
    await using admin = await connect(cluster.addresses);
    const users = new Users(admin);
    for (const database of ["default", "shop", "other"]) {
      if (database !== "default") await admin.databases.create(database);
      await using kv = await connect(cluster.addresses, { database });
      for (let at = 0; at < 7; at++) await kv.put(`secret/${at}`, "");
      await kv.queue(`${database}-queue`).enqueue("");
    }
    await admin.databases.setQuota("default", { keys: 3 });
    await users.addRole("app");
    await users.grantPermission("app", "readWrite", { prefix: "app/" });
    await users.grantPermission(
      "app",
      "read",
      { prefix: "" },
      { database: "shop" },
    );
    await users.add("app", password);
    await users.grantRole("app", "app");
    await enableAuthentication(users);

    assertEquals(await contentMetrics(cluster), "");
    const { text } = await cluster.page("node1", "/metrics");
    assert(
      text.includes('dkv_operations_total{database="hidden:g1",code="OK"'),
    );
    const ofApp = await contentMetrics(cluster, "app");
    assertEquals(new Set(ofApp.match(/\w+-queue|dkv_keys/g)).keys().toArray(), [
      "shop-queue",
    ]);
    const ofRoot = await contentMetrics(cluster, "root");
    assert(/dkv_keys [1-9]/.test(ofRoot) && ofRoot.includes("other-queue"));

    const login = { user: "app", password };
    await using app = await connect(cluster.addresses, login);
    const status = await app.status();
    assertEquals([status.keys, status.stateHash], [0, ""]);
    assert(status.weakestShard !== "other");
    await using shop = await connect(cluster.addresses, {
      ...login,
      database: "shop",
    });
    assert((await shop.status()).keys >= 7);
    const { databases } = await app.databases.list();
    assertEquals(databases.map(({ name }) => name), ["default", "shop"]);
    const { message } = await assertRejects(() => app.put("app/1", ""), Error);
    assertEquals(message.match(/\d+/g), ["1", "3"]);
  },
);

clusterTest(
  "privacy: behind a proxy, a node on a loopback address serves data over HTTP only with authentication",
  { ...ONE_NODE, kvConnect: {}, httpHosts: ["kv.example.org"] },
  async (cluster) => {
    const statuses = () =>
      Array.fromAsync([
        `${cluster.httpUrl("node1")}/kvstore.v1.Cluster/Status`,
        `http://${cluster.address("node1")}/v3/auth/authenticate`,
      ], async (url) => {
        const response = await fetch(url, {
          method: "POST",
          headers: { "content-type": "application/grpc-web" },
        });
        await response.body?.cancel();
        return response.status;
      });
    await cluster.ready("node1");
    assertEquals(await statuses(), [403, 403]);
    assertEquals(await contentMetrics(cluster), "");
    await using admin = await connect(cluster.addresses);
    await enableAuthentication(new Users(admin));
    assert(!(await statuses()).includes(403));
  },
);

/** What `dkv status`, `dkv member list` and the metrics say about the zones of real nodes. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { createDatabase } from "../../harness/kinds.ts";

const THREE_ZONES = { inProcess: true, zones: ["east", "north", "west"] };

/** Waits until the status has this first line, and returns the whole output. */
function statusWith(cluster: TestCluster, line: string): Promise<string> {
  return eventually(`the status says: ${line}`, async () => {
    const { out } = await runOn(cluster, "status");
    return out.startsWith(`${line}\n`) && out;
  });
}

/** The zones whose loss the metrics of a node say that the cluster survives. */
async function survivedZones(cluster: TestCluster, id: string) {
  const { text } = await cluster.page(id, "/metrics");
  const series = /^dkv_zone_loss_survived\{zone_name="(\w+)"\} 1$/gm;
  return Array.from(text.matchAll(series), ([, zone]) => zone);
}

clusterTest(
  "zones: the commands show them, and name a zone that is down",
  THREE_ZONES,
  async (cluster) => {
    await createDatabase(cluster, { name: "orders" });
    const healthy = await statusWith(
      cluster,
      "survives the loss of 1 node, or of any one zone",
    );
    assertMatch(healthy, /^NODE +ADDRESS +ZONE +ROLE/m);
    assertMatch(healthy, /^node2 +\S+ +north +(leader|follower)/m);
    assertEquals(await survivedZones(cluster, "node1"), THREE_ZONES.zones);
    const { out } = await runOn(cluster, "member", "list");
    assertMatch(out, /^node3 +\S+ +west +voter +1 +ready$/m);

    await cluster.stop("node3");
    const reduced = await statusWith(
      cluster,
      "cannot lose another node: node3 is unreachable; " +
        "the loss of zone east or north would stop default",
    );
    assertMatch(reduced, /^node3 +\S+ +west +unreachable/m);
    assertMatch(reduced, /^Zone west is down, with node3$/m);
  },
);

clusterTest(
  "zones: a new client connects without the zone that has most of the nodes",
  {
    nodes: 5,
    inProcess: true,
    zones: ["east", "east", "east", "north", "west"],
  },
  async (cluster) => {
    await createDatabase(cluster, { name: "orders" });
    const root = { user: "root", password: "correct horse battery staple" };
    await statusWith(
      cluster,
      "survives the loss of 1 node, or of any one zone",
    );
    {
      await using admin = await connect(cluster.addresses);
      const users = new Users(admin);
      await users.add(root.user, root.password);
      await users.grantRole(root.user, "root");
      await users.enableAuth();
    }
    for (const id of cluster.ids.slice(0, 3)) await cluster.stop(id);
    // Without a leader, a client would expect most of its addresses to be silent.
    await cluster.ready("node4");
    await cluster.ready("node5");
    await using kv = await connect(cluster.addresses, {
      ...root,
      database: "orders",
      timeoutMs: 20_000,
    });
    await kv.put("a", "1");
    assertEquals((await kv.get("a"))?.text(), "1");
  },
);

clusterTest(
  "zones: the status names the database that needs a zone, but only to its users",
  THREE_ZONES,
  async (cluster) => {
    const database = await createDatabase(cluster, {
      name: "orders",
      replicas: 1,
    });
    const node = await database.leaderOf("");
    const zone = THREE_ZONES.zones[cluster.ids.indexOf(node)];
    await statusWith(
      cluster,
      "cannot lose another node: orders has fewer than 3 replicas; " +
        `the loss of zone ${zone} would stop orders`,
    );
    assertEquals(
      await survivedZones(cluster, node),
      THREE_ZONES.zones.filter((other) => other !== zone),
    );

    await using admin = await connect(cluster.addresses);
    const users = new Users(admin);
    const password = "correct horse battery staple";
    await users.addRole("app");
    await users.grantPermission("app", "read", { prefix: "" });
    for (const name of ["root", "app"]) {
      await users.add(name, password);
      await users.grantRole(name, name);
    }
    await users.enableAuth();
    await using app = await connect(cluster.addresses, {
      user: "app",
      password,
    });
    const { zoneLosses } = await app.status();
    assertEquals(
      zoneLosses.find((loss) => loss.zone === zone)?.stoppedShard,
      "another database",
    );
  },
);

clusterTest(
  "zones: a node without a zone counts as lost with each zone",
  { inProcess: true, zones: ["east", "west"] },
  async (cluster) => {
    const out = await statusWith(
      cluster,
      "survives the loss of 1 node; " +
        "the loss of zone east or west would stop default; node3 has no zone",
    );
    assertMatch(out, /^node3 +\S+ +- +(leader|follower)/m);
    const { code } = await runOn(cluster, "status", "--wait", "30s");
    assertEquals(code, 0, "a node may still be stopped");
  },
);

clusterTest(
  "zones: without them, nothing mentions them",
  { inProcess: true },
  async (cluster) => {
    const status = await statusWith(cluster, "survives the loss of 1 node");
    const { out } = await runOn(cluster, "member", "list", "--json");
    assert(!/zone/i.test(status + out), status + out);
    const { text } = await cluster.page("node1", "/metrics");
    assert(!/^dkv_zone/m.test(text));
  },
);

/** The maintenance calls of etcd's API have their effects, in every kind of database. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
  assertNotEquals,
  assertRejects,
} from "@std/assert";
import { createHash } from "node:crypto";
import { clusterTest, eventually, TestCluster } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { kindsTest } from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";
import type { Message } from "./client.ts";
import { GatewayClient } from "./gateway_client.ts";
import { readdirSync } from "node:fs";

const MB = 1_000_000;
const NO_SPACE = "database space exceeded";
const key = bytes("k");

function clientOf(cluster: TestCluster, database = "default") {
  const headers = { "dkv-database": database };
  return new GatewayClient(`http://${cluster.address("node1")}`, { headers });
}

/** The size of all SQLite files in a directory, with their write-ahead logs. */
function sqliteBytes(directory: string): number {
  return readdirSync(directory, { recursive: true, encoding: "utf8" })
    .filter((name) => /\.(db|sqlite)(-wal)?$/.test(name))
    .reduce((sum, name) => sum + Deno.statSync(`${directory}/${name}`).size, 0);
}

kindsTest(
  "etcd/maintenance: after a quota alarm, compaction and defragmentation return the space",
  { nodes: 1, inProcess: true },
  async (cluster, database) => {
    await using admin = await database.connect({ database: "default" });
    await admin.databases.setQuota(database.name, { bytes: 12 * MB });
    await database.leaderOf("k");
    const etcd = clientOf(cluster, database.partOf("k"));
    await assertRejects(
      async () => {
        const value = new Uint8Array(MB / 2);
        for (let at = 0; at < 30; at++) {
          await etcd.call("KV.Put", { key, value });
        }
      },
      Error,
      NO_SPACE,
    );
    const [alarm] =
      (await etcd.call("Maintenance.Alarm"))["alarms"] as Message[];
    assertEquals(alarm?.["alarm"], "NOSPACE");
    const disarm = { ...alarm, action: "DEACTIVATE" };
    await assertRejects(
      () => etcd.call("Maintenance.Alarm", disarm),
      Error,
      "quota",
    );
    const full = await etcd.call("Maintenance.Status");
    assertGreater(Number(full["dbSizeInUse"]), 10 * MB);
    assertEquals(Number(full["dbSizeQuota"]), 12 * MB);
    assert(String(full["errors"]).includes("alarm:NOSPACE"));
    const fileBytes = () => sqliteBytes(cluster.dataDir("node1"));
    await eventually("the data is in the file", () => fileBytes() > 10 * MB);

    const { header } = await etcd.call("KV.DeleteRange", { key });
    const { revision } = header as Message;
    await etcd.call("KV.Compact", { revision });
    await clientOf(cluster).call("Maintenance.Defragment");
    const { dbSize, dbSizeInUse, errors } = await etcd.call(
      "Maintenance.Status",
    );
    assertLess(Math.max(Number(dbSize), Number(dbSizeInUse)), MB);
    assertLess(fileBytes(), 2 * MB);
    assertEquals(errors, []);
    assertEquals(
      (await etcd.call("Maintenance.HashKV"))["hash_revision"],
      revision,
    );

    await clientOf(cluster).call("Maintenance.Alarm", {
      ...alarm,
      action: "ACTIVATE",
    });
    await assertRejects(() => etcd.call("KV.Put", { key }), Error, NO_SPACE);
    await etcd.call("Maintenance.Alarm", disarm);
    await etcd.call("KV.Put", { key });
  },
);

clusterTest(
  "etcd/maintenance: an alarm and the cluster id survive a restart, and a new cluster has another id",
  { nodes: 1, inProcess: true },
  async (cluster) => {
    const idOf = async (cluster: TestCluster) => {
      const { header } = await clientOf(cluster).call("KV.Range", { key });
      return (header as Message)["cluster_id"];
    };
    const etcd = clientOf(cluster);
    await etcd.call("Maintenance.Alarm", {
      action: "ACTIVATE",
      alarm: "NOSPACE",
    });
    // A new cluster has this id until its leader's first tick has chosen the random part.
    const provisional = createHash("sha256").update('["test","","default"]')
      .digest().readBigUInt64BE(0).toString();
    const id = await eventually("the final id", async () => {
      const id = await idOf(cluster);
      return String(id) !== provisional && id;
    });
    const statusOf = async (path: string) =>
      (await cluster.page("node1", path)).status;
    await eventually("ready", async () => await statusOf("/readyz") === 200);
    assertEquals(await statusOf("/health"), 503);
    assertEquals(await statusOf("/health?exclude=NOSPACE"), 200);
    const { out } = await runOn(cluster, "status");
    assertMatch(out, /cannot accept writes.*NOSPACE/);
    await cluster.stop("node1");
    await cluster.restart("node1");
    assertEquals(await idOf(cluster), id);
    await assertRejects(() => etcd.call("KV.Put", { key }), Error, NO_SPACE);
    await using other = await TestCluster.start({ nodes: 1, inProcess: true });
    assertNotEquals(await idOf(other), id);
  },
);

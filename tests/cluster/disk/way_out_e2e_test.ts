/** Disks that data alone has filled: the node says so once, and deleting the data ends it. */

import { assertEquals, assertGreater, assertStringIncludes } from "@std/assert";
import { randomBytes } from "node:crypto";
import { hasCode } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { connect } from "../../../mod.ts";
import { eventually, ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { tempDir } from "../../harness/needs.ts";
import { smallDisksTest } from "../../harness/small_disks.ts";

const MIB = 1024 * 1024;
const TIMEOUT_MS = 30_000;

/** Repeats a write, several at a time, until the disk is full. Returns how many have succeeded. */
async function fill(write: (at: number) => Promise<unknown>): Promise<number> {
  let [begun, done] = [0, 0];
  await Promise.all(Array.from({ length: 32 }, async () => {
    try {
      for (;; done++) await write(begun++);
    } catch (error) {
      if (!hasCode(error, "DISK_FULL")) throw error;
    }
  }));
  return done;
}

function timesFull(cluster: TestCluster): number {
  return cluster.node("node1").output.split("the disk is full").length - 1;
}

smallDisksTest(
  "full disk: deletes stop before the reserve is gone, and dkv reclaim ends them, also after a restart",
  { nodes: 1, diskBytes: 264 * MIB },
  async (cluster, disks) => {
    const options = { timeoutMs: TIMEOUT_MS };
    await using admin = await connect(cluster.addresses, options);
    await admin.databases.create("events");
    await using kv = await connect(cluster.addresses, {
      ...options,
      database: "events",
    });
    // Each of these keys needs a page of its own, which it fills only by half.
    const keyBytes = 2100;
    const count = await fill((at) =>
      kv.put(`logs/${at}`.padEnd(keyBytes, "."), "")
    );
    // A delete writes each key again. With fewer keys, it could fit into its part of the reserve.
    assertGreater(
      count * keyBytes,
      LIMITS.commitReserveBytes - LIMITS.compactionReserveBytes,
    );
    // The log line comes through a pipe, so it may arrive after the refusal.
    await eventually("the node's warning", () => timesFull(cluster) > 0);
    assertEquals(timesFull(cluster), 1);
    disks.addBallast("node1", 0);
    const created = await runOn(cluster, "database", "create", "more");
    assertStringIncludes(created.err, "DISK_FULL");
    const range = ["--prefix=logs/", "--database=events"];
    const stopped = await runOn(cluster, "del", ...range);
    assertStringIncludes(stopped.err, "dkv reclaim");
    const left = await kv.count();
    assertGreater(count, left);
    assertEquals((await kv.status()).compactRevision, 0);
    disks.addBallast("node1", 0);
    await cluster.kill("node1");
    await cluster.restart("node1");

    // The client waits longer than the command line would, while the node opens the database.
    assertEquals(await kv.count(), left);
    const reclaimed = await runOn(
      cluster,
      "reclaim",
      "--yes",
      ...range,
      "--json",
    );
    assertEquals(reclaimed.code, 0, reclaimed.err);
    assertEquals(
      [JSON.parse(reclaimed.out).deleted, await kv.count()],
      [left, 0],
    );
    await eventually("writes succeed", () => kv.put("a", ""), TIMEOUT_MS);
  },
);

smallDisksTest(
  "full disk: jobs that fail with long errors leave room to remove them",
  { nodes: 1, diskBytes: 142 * MIB },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    const queue = kv.queue("mail");
    const count = await fill(() =>
      queue.enqueue("x".repeat(50_000), { backoffMs: [0, 0, 0] })
    );
    const listener = await queue.listen(() => {
      throw new Error("503 ".repeat(4000));
    }, { concurrency: 64, onError() {} });
    await eventually(
      "all jobs are dead",
      async () => (await queue.status()).dead === count,
      TIMEOUT_MS,
    );
    await listener.stop();
    assertEquals(timesFull(cluster), 1);
    assertEquals(await queue.dropAll(), count);
    assertEquals((await runOn(cluster, "compact", "--yes")).code, 0);
    await eventually("writes succeed", () => kv.put("a", ""), TIMEOUT_MS);
  },
);

smallDisksTest(
  "full disk: a restore that doesn't fit fills the disk once, and succeeds with more space",
  { nodes: 1, diskBytes: 332 * MIB },
  async (cluster, disks) => {
    await using dir = await tempDir();
    const file = `${dir.path}/backup.dkv`;
    {
      await using source = await TestCluster.start(ONE_NODE);
      await using kv = await connect(source.addresses, {
        timeoutMs: TIMEOUT_MS,
      });
      for (let at = 0; at < 80; at++) {
        await kv.put(`${at}`, randomBytes(MIB / 2));
      }
      assertEquals((await runOn(source, "backup", file)).code, 0);
    }
    disks.addBallast("node1", 10 * MIB);
    const refused = await runOn(cluster, "restore", file);
    assertStringIncludes(refused.err, "DISK_FULL");
    assertEquals(timesFull(cluster), 1);
    disks.dropBallast("node1");
    await eventually(
      "the node has space",
      () => cluster.node("node1").output.includes("has space again"),
      TIMEOUT_MS,
    );
    const restored = await runOn(cluster, "restore", file);
    assertEquals([restored.code, timesFull(cluster)], [0, 1], restored.err);
  },
);

smallDisksTest(
  "full disk: writes go on when the leader's disk fills, and deletes free that node",
  { nodes: 3, diskBytes: 332 * MIB },
  async (cluster, disks) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    const id = await cluster.leader();
    const hasLogged = (text: string) => cluster.node(id).output.includes(text);
    let count = 0;
    const put = () => kv.put(`logs/${count++}`, randomBytes(MIB / 4));
    while (count < 120) await put();
    for (let puts = 0; !hasLogged("the disk is full"); puts++) {
      // The node may shrink its logs before it checks its space, and then has room again.
      if (puts % 2000 === 0) disks.addBallast(id, 0);
      await kv.put("small", "");
    }
    for (let more = 0; more < 10; more++) await put();
    await kv.deleteRange({ prefix: "logs/" });
    assertEquals((await runOn(cluster, "compact", "--yes")).code, 0);
    await eventually(
      "the node has space",
      () => hasLogged("has space again"),
      TIMEOUT_MS,
    );
  },
);

smallDisksTest(
  "full disk: a restore next to a live database is undone before it fills the disk",
  { nodes: 1, diskBytes: 332 * MIB },
  async (cluster, disks) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    for (let at = 0; at < 120; at++) {
      await kv.put(`${at}`, randomBytes(MIB / 2));
    }
    const file = cluster.path("backup.dkv");
    assertEquals((await runOn(cluster, "backup", file)).code, 0);
    const restore = (name: string) =>
      runOn(cluster, "restore", file, "--database=default", `--as=${name}`);
    disks.addBallast("node1", 100 * MIB);
    let copies = 0;
    let result;
    while ((result = await restore(`copy${copies}`)).code === 0) copies++;
    assertGreater(copies, 0, result.err);
    assertStringIncludes(result.err, "DISK_FULL");
    // Now the disk lacks the room even for an empty replica.
    disks.addBallast("node1", 20 * MIB);
    assertStringIncludes((await restore("last")).err, "DISK_FULL");
    await kv.put("live", "1");
    const { restoring } = await kv.databases.list();
    assertEquals([timesFull(cluster), restoring], [0, undefined]);
  },
);

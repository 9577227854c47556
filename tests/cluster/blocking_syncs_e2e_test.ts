/**
 * The main thread of a serving node makes no sync, as the kernel sees it. That includes the syncs
 * inside SQLite. `disk/blocking_syncs_test.ts` lists the occasions on which a node may block.
 */

import { assertEquals, assertGreater, assertLess } from "@std/assert";
import { randomBytes } from "node:crypto";
import { basename } from "node:path";
import { KIB, MIB } from "../../base/limits.ts";
import { fileBytes } from "../../cluster/disk/free_space.ts";
import { connect } from "../../mod.ts";
import { eventually, PATIENT, TestCluster } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { tempDir } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";
import type { Message } from "../service/etcd/client.ts";
import { GatewayClient } from "../service/etcd/gateway_client.ts";

const TIMEOUT_MS = 90_000;

/**
 * Writes the syncs of each thread to the file `PREFIX.THREAD`. Each sync takes 2 ms longer, as on a
 * cloud's disk, so that the node's other work meets syncs that haven't ended.
 */
const traced = (prefix: string) => [
  ...["strace", "-D", "-ff", "--seccomp-bpf", "-y", "-o", prefix],
  ...["-e", "trace=fsync,fdatasync,sync_file_range,syncfs,msync"],
  ...["-e", "inject=fsync,fdatasync:delay_exit=2000"],
];

/** Returns a function that lists the syncs of the nodes' main threads since its last call. */
function watchSyncs(cluster: TestCluster, prefix: string): () => string[] {
  const seen = new Map<string, number>();
  return () =>
    cluster.ids.flatMap((id) => {
      // The main thread has the id of its process.
      const trace = Deno.readTextFileSync(`${prefix}.${cluster.node(id).pid}`);
      const calls = [...trace.matchAll(/^(\w+)\((?:\d+<(.*?)>)?/gm)];
      const added = calls.slice(seen.get(id));
      seen.set(id, calls.length);
      return added.map(([, call, path = ""]) => `${call} ${basename(path)}`);
    });
}

function times(count: number, run: (at: number) => Promise<unknown>) {
  return Promise.all(Array.from({ length: count }, (_, at) => run(at)));
}

function open(cluster: TestCluster, database = "default") {
  return connect(cluster.addresses, { database, timeoutMs: TIMEOUT_MS });
}

function etcdOf(cluster: TestCluster): GatewayClient {
  return new GatewayClient(`http://${cluster.address("node1")}`);
}

/** The size of the files of all databases but `default`, on the node where they are largest. */
function databaseBytes(cluster: TestCluster): number {
  const sizes = cluster.ids.map((id) =>
    [...Deno.readDirSync(cluster.dataDir(id))]
      .filter(({ name }) => /^g\d+\.db(-wal)?$/.test(name))
      .map(({ name }) => fileBytes(`${cluster.dataDir(id)}/${name}`))
      .reduce((sum, bytes) => sum + bytes, 0)
  );
  return Math.max(...sizes);
}

async function dkv(cluster: TestCluster, ...args: string[]): Promise<void> {
  const { code, err } = await runOn(cluster, ...args);
  assertEquals(code, 0, err);
}

/** What the nodes do, in this order. Each step waits until all nodes have done their part. */
const WORK: Record<string, (cluster: TestCluster) => Promise<unknown>> = {
  async "puts that fill segments of the journal, and SQLite's log"(cluster) {
    await using kv = await open(cluster);
    for (let n = 0; n < 400; n++) await kv.put(`${n}`, randomBytes(60 * KIB));
    await kv.deleteRange({ prefix: "" });
  },
  async "etcd's Defragment, while clients write"(cluster) {
    const etcd = etcdOf(cluster);
    const { header } = await etcd.call("KV.Put", { key: Uint8Array.of(1) });
    await etcd.call("KV.Compact", {
      revision: (header as Message)["revision"],
    });
    await using kv = await open(cluster);
    let isOver = false;
    const writing = times(8, async (at) => {
      while (!isOver) await kv.put(`${at}`, "");
    });
    await etcd.call("Maintenance.Defragment").finally(() => isOver = true);
    await writing;
    const { dbSize } = await etcd.call("Maintenance.Status");
    assertLess(Number(dbSize), 4 * MIB);
  },
  async "creating a database"(cluster) {
    await using admin = await open(cluster);
    await admin.databases.create("events", { shards: 1 });
    await using kv = await open(cluster, "events");
    await times(2000, (at) => kv.put(`user${at}/photo`, randomBytes(2000)));
  },
  async "a split"(cluster) {
    await using admin = await open(cluster);
    await admin.databases.split("events", { shards: 2, timeoutMs: TIMEOUT_MS });
  },
  async "a snapshot"(cluster) {
    const leader = await cluster.leader();
    const [follower = ""] = await cluster.followers();
    const { lastIndex } = await cluster.status(leader);
    cluster.isolate(follower);
    await using kv = await cluster.connectTo(leader, { timeoutMs: TIMEOUT_MS });
    await eventually("the leader has dropped entries", async () => {
      await kv.put("missed", "");
      return (await cluster.status(leader)).firstIndex > lastIndex + 100;
    }, TIMEOUT_MS);
    cluster.reconnect(follower);
    await cluster.logLine(follower, "installing a snapshot");
    await kv.put("after the snapshot", "");
    await cluster.agreed();
  },
  async "a backup and a restore"(cluster) {
    const file = cluster.path("events.backup");
    await dkv(cluster, "backup", file);
    await dkv(cluster, "restore", file, "--database", "events", "--as", "copy");
  },
  "a verification": (cluster) => cluster.verified(),
  async "shrinking files"(cluster) {
    for (const database of ["events", "copy"]) {
      await using kv = await open(cluster, database);
      await kv.deleteRange({ prefix: "user", partial: true });
    }
    const isShrunk = () => databaseBytes(cluster) < 6 * MIB;
    await eventually("the files are nearly empty", isShrunk, TIMEOUT_MS);
  },
  async "deleting databases"(cluster) {
    await using admin = await open(cluster);
    await using kv = await open(cluster, "events");
    await kv.put("last", "");
    for (const name of ["events", "copy"]) await admin.databases.delete(name);
    const lists = cluster.ids.map((id) => `${cluster.dataDir(id)}/groups.json`);
    await eventually(
      "no node lists a replica",
      () => lists.every((path) => Deno.readTextFileSync(path).trim() === "{}"),
    );
  },
};

programTest(
  ["strace"],
  "blocking syncs: the main thread of a serving node makes none",
  async (t) => {
    await using traces = await tempDir();
    const prefix = `${traces.path}/thread`;
    await using cluster = await TestCluster.start({
      wrapper: traced(prefix),
      proxied: true,
      settings: { ...PATIENT, catchUpEntries: 10, historyMs: 1000 },
    });
    const newSyncs = watchSyncs(cluster, prefix);
    await cluster.agreed();
    // Deno may sync its cache of compiled code when the first call makes the node load etcd's API.
    await etcdOf(cluster).call("Maintenance.Status");
    assertGreater(newSyncs().length, 0, "The trace lacks the syncs of a start");
    for (const [name, work] of Object.entries(WORK)) {
      await t.step(name, async () => {
        await work(cluster);
        const counts = Map.groupBy(newSyncs(), (sync) => sync).entries()
          .map(([sync, { length }]) => `${length} × ${sync}`);
        assertEquals([...counts], []);
      });
    }
  },
);

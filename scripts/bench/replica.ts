/**
 * What a restart, a snapshot, a move and a split of one large shard cost, and how long they make a
 * program wait. The waits must not grow with the number of keys.
 *
 * @module
 */

import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { usageOf } from "../../tests/harness/memory.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { fill, VALUE } from "./workloads.ts";

const DATABASE = "large";
const SHARD = `${DATABASE}#0`;
const MIB = 2 ** 20;
const WORK_MS_MAX = 30 * 60_000;
/** The puts in flight while the work goes on. */
const PROBES = 4;

interface Scene {
  readonly cluster: TestCluster;
  readonly kv: Client;
  readonly keys: number;
}

/** In this order, because the split leaves no large shard. */
const WORKS = [
  {
    name: "restart",
    run: (scene: Scene) => restart(scene, { isWiped: false }),
  },
  {
    name: "snapshot",
    run: (scene: Scene) => restart(scene, { isWiped: true }),
  },
  { name: "move", run: move },
  { name: "split", run: split },
];

export const replica: Benchmark = {
  usage: `one large shard on four nodes (about a minute for each million keys)
  --keys N         number of keys (20000000)
  --works A,B      what to measure: ${WORKS.map(({ name }) => name)} (all)`,
  async run(options, cleanup) {
    const keys = options.number("keys", 20_000_000);
    const cluster = await cleanup.own(() => TestCluster.start({ nodes: 4 }));
    const admin = await cleanup.own(() => connectTo(cluster));
    await admin.databases.create(DATABASE, { shards: 1 });
    const kv = await cleanup.own(() => connectTo(cluster, DATABASE));
    await fill(keys, (n) => kv.put(keyOf(n), VALUE));
    const scene = { cluster, kv, keys };
    const rows = [];
    for (const { name, run } of options.select("works", WORKS)) {
      rows.push({ "Work": name, ...await measure(scene, () => run(scene)) });
      console.log(Object.entries(rows.at(-1)!).flat().join(" "));
    }
    await report.print({ [`${keys} keys with 100-byte values`]: rows });
  },
};

/** Each key is its own shard key, so that a split divides the keys. */
function keyOf(n: number): string {
  return `key${String(n).padStart(10, "0")}`;
}

/** Does some work while a program puts keys. */
async function measure(
  { cluster, kv, keys }: Scene,
  work: () => Promise<void>,
) {
  const stop = new AbortController();
  let [longestMs, failed] = [0, 0];
  const put = async (n: number) => {
    const startMs = performance.now();
    await kv.put(keyOf(n % keys), VALUE).catch(() => failed++);
    longestMs = Math.max(longestMs, performance.now() - startMs);
  };
  const probing = closedLoop(put, { inFlight: PROBES, signal: stop.signal });
  const startMs = performance.now();
  await work().finally(() => stop.abort());
  const seconds = (performance.now() - startMs) / 1000;
  await probing;
  const usage = await usageOf(cluster.ids.map((id) => cluster.node(id).pid));
  return {
    seconds,
    "longest put ms": longestMs,
    failed,
    "memory MiB": Math.max(...usage.map(({ rssBytes }) => rssBytes)) / MIB,
  };
}

/** Waits until the first shard has three replicas with its data, and none of them is `without`. */
function settled({ cluster, kv }: Scene, without = "") {
  return eventually("the shard has all its replicas", async () => {
    const { databases } = await kv.databases.list();
    const [shard] = databases.find(({ name }) => name === DATABASE)!.shards;
    const { leader, nodes: replicas, isMoving } = shard!;
    if (isMoving || replicas.length < 3 || replicas.includes(without)) {
      return false;
    }
    const { appliedIndex } = await cluster.status(leader, { database: SHARD });
    await eventually("the replicas have caught up", async () => {
      const states = await Promise.all(
        replicas.map((id) => cluster.status(id, { database: SHARD })),
      );
      return states.every((state, at) =>
        state.header.nodeId === replicas[at] &&
        state.appliedIndex >= appliedIndex
      );
    });
    return { follower: replicas.find((id) => id !== leader)! };
  }, WORK_MS_MAX);
}

async function restart(scene: Scene, { isWiped }: { isWiped: boolean }) {
  const { cluster } = scene;
  const { follower } = await settled(scene);
  await cluster.stop(follower);
  if (isWiped) {
    await Deno.remove(cluster.dataDir(follower), { recursive: true });
  }
  await cluster.restart(follower);
  await eventually(
    `${follower} is ready`,
    () => cluster.ready(follower).then(() => true),
    WORK_MS_MAX,
  );
  await settled(scene);
}

async function move(scene: Scene) {
  const { follower } = await settled(scene);
  await scene.kv.databases.drain(follower);
  await settled(scene, follower);
}

/** Ends when both shards serve. They go on deleting each other's keys. */
function split({ kv }: Scene) {
  return kv.databases.split(DATABASE, { shards: 2 });
}

/**
 * `deno task measure:shards`: measures the figures in docs/scaling.md. CPU time, memory and syncs come
 * from the metrics of the nodes.
 *
 *     deno task measure:shards -- rate --seconds 5 --rounds 7
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { taskArgs } from "../../cli/launch.ts";
import { type Client, connect } from "../../client/client.ts";
import { delay } from "../../client/endpoints.ts";
import { addNode } from "../torture/new_nodes.ts";
import { TestCluster } from "./cluster.ts";
import { loops, shown, VALUE } from "./workload.ts";

const SHARDS = 64;
const TIMEOUT_MS = 60_000;
/** Until new groups sleep, and V8 has collected the garbage of their start. */
const SETTLE_MS = 30_000;
const IDLE_MS = 30_000;
const GROWTH_MS = 180_000;
const GROWTH_STEP_MS = 15_000;

const options = parseArgs([...taskArgs(Deno.args)], {
  string: ["seconds", "rounds"],
});
const measureMs = 1000 * Number(options.seconds ?? 5);
/** Until the leaders of a new database are where they should be, and its code is optimized. */
const warmMs = 5 * measureMs;
const rounds = Number(options.rounds ?? 7);

/** What a node has used. */
interface Usage {
  readonly cpuMs: number;
  /** Of the journal and of SQLite's commits. */
  readonly syncs: number;
  readonly memoryBytes: number;
}

async function usageOf(address: string): Promise<Usage> {
  const text = await (await fetch(`http://${address}/metrics`)).text();
  const value = (name: string) =>
    Number(text.match(new RegExp(`^${name} (.*)$`, "m"))?.[1]);
  return {
    cpuMs: 1000 * value("process_cpu_seconds_total"),
    syncs: value("etcd_disk_wal_fsync_duration_seconds_count") +
      value("etcd_disk_backend_commit_duration_seconds_count"),
    memoryBytes: value("process_resident_memory_bytes"),
  };
}

/** What each node uses while `run` runs, and its memory at the end. */
async function usageDuring(
  { addresses }: TestCluster,
  run: () => Promise<unknown>,
): Promise<Usage[]> {
  const before = await Promise.all(addresses.map(usageOf));
  await run();
  const after = await Promise.all(addresses.map(usageOf));
  return after.map(({ cpuMs, syncs, memoryBytes }, at) => ({
    cpuMs: cpuMs - before[at]!.cpuMs,
    syncs: syncs - before[at]!.syncs,
    memoryBytes,
  }));
}

function sum(values: readonly number[]): number {
  return values.reduce((total, one) => total + one, 0);
}

/** Creates the database `events`, and connects to it. */
async function sharded(cluster: TestCluster, shards: number): Promise<Client> {
  await using admin = await connectTo(cluster, "default");
  await admin.databases.create("events", { shards });
  return await connectTo(cluster, "events");
}

function connectTo(cluster: TestCluster, database: string): Promise<Client> {
  return connect(cluster.addresses, { database, timeoutMs: TIMEOUT_MS });
}

/** Each key is its own shard key. */
async function puts(
  cluster: TestCluster,
  { kv, inFlight, forMs }: { kv: Client; inFlight: number; forMs: number },
) {
  const run = (key: string) => kv.put(key.replace("/", "-"), VALUE);
  let count = 0;
  let seconds = 0;
  const nodes = await usageDuring(cluster, async () => {
    const startMs = performance.now();
    count = (await loops({ name: "put", inFlight, run }, forMs)).length;
    seconds = (performance.now() - startMs) / 1000;
  });
  const cpuMs = nodes.map(({ cpuMs }) => cpuMs);
  return {
    perSecond: count / seconds,
    syncsPerSecond: sum(nodes.map(({ syncs }) => syncs)) / seconds,
    cpuUsPerPut: 1000 * sum(cpuMs) / count,
    /** The CPU time of each node, divided by the mean. */
    shares: cpuMs.map((ms) => ms * nodes.length / sum(cpuMs)),
  };
}

type Puts = Awaited<ReturnType<typeof puts>>;

/** Two idle clusters at the same time, one of them with shards that have been used. */
async function idle(): Promise<void> {
  await using one = await TestCluster.start();
  await using many = await TestCluster.start();
  const clients = [connectTo(one, "default"), sharded(many, SHARDS)];
  for (await using kv of await Promise.all(clients)) {
    const keys = Array.from({ length: 1000 }, (_, at) => String(at));
    await Promise.all(keys.map((key) => kv.put(key, VALUE)));
  }
  await delay(SETTLE_MS, undefined);
  const wait = () => delay(IDLE_MS, undefined);
  const usages = await Promise.all(
    [one, many].map((cluster) => usageDuring(cluster, wait)),
  );
  for (const [at, nodes] of usages.entries()) {
    const percent = nodes.map(({ cpuMs }) => 100 * cpuMs / IDLE_MS);
    const megabytes = nodes.map(({ memoryBytes }) => memoryBytes / 1e6);
    console.log(
      `  ${at * SHARDS} shards: ${shown(percent, 2)} % of a core, ` +
        `${shown(megabytes, 0)} MB per node`,
    );
  }
}

/** `default` on one cluster and shards on another take turns; each ratio is from one round. */
async function rate(): Promise<void> {
  // Otherwise, only the single group would have enough revisions to delete old ones.
  const settings = { historyRevisionsMax: 1_000_000_000 };
  await using one = await TestCluster.start({ settings });
  await using many = await TestCluster.start({ settings });
  await using single = await connectTo(one, "default");
  await using events = await sharded(many, SHARDS);
  const both = async (inFlight: number, forMs: number) =>
    [
      await puts(one, { kv: single, inFlight, forMs }),
      await puts(many, { kv: events, inFlight, forMs }),
    ] as const;
  await both(4096, warmMs);
  for (const inFlight of [4096, 256]) {
    const pairs: (readonly [Puts, Puts])[] = [];
    while (pairs.length < rounds) pairs.push(await both(inFlight, measureMs));
    console.log(`  ${inFlight} in flight: one group; ${SHARDS} shards; ratio`);
    for (
      const name of ["perSecond", "syncsPerSecond", "cpuUsPerPut"] as const
    ) {
      const columns = [
        shown(pairs.map(([a]) => a[name]), 0),
        shown(pairs.map(([, b]) => b[name]), 0),
        shown(pairs.map(([a, b]) => b[name] / a[name]), 2),
      ];
      console.log(`    ${name}: ${columns.join("; ")}`);
    }
  }
}

/** CPU time per put while nodes, shards and load grow together, so that batches keep their size. */
async function cost(): Promise<void> {
  for (const nodes of [3, 6, 9]) {
    await using cluster = await TestCluster.start({ nodes });
    const shards = 8 * nodes;
    await using kv = await sharded(cluster, shards);
    const load = { kv, inFlight: 64 * shards };
    await puts(cluster, { ...load, forMs: warmMs * nodes / 3 });
    const us: number[] = [];
    while (us.length < rounds) {
      us.push((await puts(cluster, { ...load, forMs: measureMs })).cpuUsPerPut);
    }
    console.log(`  ${nodes} nodes, ${shards} shards: ${shown(us, 1)} µs`);
  }
}

/** Six busy nodes become nine. Times count from when the last one has joined. */
async function growth(): Promise<void> {
  await using cluster = await TestCluster.start({ nodes: 6, spares: 3 });
  const step = async (kv: Client, label: () => string) => {
    const load = { kv, inFlight: 1024, forMs: GROWTH_STEP_MS };
    const { perSecond, cpuUsPerPut, shares } = await puts(cluster, load);
    console.log(
      `  ${label()}: ${perSecond.toFixed(0)} puts/s, ` +
        `${cpuUsPerPut.toFixed(0)} µs per put, CPU time / mean: ` +
        shares.map((share) => share.toFixed(2)).join(" "),
    );
  };
  {
    await using kv = await sharded(cluster, SHARDS);
    for (let steps = 0; steps < 2; steps++) await step(kv, () => "six nodes");
  }
  for (const id of ["node7", "node8", "node9"]) await addNode(cluster, { id });
  const startMs = performance.now();
  const elapsedMs = () => performance.now() - startMs;
  await using kv = await connectTo(cluster, "events");
  while (elapsedMs() < GROWTH_MS) {
    await step(kv, () => `${Math.round(elapsedMs() / 1000)} s`);
  }
}

const parts = [idle, rate, cost, growth]
  .filter(({ name }) => options._.length === 0 || options._.includes(name));
for (const part of parts) {
  console.log(`${part.name}, up to five minutes with the default options:`);
  await part();
}
Deno.exit(parts.length === 0 ? 2 : 0);

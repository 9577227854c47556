/**
 * Measures the figures in docs/scaling.md. CPU time, memory and syncs come from the metrics of the
 * nodes.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import {
  TestCluster,
  type TestClusterOptions,
} from "../../tests/harness/cluster.ts";
import { addNode } from "../../tests/torture/new_nodes.ts";
import { connectTo, SHARDS } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import { spreadText, sum } from "./report.ts";
import { fill, VALUE } from "./workloads.ts";

const KEYS = 10_000;
/** Until new groups quiesce, and V8 has collected the garbage of their start. */
const SETTLE_MS = 30_000;
const IDLE_MS = 30_000;
const GROWTH_MS = 180_000;
const GROWTH_STEP_MS = 15_000;
/** V8 needs this much CPU time of a node to optimize its code. Until then, puts cost far more. */
const WARM_CPU_MS = 10_000;
const WARM_STEP_MS = 5000;
/** The load and the shards for every three nodes, so that batches keep their size. */
const PER_THREE_NODES = { inFlight: 1024, shards: 3 };
const SPLIT_SHARDS = 8;
/** Without compaction, which would only run in groups with many revisions. */
const LONG_HISTORY = { historyRevisionsMax: 1_000_000_000 };

interface Context {
  start(options?: TestClusterOptions): Promise<TestCluster>;
  readonly measureMs: number;
  /** Until the leaders of a new database are where they should be, and its code is optimized. */
  readonly warmMs: number;
  readonly rounds: number;
}

export const shards: Benchmark = {
  usage: `what shards cost, and how load spreads to new nodes
  --parts A,B      idle,rate,cost,capacity,split,growth (all; up to five minutes each)
  --seconds S      duration of each measurement (5)
  --rounds N       number of rounds (7)`,
  async run(options, cleanup) {
    const measureMs = 1000 * options.number("seconds", 5);
    const rounds = options.number("rounds", 7);
    const parts = [idle, rate, cost, capacity, split, growth];
    for (const part of options.select("parts", parts)) {
      console.log(`${part.name}:`);
      await cleanup.within((inner) => {
        const start = (more = {}) => inner.own(() => TestCluster.start(more));
        return part({ start, measureMs, warmMs: 5 * measureMs, rounds });
      });
    }
  },
};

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

/** Creates the database `events`, and connects to it. */
async function sharded(cluster: TestCluster, shards: number): Promise<Client> {
  await using admin = await connectTo(cluster, "default");
  await admin.databases.create("events", { shards });
  return await connectTo(cluster, "events");
}

/** Each key is its own shard key. */
async function puts(
  cluster: TestCluster,
  { kv, inFlight, forMs }: { kv: Client; inFlight: number; forMs: number },
) {
  const run = (n: number) => kv.put(`key-${n % KEYS}`, VALUE);
  let count = 0;
  let seconds = 0;
  const nodes = await usageDuring(cluster, async () => {
    const startMs = performance.now();
    count = (await closedLoop(run, { inFlight, forMs })).count;
    seconds = (performance.now() - startMs) / 1000;
  });
  const cpuMs = nodes.map(({ cpuMs }) => cpuMs);
  return {
    perSecond: count / seconds,
    syncsPerSecond: sum(nodes.map(({ syncs }) => syncs)) / seconds,
    cpuUsPerPut: 1000 * sum(cpuMs) / count,
    /** What the cluster would take per second if each node had a core of its own. */
    perBusiestCpuSecond: 1000 * count / Math.max(...cpuMs),
    cpuMs,
    /** The CPU time of each node, divided by the mean. */
    shares: cpuMs.map((ms) => ms * nodes.length / sum(cpuMs)),
  };
}

type Puts = Awaited<ReturnType<typeof puts>>;

/** Two idle clusters at the same time, one of them with shards that have been used. */
async function idle({ start }: Context) {
  const one = await start();
  const many = await start();
  const clients = [connectTo(one, "default"), sharded(many, SHARDS)];
  for (await using kv of await Promise.all(clients)) {
    await fill(1000, (n) => kv.put(String(n), VALUE));
  }
  await delay(SETTLE_MS);
  const wait = () => delay(IDLE_MS);
  const usages = await Promise.all(
    [one, many].map((cluster) => usageDuring(cluster, wait)),
  );
  for (const [at, nodes] of usages.entries()) {
    const percent = nodes.map(({ cpuMs }) => 100 * cpuMs / IDLE_MS);
    const megabytes = nodes.map(({ memoryBytes }) => memoryBytes / 1e6);
    console.log(
      `  ${at * SHARDS} shards: ${spreadText(percent)} % of a core, ` +
        `${spreadText(megabytes)} MB per node`,
    );
  }
}

/** `default` on one cluster and shards on another take turns; each ratio is from one round. */
async function rate({ start, measureMs, warmMs, rounds }: Context) {
  const one = await start({ settings: LONG_HISTORY });
  const many = await start({ settings: LONG_HISTORY });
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
    printPairs(pairs, ["perSecond", "syncsPerSecond", "cpuUsPerPut"]);
  }
}

/** CPU time per put while nodes, shards and load grow together, so that batches keep their size. */
async function cost({ start, measureMs, warmMs, rounds }: Context) {
  for (const nodes of [3, 6, 9]) {
    const cluster = await start({ nodes });
    const shards = 8 * nodes;
    const kv = await sharded(cluster, shards);
    const load = { kv, inFlight: 64 * shards };
    await puts(cluster, { ...load, forMs: warmMs * nodes / 3 });
    const us: number[] = [];
    while (us.length < rounds) {
      us.push((await puts(cluster, { ...load, forMs: measureMs })).cpuUsPerPut);
    }
    console.log(`  ${nodes} nodes, ${shards} shards: ${spreadText(us)} µs`);
    await kv.close();
    await cluster.stopAll(0);
  }
}

/** A database under load. */
interface Load {
  readonly cluster: TestCluster;
  readonly kv: Client;
  readonly inFlight: number;
}

/** Puts until each node that has a share of the load has used `WARM_CPU_MS`. */
async function warmUp({ cluster, ...load }: Load): Promise<void> {
  const usedMs = cluster.addresses.map(() => 0);
  // The second condition ends the wait for a node that has no replicas, and so stays idle.
  const isWarm = () =>
    Math.min(...usedMs) >= WARM_CPU_MS ||
    sum(usedMs) >= 2 * WARM_CPU_MS * usedMs.length;
  while (!isWarm()) {
    const { cpuMs } = await puts(cluster, { ...load, forMs: WARM_STEP_MS });
    cpuMs.forEach((ms, at) => usedMs[at]! += ms);
  }
}

/** Warms up two clusters, lets them take turns, and prints their figures and the ratios. */
async function comparePuts(
  loads: readonly [Load, Load],
  { measureMs: forMs, rounds }: Context,
): Promise<void> {
  for (const load of loads) await warmUp(load);
  const measure = ({ cluster, ...load }: Load) =>
    puts(cluster, { ...load, forMs });
  const pairs: (readonly [Puts, Puts])[] = [];
  while (pairs.length < rounds) {
    pairs.push([await measure(loads[0]), await measure(loads[1])]);
  }
  printPairs(pairs, ["perBusiestCpuSecond", "perSecond", "cpuUsPerPut"]);
}

/** Prints a line for each figure: its spread in both clusters, and the spread of its ratio. */
function printPairs(
  pairs: readonly (readonly [Puts, Puts])[],
  names: readonly Exclude<keyof Puts, "cpuMs" | "shares">[],
): void {
  for (const name of names) {
    const columns = [
      spreadText(pairs.map(([first]) => first[name])),
      spreadText(pairs.map(([, second]) => second[name])),
      spreadText(pairs.map(([first, second]) => second[name] / first[name])),
    ];
    console.log(`    ${name}: ${columns.join("; ")}`);
  }
}

/**
 * How many more puts nine nodes take than three. All nodes share the cores of this machine, so the
 * figure that counts is puts per second of CPU time of the busiest node.
 */
async function capacity(context: Context) {
  const startLoad = async (nodes: number) => {
    const cluster = await context.start({ nodes, settings: LONG_HISTORY });
    const kv = await sharded(cluster, PER_THREE_NODES.shards * nodes / 3);
    return { cluster, kv, inFlight: PER_THREE_NODES.inFlight * nodes / 3 };
  };
  const three = await startLoad(3);
  await using _threeClient = three.kv;
  const nine = await startLoad(9);
  await using _nineClient = nine.kv;
  console.log("  three nodes; nine nodes; ratio");
  await comparePuts([three, nine], context);
}

/** A database that was created with its shards, against one that got them by splitting. */
async function split(context: Context) {
  const { inFlight } = PER_THREE_NODES;
  const created = await context.start({ settings: LONG_HISTORY });
  const grown = await context.start({ settings: LONG_HISTORY });
  await using createdKv = await sharded(created, SPLIT_SHARDS);
  await using grownKv = await sharded(grown, 1);
  for (const kv of [createdKv, grownKv]) {
    await fill(KEYS, (n) => kv.put(`key-${n}`, VALUE));
  }
  await using admin = await connectTo(grown, "default");
  await admin.databases.split("events", { shards: SPLIT_SHARDS });
  console.log(`  created with ${SPLIT_SHARDS} shards; split from one; ratio`);
  await comparePuts([
    { cluster: created, kv: createdKv, inFlight },
    { cluster: grown, kv: grownKv, inFlight },
  ], context);
}

/** Six busy nodes become nine. Times count from when the last one has joined. */
async function growth({ start }: Context) {
  const cluster = await start({ nodes: 6, spares: 3 });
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

/**
 * Measures how long small requests wait while a node does long work.
 *
 * As a program, this module makes the large reads. They need a process of their own, because
 * receiving them would delay the small requests in the client.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { assert } from "@std/assert";
import { closedLoop } from "../../cli/load.ts";
import { openLoop } from "./open_loop.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { peakGrowthOf } from "../../tests/harness/memory.ts";
import type { Cleanup } from "./cleanup.ts";
import { rotated } from "./compare.ts";
import { connectTo, deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import { LARGE_WRITES } from "./large_writes.ts";
import type { Benchmark, Options } from "./options.ts";
import { runProgram } from "./program.ts";
import * as report from "./report.ts";
import type { EtcdApi } from "./system.ts";
import { rangeOf } from "./unary.ts";
import { fill, keyOf, VALUE, valueOf } from "./workloads.ts";
import { worst } from "./worst.ts";

const READS = 10;
const PROBES_PER_SECOND = 100;
const WORK_MS_MAX = 120_000;
/** Small requests go on this long after the work, since a stall can cause an election later. */
const AFTER_MS = 1000;
/** The size of the values, and how many of the large reads are in flight. */
const READ_LOADS = [[1000, 1], [100_000, 1], [100_000, READS]] as const;

/** What small requests saw during some work. */
type Waits = Awaited<ReturnType<typeof probe>> & { elections: number };
/** The rounds of one system under one kind of work. */
interface Series {
  work: string;
  system: string;
  rounds: Waits[];
  /** If set, the rounds are compared with these rounds without work, and not with etcd. */
  idle?: Series;
}

export const stall: Benchmark = {
  usage:
    `elections and waits of small requests during long work (about 20 minutes)
  --parts A,B      reads: ten large reads from the leader, next to etcd;
                   open: a restarted node opens a large database;
                   steps: a large delete, and the end of a large lease;
                   writes: the largest transactions and puts;
                   worst: the most expensive requests, on nodes with 512 MiB;
                   memory: what one range adds to a node, next to etcd (all)
  --megabytes N    size of each read (60; for memory, 500)
  --keys N         keys of the database (1000000)
  --seconds N      duration of the part worst (600)
  --scenario NAME  only this scenario of tests/costs/ (all)
  --against DIR    the checkout whose large writes that part compares with
  --rounds N       number of rounds (3)`,
  async run(options, cleanup) {
    const all: Series[] = [];
    for (
      const part of options.select("parts", [
        reads,
        open,
        steps,
        writes,
        worst,
        memory,
      ])
    ) {
      all.push(...await cleanup.within((inner) => part(options, inner)));
    }
    if (all.length === 0) return;
    const title =
      "Small puts and gets: median (minimum to maximum) of all rounds";
    report.printTables({ [title]: all.map((one) => cellsOf(one, all)) });
  },
};

function cellsOf(own: Series, all: readonly Series[]): report.Cells {
  const of = (name: keyof Waits, { rounds } = own) =>
    rounds.map((one) => one[name]);
  const etcd = all.filter(({ system }) =>
    system !== own.system && system.startsWith("etcd")
  );
  // etcd has no databases to open, so that work is compared with its first kind of reads.
  const other = own.idle ?? etcd.find(({ work }) => work === own.work) ??
    etcd[0];
  const ratios = report.pairRatios(of("maxMs"), other && of("maxMs", other));
  return {
    "Work": own.work,
    "system": own.system,
    "seconds": report.median(of("seconds")),
    "elections": report.sum(of("elections")),
    "failed": report.sum(of("failed")),
    "first ms": report.median(of("firstMs")),
    "p50 ms": report.median(of("p50Ms")),
    "p99 ms": report.median(of("p99Ms")),
    "max ms": report.spreadText(of("maxMs")),
    "max / etcd or idle": report.spreadText(ratios),
  };
}

async function reads(options: Options, cleanup: Cleanup): Promise<Series[]> {
  const bytes = 1e6 * options.number("megabytes", 60);
  const etcd = await cleanup.own(deployEtcd);
  if (etcd === null) console.log("etcd is not installed");
  const stores: EtcdApi[] = [
    await cleanup.own(deployDkv),
    ...etcd ? [etcd] : [],
  ];
  for (const system of stores.flatMap(({ bulk }) => bulk)) {
    await system.prepare?.();
    for (const size of new Set(READ_LOADS.map(([size]) => size))) {
      const value = valueOf(size);
      const load = { count: bytes / size, inFlight: 1e6 / size };
      await closedLoop((n) => system.put(`${size}/${n}`, value), load);
    }
  }
  const all: Series[] = [];
  for (const [size, inFlight] of READ_LOADS) {
    const work = `${READS} reads of ${bytes / size} keys, ${inFlight} at once`;
    console.log(work);
    const pair = stores.map((store) => ({
      store,
      work,
      system: store.version,
      rounds: [] as Waits[],
    }));
    for (let round = 0; round < options.number("rounds", 3); round++) {
      for (const { store, rounds } of rotated(pair, round)) {
        const address = store.addresses[await store.findLeader()]!;
        const before = await termOf(store);
        const waits = await probe(
          address,
          () =>
            readElsewhere({
              address,
              prefix: `${size}/`,
              inFlight,
              bytes,
              count: READS,
            }),
        );
        rounds.push({ ...waits, elections: await termOf(store) - before });
      }
    }
    all.push(...pair);
  }
  return all;
}

/** Runs this module as a program. */
async function readElsewhere(
  load: {
    address: string;
    prefix: string;
    inFlight: number;
    bytes: number;
    count: number;
  },
): Promise<void> {
  await runProgram(import.meta.url, [JSON.stringify(load)]);
}

/** Only the first read counts: a later one could reuse the memory that it has added. */
async function memory(options: Options, cleanup: Cleanup): Promise<Series[]> {
  const bytes = 1e6 * options.number("megabytes", 500);
  const value = valueOf(10_000);
  const work = `1 read of ${bytes / 1e6} MB`;
  const all: (Series & { addedBytes: number })[] = [];
  for (const deploy of [deployDkv, deployEtcd]) {
    await cleanup.within(async (inner) => {
      const store = await inner.own<EtcdApi | null>(deploy);
      if (store === null) return console.log("etcd is not installed");
      const system = store.bulk[0]!;
      await system.prepare?.();
      await closedLoop((n) => system.put(`m/${n}`, value), {
        count: bytes / value.length,
        inFlight: 100,
      });
      const before = await termOf(store);
      const leader = await store.findLeader();
      const address = store.addresses[leader]!;
      const read = () =>
        readElsewhere({ address, prefix: "m/", inFlight: 1, bytes, count: 1 });
      const { result, addedBytes } = await peakGrowthOf(
        store.pids[leader]!,
        () => probe(address, read),
      );
      const rounds = [{ ...result, elections: await termOf(store) - before }];
      all.push({ work, system: store.version, rounds, addedBytes });
    });
  }
  const rows = all.map(({ system, addedBytes }, at) => {
    const ratios = at === 0 && all[1] ? [addedBytes / all[1].addedBytes] : [];
    return {
      "System": system,
      "added MB": addedBytes / 1e6,
      "added / etcd": report.spreadText(ratios),
    };
  });
  report.printTables({ [`Peak resident memory of the leader, ${work}`]: rows });
  return all;
}

async function termOf({ addresses, findLeader }: EtcdApi): Promise<number> {
  using leader = await GrpcClient.open(
    addresses[await findLeader()]!,
    ETCD_API,
  );
  type Status = { raftTerm: string };
  return Number(
    (await leader.unary<Status>("Maintenance.Status", {})).raftTerm,
  );
}

/** The small requests go to `default` on the restarted node, from the first one that it serves. */
async function open(options: Options, cleanup: Cleanup): Promise<Series[]> {
  const keys = options.number("keys", 1_000_000);
  const work = `a database of ${keys} keys opens`;
  console.log(work);
  const cluster = await cleanup.own(TestCluster.start);
  await (await cleanup.own(() => connectTo(cluster))).databases.create("large");
  await using kv = await connectTo(cluster, "large");
  await fill(keys, (n) => kv.put(keyOf(n), VALUE));
  const states = async () => [
    (await cluster.agreed())[0]!,
    (await cluster.agreed("large"))[0]!,
  ];
  const rounds: Waits[] = [];
  while (rounds.length < options.number("rounds", 3)) {
    const before = await states();
    // Stopping a leader would cause an election by itself.
    const id = cluster.ids.find((id) => before.every((s) => s.leader !== id))!;
    await cluster.stop(id);
    await cluster.restart(id);
    const isOpen = async () => {
      const status = await cluster.status(id, { database: "large" });
      return status.header.nodeId === id && status.keys === keys;
    };
    const waits = await probe(
      cluster.address(id),
      () => eventually(work, isOpen, WORK_MS_MAX),
    );
    const terms = (await states()).map(({ term }, at) =>
      term - before[at]!.term
    );
    rounds.push({ ...waits, elections: report.sum(terms) });
  }
  return [{ work, system: "dkv", rounds }];
}

/**
 * Starts a cluster whose database `large` does the work. `measure` sends the small requests to
 * `default`, on the leader of `large`. `series` compares each kind of work with the first kind.
 */
async function twoDatabases(cleanup: Cleanup) {
  const cluster = await cleanup.own(TestCluster.start);
  await (await cleanup.own(() => connectTo(cluster))).databases.create("large");
  const terms = async () =>
    (await cluster.agreed())[0]!.term +
    (await cluster.agreed("large"))[0]!.term;
  const all = new Map<string, Series>();
  const measure = async (work: string, run: () => Promise<unknown>) => {
    const before = await terms();
    const { leader } = (await cluster.agreed("large"))[0]!;
    const waits = await probe(cluster.address(leader!), run);
    const { rounds = [] } = all.get(work) ?? {};
    rounds.push({ ...waits, elections: await terms() - before });
    all.set(work, { work, system: "dkv", rounds });
  };
  const series = (): Series[] => {
    const [idle, ...busy] = all.values();
    return [idle!, ...busy.map((one) => ({ ...one, idle: idle! }))];
  };
  return { cluster, measure, series };
}

async function steps(options: Options, cleanup: Cleanup): Promise<Series[]> {
  const keys = options.number("keys", 1_000_000);
  const { cluster, measure, series } = await twoDatabases(cleanup);
  await using kv = await connectTo(cluster, "large");
  const call = { timeoutMs: WORK_MS_MAX };
  for (let round = 0; round < options.number("rounds", 3); round++) {
    await fill(keys, (n) => kv.put(`a/${n}`, VALUE));
    await measure("idle", () => delay(3000));
    await measure(
      `a delete of ${keys} keys`,
      () => kv.deleteRange({ prefix: "a/" }, call),
    );
    const lease = await kv.lease({ ttlMs: WORK_MS_MAX });
    await fill(keys, (n) => kv.put(`b/${n}`, VALUE, { lease: lease.id }));
    await measure(
      `the end of a lease with ${keys} keys`,
      () => lease.revoke(call),
    );
  }
  return series();
}

async function writes(options: Options, cleanup: Cleanup): Promise<Series[]> {
  const { cluster, measure, series } = await twoDatabases(cleanup);
  const program = import.meta.resolve("./large_writes.ts");
  for (let round = 0; round < options.number("rounds", 3); round++) {
    await measure("idle", () => delay(3000));
    for (const work of Object.keys(LARGE_WRITES)) {
      console.log(work);
      await measure(
        work,
        () => runProgram(program, [work, ...cluster.addresses]),
      );
    }
  }
  return series();
}

/** Sends small puts and linearizable gets through etcd's API at a fixed rate, while `work` runs. */
async function probe(address: string, work: () => Promise<unknown>) {
  using node = await GrpcClient.open(address, ETCD_API);
  const request = { key: Buffer.from("small"), value: VALUE };
  const call = (n: number) =>
    node.unary(n % 2 ? "KV.Range" : "KV.Put", request);
  const connectMs = performance.now();
  await eventually(`${address} serves`, () => call(0));
  const firstMs = performance.now() - connectMs;
  const stop = new AbortController();
  let failed = 0;
  const sample = openLoop((n) => call(n).catch(() => failed++), {
    perSecond: PROBES_PER_SECOND,
    signal: stop.signal,
  });
  const startMs = performance.now();
  await work().then(() => delay(AFTER_MS)).finally(() => stop.abort());
  const seconds = (performance.now() - startMs - AFTER_MS) / 1000;
  return { ...await sample, failed, seconds, firstMs };
}

if (import.meta.main) {
  const { address, prefix, inFlight, bytes, count } = JSON.parse(Deno.args[0]!);
  using node = await GrpcClient.open(address, ETCD_API);
  const { start: key, end: range_end } = rangeOf(prefix);
  await closedLoop(async () => {
    const { kvs } = await node.unary<{ kvs: { value: Buffer }[] }>(
      "KV.Range",
      { key, range_end },
      { timeoutMs: WORK_MS_MAX },
    );
    assert(report.sum(kvs.map(({ value }) => value.length)) === bytes);
  }, { inFlight, count });
}

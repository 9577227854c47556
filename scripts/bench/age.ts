/**
 * Shows whether calls get more expensive as a cluster and its clients get older. The workloads take
 * short turns on fixed sets of keys, and each keeps its client for the whole run.
 *
 * The run has five periods. The last period is compared with the second, because V8 still compiles
 * in the first.
 *
 * @module
 */

import { cpuUsage } from "node:process";
import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import { connectTo, librarySystem } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { deploy, type System } from "./system.ts";
import {
  fill,
  gets,
  type Issue,
  keyOf,
  lists,
  mixed,
  type Operation,
  preload,
  puts,
  updates,
  VALUE,
} from "./workloads.ts";

const PERIODS = 5;
const TURN_MS_MAX = 1000;
/** The number of keys of each workload that doesn't use the preloaded keys. */
const OWN_KEYS = 1000;
const WATCHES = 10;
const PAGE_ENTRIES = 20;
const PLAYER = z.object({
  name: z.string(),
  score: z.number(),
  seen: z.number(),
});

interface Setting {
  readonly kv: Client;
  readonly keys: number;
  /** Is disposed of at the end of the run. */
  readonly stack: AsyncDisposableStack;
}

/** The calls of one turn, and their CPU time. */
type Turn = Record<"calls" | "clientUs" | "nodesUs", number>;

const WORKLOADS = [
  { name: "put", inFlight: 256, open: plain(puts) },
  { name: "get", inFlight: 256, open: plain(gets) },
  { name: "zipf", inFlight: 256, open: plain(mixed) },
  { name: "cached", inFlight: 256, open: throughCache },
  { name: "update", inFlight: 64, open: plain(updates(1)) },
  { name: "list", inFlight: 16, open: plain(lists) },
  { name: "transactions", inFlight: 64, open: transactions },
  { name: "jobs", inFlight: 64, open: jobs },
  { name: "watches", inFlight: 64, open: watchedPuts },
  { name: "index writes", inFlight: 64, open: indexWrites },
  { name: "index queries", inFlight: 64, open: indexQueries },
];

export const age: Benchmark = {
  usage: `whether calls take more CPU time as nodes and clients get older
  --seconds S      duration of all workloads together (300)
  --minutes N      the same in minutes
  --workloads A,B  only these workloads, such as "zipf,jobs,index *"
  --keys N         number of keys (10000)`,
  async run(options, cleanup) {
    const seconds = options.number(
      "seconds",
      60 * options.number("minutes", 5),
    );
    const keys = options.number("keys", 10_000);
    const workloads = options.select("workloads", WORKLOADS);
    const cluster = await cleanup.own(TestCluster.start);
    const pids = cluster.ids.map((id) => cluster.node(id).pid);
    await preload(
      librarySystem(await cleanup.own(() => connectTo(cluster))),
      keys,
    );
    const runs = [];
    for (const { name, inFlight, open } of workloads) {
      const kv = await cleanup.own(() => connectTo(cluster));
      const { issue } = await cleanup.own(() =>
        deploy(async (stack) => ({ issue: await open({ kv, keys, stack }) }))
      );
      let calls = 0;
      const periods: Turn[][] = [];
      runs.push({ name, inFlight, periods, call: () => issue(calls++) });
    }
    const shareMs = 1000 * seconds / PERIODS / runs.length;
    const turns = Math.ceil(shareMs / TURN_MS_MAX);
    for (let period = 0; period < PERIODS; period++) {
      for (let turn = 0; turn < turns; turn++) {
        for (const { call, inFlight, periods } of runs) {
          const load = { pids, inFlight, forMs: shareMs / turns };
          (periods[period] ??= []).push(await takeTurn(call, load));
        }
      }
      console.log(`${period + 1}/${PERIODS} periods`);
    }
    await report.print({
      "CPU time per call of the client, in µs": tableOf(runs, "clientUs"),
      "CPU time per call of all nodes, in µs": tableOf(runs, "nodesUs"),
    }, [`${PERIODS} periods of ${seconds / PERIODS} s, ${keys} keys.`]);
  },
};

async function takeTurn(
  call: Issue,
  { pids, ...load }: { pids: number[]; inFlight: number; forMs: number },
): Promise<Turn> {
  const { result, cpuMs } = await cpuMsDuring(pids, async () => {
    const before = cpuUsage();
    const { count } = await closedLoop(call, load);
    const { user, system } = cpuUsage(before);
    return { calls: count, clientUs: user + system };
  });
  return { ...result, nodesUs: 1000 * cpuMs };
}

/** A period counts with its median turn, so that no workload is blamed for a single compaction. */
function tableOf(
  runs: readonly { name: string; periods: Turn[][] }[],
  side: "clientUs" | "nodesUs",
): report.Cells[] {
  return runs.map(({ name, periods }) => {
    const costsUs = periods.map((turns) =>
      report.median(turns.map((turn) => turn[side] / turn.calls))
    );
    return {
      "Workload": name,
      ...Object.fromEntries(costsUs.map((us, at) => [`period ${at + 1}`, us])),
      "last ÷ second": costsUs.at(-1)! / costsUs[1]!,
    };
  });
}

/** An operation of the comparisons with other stores. */
function plain(operation: Operation) {
  return ({ kv, keys }: Setting): Issue => {
    const system: System = librarySystem(kv);
    return operation(system as Required<System>, { keys, seed: 1 });
  };
}

/** The cache only has keys of its own, or other workloads would pay for its watch. */
async function throughCache({ kv, keys, stack }: Setting): Promise<Issue> {
  const cache = stack.use(kv.cache("cached/"));
  const system: System = {
    name: "dkv",
    get: (key) => cache.get(key),
    put: (key, value) => kv.put(`cached/${key}`, value),
  };
  await preload(system, keys);
  return mixed(system as Required<System>, { keys, seed: 1 });
}

/** Each transaction reads a key, and deletes or creates it. */
function transactions({ kv }: Setting): Issue {
  return (n) =>
    kv.transaction(async (tx) => {
      const key = keyOf(n % OWN_KEYS, "toggled/");
      if (await tx.get(key)) tx.delete(key);
      else tx.put(key, VALUE);
    });
}

/** A call lasts until a handler has its job, so that no backlog grows. */
async function jobs({ kv, stack }: Setting): Promise<Issue> {
  const queue = kv.queue("jobs");
  const waiting = new Map<number, () => void>();
  const listener = await queue.listen(
    (job) => waiting.get(Number(job.json()))?.(),
    { concurrency: 64 },
  );
  stack.defer(() => listener.stop());
  return async (n) => {
    const handled = new Promise<void>((resolve) => waiting.set(n, resolve));
    await queue.enqueue(`${n}`);
    await handled;
    waiting.delete(n);
  };
}

async function watchedPuts({ kv, stack }: Setting): Promise<Issue> {
  const options = { count: WATCHES, onChange: () => {} };
  stack.use(await librarySystem(kv).watch("watched/", options));
  return (n) => kv.put(keyOf(n % OWN_KEYS, "watched/"), VALUE);
}

/** Stores records. `change` keeps one indexed field, scatters another, and raises the third. */
async function openPlayers(kv: Client, prefix: string) {
  const players = kv.collection(prefix, PLAYER, {
    indexes: { name: { unique: true }, score: {}, seen: {} },
  });
  let seen = 0;
  const change = () => {
    const name = `${++seen % OWN_KEYS}`;
    return players.put(name, { name, score: Math.sin(seen), seen });
  };
  await fill(OWN_KEYS, change);
  return { players, change };
}

async function indexWrites({ kv }: Setting): Promise<Issue> {
  return (await openPlayers(kv, "written/")).change;
}

/** Each call changes a record before its query, because only changes make an index age. */
async function indexQueries({ kv }: Setting): Promise<Issue> {
  const { players, change } = await openPlayers(kv, "queried/");
  return async (n) => {
    await change();
    await players.by(n % 2 === 0 ? "score" : "seen").page({
      limit: PAGE_ENTRIES,
    });
  };
}

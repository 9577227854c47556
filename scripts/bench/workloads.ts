/**
 * The workloads: which operations run on which keys, with which value sizes, and how many are in
 * flight.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { closedLoop, Histogram, type LoadSample } from "../../cli/load.ts";
import { h2load } from "./h2load.ts";
import { openLoop } from "./open_loop.ts";
import { eventually } from "../../tests/harness/cluster.ts";
import { CLIENTS, type System } from "./system.ts";
import { randomOf, zipfOf } from "./zipf.ts";

/** The value that workloads write by default. */
export const VALUE = valueOf(100);
const WARM_MS_MAX = 300;
/** V8 takes this many single calls to optimize their path through a node. Short runs make fewer. */
const WARM_SINGLE_CALLS = 8000;
const SHORT_RUN_MS = 500;
/** Few, so that all of them are in a cache after the warm-up. */
const CACHED_KEYS = 1000;
const LISTED_KEYS = 100;
/** Few, so that concurrent updates conflict. */
const CONTENDED_KEYS = 16;
const LARGE_KEYS = 64;
/** The rate of puts in watch workloads. */
const WATCHED_PER_SECOND = 100;
/** More than the number of puts in flight at any time. */
const WATCHED_KEYS = 4096;
/** A prime. Operations visit the keys in steps of this size. */
const STRIDE = 7919;

/** The parameters of a measurement. */
export interface Context {
  /** The number of keys that exist. */
  readonly keys: number;
  readonly forMs: number;
  /** The same for all systems in a round, so that they get the same operations. */
  readonly seed: number;
}

export interface Workload {
  /** The operation and the number in flight, such as `put 64`. */
  readonly name: string;
  /** True if the workload determines the rate, so that only the latencies are of interest. */
  readonly paced: boolean;
  /** The method that a system needs, besides `put`. */
  readonly needs: keyof System;
  /**
   * Runs before the first round: a measurement without any warm-up, which it returns, and a long
   * warm-up.
   */
  warmUp?(system: Required<System>, context: Context): Promise<LoadSample>;
  /** Runs a short warm-up and then the measurement. */
  measure(system: Required<System>, context: Context): Promise<LoadSample>;
}

/** Runs operation number `n`, counted from 0. */
export type Issue = (n: number) => Promise<unknown>;
export type Operation = (
  system: Required<System>,
  context: Omit<Context, "forMs">,
) => Issue;

export const puts: Operation = (system, { keys }) => (n) =>
  system.put(scattered(n, keys), VALUE);

export const gets: Operation = (system, { keys }) => (n) =>
  system.get(scattered(n, keys));

/** The keys are made beforehand: making a key takes longer than a hit. */
const hits: Operation = (system) => {
  const keys = Array.from({ length: CACHED_KEYS }, (_, n) => keyOf(n));
  return (n) => system.get(keys[n * STRIDE % CACHED_KEYS]!);
};

const staleGets: Operation = (system, { keys }) => (n) =>
  system.getStale(scattered(n, keys));

const statuses: Operation = (system) => () => system.status();

/** 95% gets and 5% puts. A few keys get most of them, by Zipf's distribution as in YCSB. */
export const mixed: Operation = (system, { keys, seed }) => {
  const random = randomOf(seed);
  const nextRank = zipfOf(keys, random);
  return () => {
    const key = keyOf(nextRank());
    return random() < 0.05 ? system.put(key, VALUE) : system.get(key);
  };
};

/** Reads one of a few keys and replaces its value. Only successful updates are counted. */
export const updates = (clients: number): Operation => (system, { seed }) => {
  const random = randomOf(seed);
  return (n) => {
    // Valkey detects conflicts by comparing values, so each value must be unique.
    const value = VALUE.slice();
    new Float64Array(value.buffer, 0, 2).set([n, performance.now()]);
    const key = `hot/${Math.floor(CONTENDED_KEYS * random())}`;
    if (clients === 1) return system.update(key, value);
    return system.updateFrom(n % clients, key, value);
  };
};

export const lists: Operation = (system) => async () => {
  const { length } = await system.list("list/");
  if (length === LISTED_KEYS) return;
  throw new Error(`Listed ${length} of ${LISTED_KEYS} keys`);
};

const largePuts = (kib: number): Operation => (system) => {
  const value = valueOf(1024 * kib);
  return (n) => system.put(`large/${kib}/${n % LARGE_KEYS}`, value);
};

/** All workloads in the order of a round. The workloads that write the most data come last. */
export const WORKLOADS: readonly Workload[] = [
  ...[1, 64, 256, 1024].map(closed("put", { run: puts })),
  ...[1, 64, 256, 1024].map(closed("get", { run: gets, needs: "get" })),
  closed("get stale", { run: staleGets, needs: "getStale" })(256),
  ...[1, 64].map(closed("status", { run: statuses, needs: "status" })),
  closed("zipf 95/5", { run: mixed, needs: "get" })(256),
  cached("cached get", hits),
  cached("cached zipf 95/5", mixed),
  closed("update", { run: updates(1), needs: "update" })(64),
  closed(`update from ${CLIENTS} clients`, {
    run: updates(CLIENTS),
    needs: "updateFrom",
  })(64),
  throughH2load("put", 1),
  throughH2load("put", 256),
  throughH2load("get", 1),
  throughH2load("get", 256),
  closed("list 100 keys", { run: lists, needs: "list" })(16),
  ...[1, 10, 100].map(watches),
  openPuts("1000/s", () => 1000),
  openPuts("80%", async (put, forMs) => {
    return 0.8 * (await warmLoop(put, { inFlight: 256, forMs })).perSecond;
  }),
  closed("put 1 KiB", { run: largePuts(1) })(64),
  closed("put 64 KiB", { run: largePuts(64) })(16),
  closed("put 1 MiB", { run: largePuts(1024) })(4),
];

/**
 * A transaction of one put is a unary call, and one of large values would exceed etcd's request
 * limit.
 */
const NOT_IN_TRANSACTIONS = ["put 1", "put 64 KiB 16", "put 1 MiB 4"];

export function supports(system: System, { name, needs }: Workload): boolean {
  return needs in system &&
    !(system.name === "etcd-txn" && NOT_IN_TRANSACTIONS.includes(name));
}

/** Stores the keys that the workloads read. */
export async function preload(system: System, keys: number): Promise<void> {
  await system.prepare?.();
  await fill(keys, (n) => system.put(keyOf(n), VALUE));
  await fill(LISTED_KEYS, (n) => system.put(keyOf(n, "list/"), VALUE));
  await fill(CONTENDED_KEYS, (n) => system.put(`hot/${n}`, VALUE));
}

/** Makes `count` puts as fast as possible. */
export function fill(count: number, put: Issue): Promise<LoadSample> {
  return closedLoop(put, { count, inFlight: 1024 });
}

export function keyOf(at: number, prefix = "bench/"): string {
  return `${prefix}${String(at).padStart(8, "0")}`;
}

/** The key of operation number `n`. */
export function scattered(n: number, keys: number): string {
  return keyOf((n * STRIDE) % keys);
}

/** Returns an incompressible value, which is always the same for the same size. */
export function valueOf(bytes: number): Uint8Array {
  const random = randomOf(bytes);
  return new Uint8Array(bytes).map(() => 256 * random());
}

/** The duration of the warm-up before a measurement, which runs the same workload. */
export function warmMsOf(forMs: number): number {
  return Math.min(WARM_MS_MAX, forMs / 5);
}

/** A closed loop after a warm-up. */
export async function warmLoop(
  issue: Issue,
  load: { inFlight: number; forMs: number },
): Promise<LoadSample> {
  await closedLoop(issue, { ...load, forMs: warmMsOf(load.forMs) });
  return await closedLoop(issue, load);
}

function closed(
  name: string,
  { run, needs = "put" }: { run: Operation; needs?: keyof System },
) {
  return (inFlight: number): Workload => ({
    name: `${name} ${inFlight}`,
    paced: false,
    needs,
    async warmUp(system, context) {
      const issue = run(system, context);
      const cold = await closedLoop(issue, { inFlight, forMs: context.forMs });
      await closedLoop(issue, warmUpOf(system, inFlight, context));
      return cold;
    },
    measure: (system, context) =>
      warmLoop(run(system, context), { inFlight, forMs: context.forMs }),
  });
}

/** The load of a long warm-up. Only the nodes of dkv compile their code while they run. */
function warmUpOf({ name }: System, inFlight: number, { forMs }: Context) {
  if (inFlight > 1) return { inFlight, forMs };
  if (/^(etcd|valkey)/.test(name)) return { inFlight, forMs: 3 * forMs };
  const share = Math.min(1, forMs / SHORT_RUN_MS);
  return { inFlight, count: Math.ceil(share * WARM_SINGLE_CALLS) };
}

/**
 * Gets go through a cache. Each measurement fills a new one, so that no other workload pays for its
 * watch.
 */
function cached(name: string, run: Operation): Workload {
  const inFlight = 256;
  const measure =
    (loops: number): Workload["measure"] => async (system, context) => {
      using cache = system.cache();
      const issue = run({ ...system, get: cache.get }, context);
      const load = { inFlight, forMs: context.forMs };
      for (let loop = 1; loop < loops; loop++) {
        await closedLoop(issue, load);
        await delay(10); // Hits leave the event loop no turn, which the watch of the cache needs.
      }
      return await closedLoop(issue, load);
    };
  return {
    name: `${name} ${inFlight}`,
    paced: false,
    needs: "cache",
    warmUp: measure(1),
    measure: measure(2),
  };
}

/** etcd's API with a client in C, because grpc-js would limit the rate. It has no latencies. */
function throughH2load(name: "put" | "get", inFlight: number): Workload {
  const key = Buffer.from(keyOf(0));
  const call = name === "put"
    ? { method: "KV.Put", request: { key, value: VALUE }, inFlight }
    : { method: "KV.Range", request: { key }, inFlight };
  const run = async (
    system: Required<System>,
    end: object,
  ): Promise<LoadSample> => {
    const { calls, perSecond } = await h2load(system.etcdAddress(), {
      ...call,
      ...end,
    });
    return { count: calls, perSecond, p50Ms: NaN, p99Ms: NaN, maxMs: NaN };
  };
  return {
    name: `h2load ${name} ${inFlight}`,
    paced: false,
    needs: "etcdAddress",
    async warmUp(system, context) {
      const cold = await run(system, { forMs: context.forMs });
      await run(system, warmUpOf(system, inFlight, context));
      return cold;
    },
    async measure(system, { forMs }) {
      await run(system, { forMs: warmMsOf(forMs) });
      return await run(system, { forMs });
    },
  };
}

/** Puts that are due at the rate from `rateOf`, regardless of earlier responses. */
function openPuts(
  name: string,
  rateOf: (put: Issue, forMs: number) => Promise<number> | number,
): Workload {
  const measure: Workload["measure"] = async (system, context) => {
    const put = puts(system, context);
    const perSecond = await rateOf(put, context.forMs);
    await openLoop(put, { perSecond, forMs: warmMsOf(context.forMs) });
    return await openLoop(put, { perSecond, forMs: context.forMs });
  };
  return { name: `open put ${name}`, paced: true, needs: "put", measure };
}

/** Measures the latency from the start of a put to the event at each watcher. Counts events. */
function watches(count: number): Workload {
  const measure: Workload["measure"] = async (system, { forMs }) => {
    const sentMs = new Map<string, number>();
    let delays = new Histogram();
    await using _watches = await system.watch("watch/", {
      count,
      onChange: (key) => delays.add(performance.now() - sentMs.get(key)!),
    });
    for (const ms of [warmMsOf(forMs), forMs]) {
      delays = new Histogram();
      const sent = await openLoop((n) => {
        const key = `watch/${n % WATCHED_KEYS}`;
        sentMs.set(key, performance.now());
        return system.put(key, VALUE);
      }, { perSecond: WATCHED_PER_SECOND, forMs: ms });
      const all = sent.count * count;
      await eventually("all changes", () => delays.sample().count >= all);
    }
    return delays.sample();
  };
  return { name: `watch ${count}`, paced: true, needs: "watch", measure };
}

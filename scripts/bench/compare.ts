/**
 * Compares dkv with etcd and Valkey, or with another checkout. Within a
 * round, all systems run one workload before the next workload starts. Each round starts with a
 * different system.
 *
 * ```text
 *   round 1   put 64: dkv etcd valkey     put 256: dkv etcd valkey   …
 *   round 2   put 64: etcd valkey dkv     put 256: etcd valkey dkv   …
 * ```
 *
 * @module
 */

import { resolve } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { LoadSample } from "../../cli/load.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import type { Cleanup } from "./cleanup.ts";
import { deployCheckout, deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import type { Benchmark, Options } from "./options.ts";
import { deployValkey } from "./valkey.ts";
import * as report from "./report.ts";
import { addRound, type Results, tablesOf } from "./results.ts";
import { slowSyncs } from "./slow_syncs.ts";
import type { Deployment, System, SystemName } from "./system.ts";
import { preload, supports, warmMsOf, WORKLOADS } from "./workloads.ts";

/** A pause between two measurements, for background work of the previous one to finish. */
export const QUIET_MS = 50;
const ERROR_CHARACTERS_MAX = 160;

/** The clients of a store, and how to start it. `start` returns null if it isn't installed. */
export interface Store {
  readonly names: readonly SystemName[];
  readonly start: (wrapper: readonly string[]) => Promise<Deployment | null>;
}

export const STORES: readonly Store[] = [
  { names: ["dkv", "dkv-unary", "dkv-etcd"], start: deployDkv },
  { names: ["etcd", "etcd-txn"], start: deployEtcd },
  { names: ["valkey", "valkey-wait"], start: deployValkey },
];

export const compare: Benchmark = {
  usage:
    `dkv next to etcd and Valkey, where installed (default; about 25 minutes)
  --against DIR    next to another checkout instead (about 7 minutes)
  --seconds S      duration of each measurement (1.25)
  --rounds N       number of rounds (5; 7 with --against)
  --only A,B       only these systems, such as dkv,etcd-txn
  --workloads A,B  only these workloads; * matches anything: "put *,get 256"
  --keys N         number of keys (100000)
  --apart          run one system at a time and restart it in each round
  --slow           delay every sync by 5 ms, with strace
  --quick          one short round with fewer keys, under 90 s`,
  async run(options, cleanup) {
    const dir = options.text("against");
    const plan = dir === undefined ? planOf(options) : planOf(options, {
      stores: [
        {
          names: ["dkv", "dkv-shards", "dkv-etcd"],
          start: (wrapper) => deployCheckout(wrapper),
        },
        {
          names: ["other", "other-shards", "other-etcd"],
          start: (wrapper) => deployCheckout(wrapper, resolve(dir)),
        },
      ],
      workloads: "put 1,put 64,put 256,get 1,get 64,get 256",
      rounds: 7,
    });
    await measureAll(plan, cleanup);
  },
};

/** What to measure: the options, or else the given defaults. */
export function planOf(
  options: Options,
  { stores = STORES, workloads = "*", rounds = 5, seconds = 1.25 } = {},
) {
  const isQuick = options.flag("quick");
  const all = stores.flatMap(({ names }) => names).map((name) => ({ name }));
  const only = options.select("only", all).map(({ name }) => name);
  return {
    only,
    stores: stores.filter(({ names }) => names.some((n) => only.includes(n))),
    workloads: options.select("workloads", WORKLOADS, workloads),
    forMs: 1000 *
      options.number("seconds", isQuick ? 0.3 : seconds),
    rounds: options.number("rounds", isQuick ? 1 : rounds),
    keys: options.number("keys", isQuick ? 10_000 : 100_000),
    isApart: options.flag("apart"),
    wrapper: options.flag("slow") ? slowSyncs({ delayMs: 5 }) : [],
  };
}

type Plan = ReturnType<typeof planOf>;

/** Moves the first `by` items to the end. */
export function rotated<T>(all: readonly T[], by: number): T[] {
  return all.map((_, at) => all[(at + by) % all.length]!);
}

/** Returns the measurements of a round, counted from 0, in their order. */
export function stepsOf(
  systems: readonly System[],
  { workloads, round }: Pick<Plan, "workloads"> & { round: number },
) {
  return workloads.flatMap((workload) =>
    rotated(systems, round).filter((system) => supports(system, workload))
      .map((system) => ({ round, workload, system }))
  );
}

/** One measurement: a system runs a workload in a round. */
export type Step = ReturnType<typeof stepsOf>[number];

/** Runs the steps of a plan that `isWanted` accepts, and prints all their tables. */
export async function measureAll(
  { isWanted = () => true, ...plan }: Plan & {
    isWanted?: (step: Step) => boolean;
  },
  cleanup: Cleanup,
): Promise<Results> {
  const { stores, forMs, keys, isApart, wrapper } = plan;
  const conditions = [
    await report.describeConditions(),
    `${plan.rounds} rounds of ${forMs / 1000} s, ${keys} keys.`,
    ...isApart ? ["One running system at a time."] : [],
    ...wrapper.length > 0 ? ["Every sync is delayed by 5 ms."] : [],
  ];
  const results: Results = { conditions, rows: [] };
  const rounds = Array.from({ length: plan.rounds }, (_, round) => round);
  // Apart, stores can't disturb each other, but compared measurements are minutes apart, not
  // seconds.
  const apart = rounds.flatMap((round) =>
    rotated(stores, round).map((one) => ({ stores: [one], rounds: [round] }))
  );
  for (const session of isApart ? apart : [{ stores, rounds }]) {
    await cleanup.within(async (inner) => {
      const systems: System[] = [], bulks: (readonly System[])[] = [];
      const pids = new Map<System, readonly number[]>();
      for (const { names, start } of session.stores) {
        const deployment = await inner.own(() => start(wrapper));
        const about = deployment === null
          ? `${names[0]} is not installed.`
          : `${deployment.version}.`;
        if (!conditions.includes(about)) conditions.push(about);
        bulks.push(deployment?.bulk ?? []);
        for (const one of deployment?.systems ?? []) {
          systems.push(one);
          pids.set(one, deployment!.pids);
        }
      }
      // All at once: of two equal stores, the one that was loaded first would measure slower.
      await Promise.all(bulks.map(async (bulk) => {
        for (const one of bulk) await preload(one, keys);
      }));
      const selected = systems.filter(({ name }) => plan.only.includes(name));
      const steps = session.rounds
        .flatMap((round) => stepsOf(selected, { ...plan, round }))
        .filter(isWanted);
      await measureSteps(steps, { ...plan, ...results, pids });
    });
  }
  console.log(`\n${conditions.join("\n")}`);
  report.printTables(tablesOf(results.rows));
  return results;
}

/** Records errors instead of throwing them, so that the run continues. */
async function measureSteps(
  steps: readonly Step[],
  { forMs, keys, rounds, rows, pids }: Plan & Results & {
    pids: ReadonlyMap<System, readonly number[]>;
  },
): Promise<void> {
  const minutes = steps.length * (QUIET_MS + warmMsOf(forMs) + forMs) / 60_000;
  console.log(`${steps.length} measurements, about ${Math.ceil(minutes)} min`);
  for (const { round, workload, system } of steps) {
    const { name, paced, warmUp, measure } = workload;
    await delay(QUIET_MS);
    const args = [system as Required<System>, {
      keys,
      forMs,
      seed: round,
    }] as const;
    const run = () => measure(...args);
    let cold: LoadSample | undefined;
    const outcome = await Promise.resolve(system.prepare?.())
      .then(async () => {
        if (round === steps[0]!.round) cold = await warmUp?.(...args);
      })
      .then(() => cpuMsDuring(pids.get(system)!, run))
      // The CPU time includes the warm-up, which has about the same rate.
      .then(({ result, cpuMs, elapsedMs }) => ({
        ...result,
        cpuUs: 1e6 * cpuMs / elapsedMs / result.perSecond,
      }))
      .catch((error) =>
        `${error}`.split("\n")[0]!.slice(0, ERROR_CHARACTERS_MAX)
      );
    addRound(rows, {
      workload: name,
      system: system.name,
      paced,
      cold,
      outcome,
    });
    const text = typeof outcome === "string"
      ? `failed (${outcome})`
      : `${Math.round(outcome.perSecond)}/s, p99 ${
        outcome.p99Ms.toFixed(1)
      } ms`;
    console.log(`${round + 1}/${rounds} ${name}, ${system.name}: ${text}`);
  }
}

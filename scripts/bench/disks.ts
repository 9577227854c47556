/**
 * Measures the latencies of dkv and etcd on disks as slow as a cloud's. The puts are large enough
 * that SQLite commits, and that the journal changes its segments, several times in each turn. The
 * requests use etcd's API, and don't wait for earlier responses. Before each turn, the kernel drops
 * the store's files from its cache, as it does when memory is short.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { resolve } from "node:path";
import { closedLoop } from "../../cli/load.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import { dropFromCache } from "../../tests/harness/page_cache.ts";
import { missingProgram } from "../../tests/harness/programs.ts";
import type { Cleanup } from "./cleanup.ts";
import { rotated } from "./compare.ts";
import { deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import { connectToLeader } from "./etcd_leader.ts";
import { Figures } from "./figures.ts";
import { openLoop } from "./open_loop.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { countSyncs, slowSyncs } from "./slow_syncs.ts";
import type { EtcdApi } from "./system.ts";
import { keyOf } from "./workloads.ts";
import { randomOf } from "./zipf.ts";

const REQUESTS_PER_SECOND = 500;
const SHARE_OF_GETS = 0.5;
const KEYS = 1000;
const VALUE = randomBytes(8000);
const PERCENTILES = [50, 99, 99.9];

interface Setting {
  /** The absolute path of another checkout. */
  readonly against: string | undefined;
  readonly rounds: number;
  readonly turnMs: number;
  /** How much each store gets first, so that it reuses its files, as after a long life. */
  readonly fillBytes: number;
  /** How much longer each sync takes. */
  readonly delayMs: number;
}

/** A running store, and the file in which strace lists its syncs. */
interface Target {
  readonly name: string;
  readonly store: EtcdApi;
  readonly log: string;
}

export const disks: Benchmark = {
  usage: `latencies beside etcd's on slow disks, with strace (about 3 minutes)
  --against DIR    also compare with another checkout (90 s more)
  --delays A,B     milliseconds by which each sync is delayed (2,10)
  --seconds S      duration of each measurement (12)
  --rounds N       number of rounds (3)
  --megabytes N    what each store gets before the first round (80)
  --out DIR        directory whose benchmarks.md gets the tables (docs)`,
  async run(options, cleanup) {
    const dir = options.text("against");
    const setting = {
      against: dir && resolve(dir),
      rounds: options.number("rounds", 3),
      turnMs: 1000 * options.number("seconds", 12),
      fillBytes: 1e6 * options.number("megabytes", 80),
    };
    const delaysMs = options.numbers("delays", [2, 10]);
    if (missingProgram("strace") !== null) {
      return console.log("strace isn't installed");
    }
    const tables: Record<string, report.Cells[]> = {};
    const notes = new Set([
      `Rounds: ${setting.rounds} of ${setting.turnMs / 1000} s.`,
    ]);
    for (const delayMs of delaysMs) {
      await cleanup.within(async (inner) => {
        const targets = await startStores(inner, { ...setting, delayMs });
        const figures = await measure(targets, { ...setting, delayMs });
        const others = targets.slice(1).map(({ name }) => name);
        tables[`Syncs of ${delayMs} ms`] = figures.compare("dkv", ...others);
        for (const { store } of targets) notes.add(`${store.version}.`);
      });
    }
    const conditions = await report.print(tables, [...notes]);
    const section = { name: "disks", conditions, tables };
    await report.saveSection(options.out, section);
  },
};

/** Starts and fills this checkout, etcd if it is installed, and the other checkout. */
async function startStores(
  cleanup: Cleanup,
  { against, delayMs, fillBytes }: Setting,
): Promise<Target[]> {
  type Start = (wrapper: string[]) => Promise<EtcdApi | null>;
  const starts: Record<string, Start> = {
    dkv: deployDkv,
    etcd: deployEtcd,
    ...against && { other: (wrapper) => deployDkv(wrapper, against) },
  };
  const logs = await cleanup.own(tempDir);
  const targets = [];
  for (const [name, start] of Object.entries(starts)) {
    const log = `${logs.path}/${name}`;
    const store = await cleanup.own(() => start(slowSyncs({ delayMs, log })));
    if (store === null) continue;
    await using leader = await connectToLeader(store);
    await closedLoop((n) => {
      const key = Buffer.from(keyOf(n % KEYS));
      return leader.call("KV.Put", { key, value: VALUE });
    }, { inFlight: 64, count: Math.max(KEYS, fillBytes / VALUE.length) });
    targets.push({ name, store, log });
  }
  return targets;
}

async function measure(
  targets: readonly Target[],
  setting: Setting,
): Promise<Figures> {
  const figures = new Figures();
  for (let round = 0; round < setting.rounds; round++) {
    for (const target of rotated(targets, round)) {
      await takeTurn(target, { ...setting, figures, seed: round });
    }
  }
  return figures;
}

/** Runs the load on one store, and adds the results to `figures`. */
async function takeTurn(
  { name, store, log }: Target,
  { turnMs, delayMs, seed, figures }: Setting & {
    seed: number;
    figures: Figures;
  },
): Promise<void> {
  await dropFromCache(store.directory);
  await using leader = await connectToLeader(store);
  const termBefore = await leader.term();
  const syncsBefore = await countSyncs(log, store.pids);
  const random = randomOf(seed);
  // The latencies of `openLoop` include the delay of its timers, which is as long as a get.
  const latenciesMs = { get: [] as number[], put: [] as number[] };
  let failures = 0;
  await openLoop(async () => {
    const key = Buffer.from(keyOf(Math.floor(KEYS * random())));
    const kind = random() < SHARE_OF_GETS ? "get" : "put";
    const startMs = performance.now();
    const call = kind === "get"
      ? leader.call("KV.Range", { key })
      : leader.call("KV.Put", { key, value: VALUE });
    await call.catch(() => failures++);
    latenciesMs[kind].push(performance.now() - startMs);
  }, { perSecond: REQUESTS_PER_SECOND, forMs: turnMs });

  for (const [kind, all] of Object.entries(latenciesMs)) {
    all.sort((a, b) => a - b);
    for (const percent of PERCENTILES) {
      const ms = all[Math.floor(all.length * percent / 100)] ?? NaN;
      figures.add(`${kind}: p${percent}, ms`, name, ms);
    }
  }
  const syncs = (await countSyncs(log, store.pids))
    .map((count, at) => count - syncsBefore[at]!);
  // Go runs its work on any thread, so a blocked main thread means nothing for etcd.
  const blockedMs = name === "etcd" ? NaN : Math.max(...syncs) * delayMs;
  figures.add(
    "main thread in syncs, % of the time",
    name,
    100 * blockedMs / turnMs,
  );
  figures.count("failed requests, all rounds", name, failures);
  figures.count(
    "elections, all rounds",
    name,
    await leader.term() - termBefore,
  );
}

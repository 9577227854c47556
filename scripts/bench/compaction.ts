/**
 * What a busy cluster loses once it compacts its history: the same load before and after the first
 * compaction.
 *
 * @module
 */

import { closedLoop, type Sample } from "../../cli/load.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { fill, keyOf, VALUE } from "./workloads.ts";
import { randomOf } from "./zipf.ts";

const LOOPS = 64;
/** With the default number of keys, this is the default of the setting `historyRevisionsMax`. */
const REVISIONS_PER_KEY = 5;
/** After this many operations per key, the benchmark checks whether compaction has begun. */
const WINDOW_OPERATIONS_PER_KEY = 1 / 4;

export const compaction: Benchmark = {
  usage: `the same load before and during compaction (about 20 minutes)
  --keys N         number of keys (200000)
  --seconds S      duration of the load with compaction (300)
  --rounds N       number of rounds, each with a new cluster (3)`,
  async run(options, cleanup) {
    const keys = options.number("keys", 200_000);
    const seconds = options.number("seconds", 300);
    const rounds: Phases[] = [];
    while (rounds.length < options.number("rounds", 3)) {
      const plan = { keys, seconds, seed: rounds.length };
      rounds.push(await cleanup.within((inner) => measure(inner, plan)));
      console.log(`round ${rounds.length} measured`);
    }
    const row = (
      name: string,
      of: (all: Sample[]) => number,
    ) => {
      const before = rounds.map((round) => of(round.before));
      const during = rounds.map((round) => of(round.during));
      const ratios = report.pairRatios(during, before);
      return {
        Measurement: name,
        before: report.median(before),
        during: report.median(during),
        ratio: report.spreadText(ratios),
      };
    };
    const tables = {
      [`${LOOPS} loops, three puts to one get, ${keys} random keys`]: [
        row("operations/s", rateOf),
        row("longest wait, ms", longestMsOf),
      ],
    };
    await report.print(tables, [
      `${rounds.length} rounds with ${seconds} s of compaction.`,
    ]);
  },
};

type Phases = Record<"before" | "during", Sample[]>;

async function measure(
  cleanup: Cleanup,
  { keys, seconds, seed }: { keys: number; seconds: number; seed: number },
): Promise<Phases> {
  const settings = { historyRevisionsMax: REVISIONS_PER_KEY * keys };
  const cluster = await cleanup.own(() => TestCluster.start({ settings }));
  const kv = await cleanup.own(() => connectTo(cluster));
  await fill(keys, (n) => kv.put(keyOf(n), VALUE));
  const random = randomOf(seed);
  const load = () =>
    closedLoop((n) => {
      const key = keyOf(Math.floor(keys * random()));
      return n % 4 === 0 ? kv.get(key) : kv.put(key, VALUE);
    }, { inFlight: LOOPS, count: WINDOW_OPERATIONS_PER_KEY * keys });
  await load();
  const phases: Phases = { before: [], during: [] };
  while (true) {
    const sample = await load();
    const { header } = await cluster.status("node1");
    if (header.revision > settings.historyRevisionsMax) break;
    phases.before.push(sample);
  }
  const endMs = performance.now() + 1000 * seconds;
  while (performance.now() < endMs) phases.during.push(await load());
  return phases;
}

function rateOf(samples: Sample[]): number {
  return report.sum(samples.map(({ count }) => count)) /
    report.sum(samples.map(({ count, perSecond }) => count / perSecond));
}

function longestMsOf(samples: Sample[]): number {
  return Math.max(...samples.map(({ maxMs }) => maxMs));
}

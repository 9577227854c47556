/**
 * Compares transactions that find their record by a unique index with transactions that find it by
 * its key. Each raises the counter of a random record, and there are so few records that many
 * transactions conflict.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { closedLoop } from "../../cli/load.ts";
import { unchecked } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";

const RECORDS = 50;
const IN_FLIGHT = 64;

type Counter = { visitor: string; count: number };
type Lookup = "index" | "key";

export const transactions: Benchmark = {
  usage: `Contended transactions that look up by a unique index, and by key
  --seconds N  duration of each measurement (2)
  --rounds N   number of rounds (5)`,
  async run(options, cleanup) {
    const forMs = 1000 * options.number("seconds", 2);
    const rounds = options.number("rounds", 5);
    const cluster = await cleanup.own(() => TestCluster.start({ nodes: 3 }));
    const kv = await cleanup.own(() => connectTo(cluster));
    const counters = kv.collection("counter/", unchecked<Counter>(), {
      indexes: { visitor: { unique: true } },
    });
    for (let id = 0; id < RECORDS; id++) {
      await counters.put(`${id}`, { visitor: `${id}`, count: 0 });
    }
    let commits = 0;
    const raise = async (lookup: Lookup) => {
      const visitor = `${Math.floor(Math.random() * RECORDS)}`;
      await kv.transaction(async (tx) => {
        const view = counters.in(tx);
        const old = await (lookup === "key" ? view : view.by("visitor")).get(
          visitor,
        );
        await view.put(visitor, { visitor, count: old!.count + 1 });
      });
      commits++;
    };
    const rates: Record<Lookup, number[]> = { index: [], key: [] };
    const turns: Lookup[] = ["index", "key"];
    // Round 0 only warms up.
    for (let round = 0; round <= rounds; round++) {
      for (const lookup of turns.reverse()) {
        const [before, startMs] = [commits, performance.now()];
        await closedLoop(() => raise(lookup), { inFlight: IN_FLIGHT, forMs });
        const seconds = (performance.now() - startMs) / 1000;
        if (round > 0) rates[lookup].push((commits - before) / seconds);
      }
    }
    let sum = 0;
    for await (const { value } of counters.list()) sum += value.count;
    assert(sum === commits, `The counters have ${sum} of ${commits} commits`);
    await report.print({
      "Transactions per second": [{
        Workload: `${IN_FLIGHT} in flight on ${RECORDS} records`,
        "by index": report.median(rates.index),
        "by key": report.median(rates.key),
        ratio: report.spreadText(report.pairRatios(rates.index, rates.key)),
      }],
    });
  },
};

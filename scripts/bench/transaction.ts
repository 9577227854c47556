/**
 * Compares a transaction of one read and one write with the loop that a program would write
 * instead.
 *
 * @module
 */

import { type Client, connect } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { timeoutMs } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import { compared } from "./queue.ts";
import * as report from "./report.ts";

type Step = (kv: Client, key: string) => Promise<void>;

const asFunction: Step = (kv, key) =>
  kv.transaction(async (tx) => {
    tx.put(key, `${Number((await tx.get(key))?.text() ?? 0) + 1}`);
  });

const asLoop: Step = async (kv, key) => {
  while (true) {
    const entry = await kv.get(key);
    const value = `${Number(entry?.text() ?? 0) + 1}`;
    const { ok } = await kv.atomic().check(key, entry).put(key, value).commit();
    if (ok) return;
  }
};

export const transaction: Benchmark = {
  usage: `kv.transaction next to a loop of get and atomic (about a minute)
  --seconds S      duration of each measurement (1)
  --rounds N       number of rounds (9)`,
  async run(options, cleanup) {
    const seconds = options.number("seconds", 1);
    const rounds = options.number("rounds", 9);
    const cluster = await cleanup.own(() => TestCluster.start());
    await using kv = await connect(cluster.addresses, { timeoutMs });
    const rows = [];
    for (const callers of [1, 64]) {
      const rateOf = (step: Step) => async () => {
        const startMs = performance.now();
        let count = 0;
        await Promise.all(Array.from({ length: callers }, async (_, caller) => {
          for (; performance.now() < startMs + 1000 * seconds; count++) {
            await step(kv, `bench/${caller}`);
          }
        }));
        return 1000 * count / (performance.now() - startMs);
      };
      const sides = { transaction: rateOf(asFunction), loop: rateOf(asLoop) };
      const cells = await compared(sides, rounds);
      rows.push({ "in flight": `${callers}`, ...cells });
    }
    await report.print({ "Transactions per second": rows }, [
      `${rounds} rounds of ${seconds} s.`,
    ]);
  },
};

/**
 * How much a verification of all files slows puts down. Turns with and without a verification
 * alternate on one cluster, and all nodes verify at the same time.
 *
 * @module
 */

import { delay } from "../../base/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { VALUE } from "./workloads.ts";

const FILLER = new Uint8Array(10_000).fill(1);
const KEYS = 10_000;
const POLL_MS = 500;
/** With a short history, the file keeps its size, and compaction runs in every turn. */
const NODES = { settings: { historyRevisionsMax: 50_000 } };
/** The run fails if puts keep less than this share of their rate. */
const RATIO_MIN = 0.9;

export const verify: Benchmark = {
  usage: `measures puts while all nodes verify their files
  --megabytes N    size of the data in MB (1000)
  --keys N         further keys with small values, for the check of the keys (200000)
  --puts N         puts in flight (64)
  --seconds N      length of the turns before and after each verification (20)
  --rounds N       number of verifications (3)`,
  async run(options, cleanup) {
    const count = 1e6 * options.number("megabytes", 1000) / FILLER.length;
    const inFlight = options.number("puts", 64);
    const forMs = 1000 * options.number("seconds", 20);
    const rounds = options.number("rounds", 3);
    const cluster = await cleanup.own(() => TestCluster.start(NODES));
    const kv = await cleanup.own(() =>
      connect(cluster.addresses, { timeoutMs: 60_000 })
    );
    await closedLoop((n) => kv.put(`old/${n}`, FILLER), {
      count,
      inFlight: 64,
    });
    await closedLoop((n) => kv.put(`small/${n}`, VALUE), {
      count: options.number("keys", 200_000),
      inFlight: 1000,
    });
    const puts = (until: { forMs: number } | { signal: AbortSignal }) =>
      closedLoop((n) => kv.put(`${n % KEYS}`, VALUE), { inFlight, ...until });
    await puts({ forMs }); // Warms up.
    let before = await puts({ forMs });
    const rows: report.Cells[] = [];
    const ratios: number[] = [];
    while (rows.length < rounds) {
      const ended = new AbortController();
      const [during] = await Promise.all([
        puts({ signal: ended.signal }),
        verifyAll(cluster, kv).finally(() => ended.abort()),
      ]);
      const after = await puts({ forMs });
      const usualPerSecond = (before.perSecond + after.perSecond) / 2;
      const ratio = during.perSecond / usualPerSecond;
      ratios.push(ratio);
      rows.push({
        "seconds": during.count / during.perSecond,
        "puts/s without": usualPerSecond,
        "puts/s during": during.perSecond,
        "during ÷ without": ratio.toFixed(2),
        "p99 ms without": (before.p99Ms + after.p99Ms) / 2,
        "p99 ms during": during.p99Ms,
      });
      before = after;
    }
    await report.print({ "Puts during a verification": rows });
    const median = report.median(ratios);
    if (median < RATIO_MIN) {
      throw new Error(
        `Puts kept ${median} of their rate, expected at least ${RATIO_MIN}`,
      );
    }
  },
};

async function verifyAll(cluster: TestCluster, kv: Client): Promise<void> {
  const askedMs = Date.now();
  await Promise.all(cluster.ids.map(async (id) => {
    await new Admin(kv).startVerification(id);
    while ((await cluster.status(id)).verifiedAtMs < askedMs) {
      await delay(POLL_MS);
    }
  }));
}

/**
 * `deno task torture history`: reverts a delete at both ends of the history. Works on Linux only.
 *
 * - `long`: one node with 512 MiB and otherwise default settings takes `--revisions` writes after
 *   the delete, within its memory. These writes must take less than the hour of history.
 * - `late`: on three nodes, the revert of `--records` records begins in the last seconds of their
 *   history. Writers go on, and the leader is killed once only the hold keeps the revision.
 *
 * @module
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { MIB } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { History } from "../../client/history.ts";
import { type Client, connect } from "../../mod.ts";
import { type Cleanup, withCleanup } from "../../scripts/bench/cleanup.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { optionsOf } from "../harness/options.ts";
import { withTimeout } from "../harness/timeout.ts";
import { ObservedNodes } from "./large_nodes.ts";

const { revisions, records, seconds, minutes, only } = optionsOf({
  revisions: 10_000_000,
  records: 1_000_000,
  // The history of `late`, which must outlast the delete.
  seconds: 120,
  minutes: 60,
  only: "long,late",
});
const timeoutMs = 60_000 * minutes;
const memoryBytesMax = 512 * MIB;
const prefix = "order/";
const IN_FLIGHT = 2000;
const COUNTERS = 10_000;
const ORDERS_OF_LONG = 10_000;
/** The late revert begins at most this long before its history ends: about two compactions. */
const LEFT_MS = 2000 + 1000 * seconds / 32;
const WRITER_PAUSE_MS = 20;

const keyOf = (n: number) => prefix + String(n).padStart(9, "0");
const valueOf = (n: number) => JSON.stringify({ n });

function report(text: string): void {
  console.log(`${Math.round(performance.now() / 1000)} s: ${text}`);
}

/** Returns the moment before the delete, as a time and as a revision. */
async function storeAndDelete(kv: Client, count: number) {
  await closedLoop((n) => kv.put(keyOf(n), valueOf(n)), {
    inFlight: IN_FLIGHT,
    count,
  });
  // The clocks of the nodes may be a little apart, so no record may be from just before the moment.
  await delay(1000);
  const since = new Date();
  await delay(100);
  const { revision } = await kv.put("mark", "");
  report(`stored ${count} records`);
  assertEquals((await kv.deleteRange({ prefix })).deleted, count);
  report("deleted them");
  return { since, revision: revision - 1 };
}

async function check(
  kv: Client,
  { nodes, count }: { nodes: ObservedNodes; count: number },
) {
  let n = 0;
  for await (const entry of kv.list({ prefix })) {
    assertEquals(`${entry.key} ${entry.text()}`, `${keyOf(n)} ${valueOf(n++)}`);
  }
  assertEquals(n, count);
  const peakBytes = Math.max(...(await nodes.takeFigures()).peakBytes);
  report(
    `all ${count} records are back; peak memory ${
      Math.ceil(peakBytes / MIB)
    } MiB`,
  );
  assert(peakBytes > 0, "Cannot measure the memory of the nodes");
  assertLess(peakBytes, memoryBytesMax);
}

async function long(cluster: TestCluster, nodes: ObservedNodes): Promise<void> {
  await using kv = await connect(cluster.addresses, { timeoutMs });
  const { since, revision } = await storeAndDelete(kv, ORDERS_OF_LONG);
  await closedLoop((n) => kv.put(`views/${n % COUNTERS}`, `${n}`), {
    inFlight: IN_FLIGHT,
    count: revisions,
  });
  const status = await kv.status();
  const { history } = (await kv.databases.list()).databases[0]!;
  report(`${status.revision - revision} revisions, ${status.diskBytes} bytes`);
  report(`history: ${JSON.stringify(history)}`);
  await (await new History(kv).diff({ prefix, since })).revert();
  await check(kv, { nodes, count: ORDERS_OF_LONG });
}

async function late(cluster: TestCluster, nodes: ObservedNodes): Promise<void> {
  await using kv = await connect(cluster.addresses, { timeoutMs });
  const { since, revision } = await storeAndDelete(kv, records);
  const compacted = async () => (await kv.status()).compactRevision;
  // The history ages by log time, which falls behind the clocks during a large delete.
  const leftMs = async () =>
    since.getTime() - (await new History(kv).bounds({ prefix })).oldestMs;
  while (await compacted() === 0 || await leftMs() > LEFT_MS) await delay(200);
  assert(
    await compacted() <= revision,
    "The delete took too long: raise --seconds",
  );
  const ended = new AbortController();
  let reverted = 0;
  const killLeader = async () => {
    await eventually(
      "the hold stops the compaction",
      async () => await compacted() >= revision,
      timeoutMs,
    );
    await delay(LEFT_MS);
    assertEquals(await compacted(), revision);
    await nodes.kill([await cluster.leader()]);
    assert(reverted < records, "The revert was too quick: raise --records");
    report(`killed the leader after ${reverted} records`);
    nodes.launchKilled();
  };
  const write = () => kv.increment("views").then(() => delay(WRITER_PAUSE_MS));
  report(`the revert begins, ${await leftMs()} ms from the end of the history`);
  const [{ count }] = await Promise.all([
    closedLoop(write, { inFlight: 4, signal: ended.signal }),
    new History(kv).diff({ prefix, since })
      .then((diff) => diff.revert({ onProgress: (count) => reverted = count }))
      .finally(() => ended.abort()),
    killLeader(),
  ]);
  report(`reverted ${reverted} records beside ${count} writes`);
  await check(kv, { nodes, count: records });
  await eventually(
    "the compaction goes on",
    async () => await compacted() > revision,
  );
}

const RUNS = [
  { run: long, nodes: 1, settings: { memoryBytesMax } },
  {
    run: late,
    nodes: 3,
    settings: { memoryBytesMax, historyMs: 1000 * seconds },
  },
];

async function main(cleanup: Cleanup): Promise<void> {
  for (const name of only.split(",")) {
    const chosen = RUNS.find(({ run }) => run.name === name);
    assert(chosen, `--only has no "${name}". Available: long,late`);
    const { run, ...options } = chosen;
    const cluster = await cleanup.own(() => TestCluster.start(options));
    const nodes = new ObservedNodes(cluster);
    await withTimeout(Promise.race([run(cluster, nodes), nodes.crashed]), {
      timeoutMs,
      signal: undefined,
      late: () => new Error(`${name} took more than ${minutes} minutes`),
    });
    await nodes.kill(cluster.ids);
  }
  console.log("passed");
}

try {
  Deno.exit(await withCleanup(main));
} catch (error) {
  console.error(error);
  Deno.exit(1);
}

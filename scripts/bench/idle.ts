/**
 * Shows what idle databases cost. Two clusters run side by side without requests: one has only
 * the database `default`, and the other has many. Each of the other databases has a key with a
 * history, and a key that expires tomorrow.
 *
 * @module
 */

import { setTimeout as sleep } from "node:timers/promises";
import { closedLoop } from "../../cli/load.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import { connectTo } from "./dkv.ts";
import { Figures } from "./figures.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";

const DAY_MS = 86_400_000;
/** In this time, the nodes commit the last writes and collect their garbage. */
const SETTLE_MS = 30_000;

export const idle: Benchmark = {
  usage: `CPU time of a node with many idle databases, and with one
  --databases N  the many databases, with default (1000)
  --nodes N      nodes in each cluster (1)
  --seconds S    length of a round (60)
  --rounds N     number of rounds (5)`,
  async run(options, cleanup) {
    const count = options.number("databases", 1000);
    const nodes = options.number("nodes", 1);
    const roundMs = 1000 * options.number("seconds", 60);
    const rounds = options.number("rounds", 5);
    const start = () => cleanup.own(() => TestCluster.start({ nodes }));
    const clusters = { many: await start(), one: await start() };
    await createDatabases(clusters.many, count - 1);
    await sleep(SETTLE_MS);
    const figures = new Figures();
    const measure = async ([size, cluster]: [string, TestCluster]) => {
      const pids = cluster.ids.map((id) => cluster.node(id).pid);
      const used = await cpuMsDuring(pids, () => sleep(roundMs));
      figures.add("a node", size, 1000 * used.cpuMs / used.elapsedMs / nodes);
    };
    for (let round = 1; round <= rounds; round++) {
      await Promise.all(Object.entries(clusters).map(measure));
      console.log(`${round}/${rounds} rounds`);
    }
    await report.print(
      { "CPU time in ms per second": figures.compare("many", "one") },
      [`Many: ${count} databases. Nodes in each cluster: ${nodes}.`],
    );
  },
};

async function createDatabases(cluster: TestCluster, count: number) {
  await using admin = await connectTo(cluster);
  let created = 0;
  await closedLoop(async () => {
    const name = `idle${created++}`;
    await admin.databases.create(name);
    await using kv = await connectTo(cluster, name);
    await kv.put("plan", "trial");
    await kv.put("plan", "paid");
    await kv.put("session", "ann", { ttlMs: DAY_MS });
  }, { count, inFlight: Math.min(count, 8) });
}

/**
 * Shows whether one node with one listener keeps up when every tenant has the schedule `* * * * *`.
 *
 * @module
 */

import { setTimeout as sleep } from "node:timers/promises";
import { MIB } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { cpuMsDuring, memoryOf } from "../../tests/harness/memory.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";

const MINUTE_MS = 60_000;
const IN_FLIGHT = 256;

/** The jobs that have run in one minute of the clock. */
interface Minute {
  readonly tenants: Set<string>;
  /** How long after the start of the minute its last job has run. */
  lastMs: number;
}

export const schedules: Benchmark = {
  usage: `whether each tenant's job runs in each minute, on one node
  --tenants N  tenants with the schedule * * * * * (100000)
  --minutes N  whole minutes to watch (10)`,
  async run(options, cleanup) {
    const count = options.number("tenants", 100_000);
    const length = options.number("minutes", 10);
    const cluster = await cleanup.own(() => TestCluster.start({ nodes: 1 }));
    const { pid } = cluster.node("node1");
    const kv = await cleanup.own(() => connectTo(cluster));
    const syncs = kv.tenants.queue("sync");
    const minutes = new Map<number, Minute>();
    const minuteAt = (timeMs: number) =>
      minutes.getOrInsertComputed(
        Math.floor(timeMs / MINUTE_MS),
        () => ({ tenants: new Set(), lastMs: NaN }),
      );
    await cleanup.own(() =>
      syncs.listen((job) => {
        const minute = minuteAt(Date.now());
        minute.tenants.add(job.text());
        minute.lastMs = Date.now() % MINUTE_MS;
      }, { concurrency: IN_FLIGHT })
    );
    let declared = 0;
    await closedLoop(() => {
      const tenant = `t${declared++}`;
      return syncs.of(tenant).schedule("sync", tenant, { cron: "* * * * *" });
    }, { count, inFlight: IN_FLIGHT });
    const startMs = Math.ceil(Date.now() / MINUTE_MS) * MINUTE_MS;
    const endOf = (at: number) => sleep(startMs + at * MINUTE_MS - Date.now());
    await endOf(0);
    const rows: report.Cells[] = [];
    for (let at = 1; at <= length; at++) {
      const watched = minuteAt(startMs + (at - 1) * MINUTE_MS);
      const { cpuMs } = await cpuMsDuring([pid], () => endOf(at));
      rows.push({
        "Minute": at,
        "Tenants without a job": `${count - watched.tenants.size}`,
        "Last job, s": watched.lastMs / 1000,
        "CPU time of the node, s": cpuMs / 1000,
        "Memory, MiB": (await memoryOf(pid) ?? NaN) / MIB,
      });
      watched.tenants.clear();
      console.log(`${at}/${length} minutes`);
    }
    await report.print({ [`Schedules of ${count} tenants`]: rows });
  },
};

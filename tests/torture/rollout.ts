/**
 * `deno task torture rollout`: replaces the disks of all nodes under load, one after the other.
 * Like an orchestrator, it waits only for the health check of each node. Fails if an acknowledged
 * key is lost.
 *
 *     deno task torture rollout --runs 10 --shards 64 --nodes 3
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { connect } from "../../client/client.ts";
import { eventually, TestCluster, withOutput } from "../harness/cluster.ts";
import { optionsOf } from "../harness/options.ts";
import { closedLoop } from "../../cli/load.ts";

const WRITERS = 4;
const TIMEOUT_MS = 60_000;

/** Writes new keys until `signal` is aborted, and then checks that the acknowledged ones exist. */
async function writeAndCheck(
  cluster: TestCluster,
  { database, keys, pauseMs, signal }: {
    database: string;
    keys: string[];
    pauseMs: number;
    signal: AbortSignal;
  },
): Promise<void> {
  await using kv = await connect(cluster.addresses, {
    database,
    timeoutMs: TIMEOUT_MS,
  });
  await closedLoop(async (n) => {
    if (pauseMs > 0) await delay(pauseMs);
    const key = `${n}/key`;
    await kv.put(key, key).then(() => keys.push(key), (error) => {
      if (!(error instanceof DkvError)) throw error;
    });
  }, { inFlight: WRITERS, signal });
  const lost = new Set(keys);
  for await (const { key } of kv.list({ prefix: "" })) lost.delete(key);
  assertEquals([...lost], [], `keys of ${database} are lost`);
}

/**
 * Runs one rollout on a new cluster. Returns a line with its figures.
 *
 * @param options Each writer waits for `pauseMs` before each write.
 */
export async function rollout(
  cluster: TestCluster,
  { shards, pauseMs = 0 }: { shards: number; pauseMs?: number },
): Promise<string> {
  await using admin = await connect(cluster.addresses, {
    timeoutMs: TIMEOUT_MS,
  });
  await admin.databases.create("plain", {
    replicas: cluster.ids.length < 5 ? 3 : 5,
  });
  await admin.databases.create("sharded", { shards });
  const end = new AbortController();
  const loads = ["default", "plain", "sharded"].map((database) => ({
    database,
    keys: [],
    pauseMs,
    signal: end.signal,
  }));
  const checked = Promise.all(
    loads.map((load) => writeAndCheck(cluster, load)),
  );
  checked.catch(() => {}); // Awaited below, unless the rollout fails first.
  const seconds: string[] = [];
  try {
    await eventually(
      "data in all databases",
      () => loads.every(({ keys }) => keys.length > 4 * shards),
      TIMEOUT_MS,
    );
    for (const id of cluster.ids) {
      await cluster.kill(id);
      await Deno.remove(cluster.dataDir(id), { recursive: true });
      const startMs = performance.now();
      cluster.launch(id);
      await cluster.ready(id);
      seconds.push(((performance.now() - startMs) / 1000).toFixed(1));
    }
  } finally {
    end.abort();
  }
  await checked;
  const { length } = loads.flatMap(({ keys }) => keys);
  return `${length} keys, none lost; nodes were ready after ${
    seconds.join(", ")
  } s`;
}

if (import.meta.main) {
  const { runs, shards, nodes } = optionsOf({ runs: 10, shards: 64, nodes: 3 });
  for (let run = 1; run <= runs; run++) {
    // With a short log, new replicas need snapshots.
    const settings = run % 2 === 0 ? { catchUpEntries: 10 } : {};
    await using cluster = await TestCluster.start({ nodes, settings });
    const figures = await rollout(cluster, { shards }).catch((error) => {
      throw withOutput(error, cluster);
    });
    console.log(`run ${run}: ${figures}`);
  }
}

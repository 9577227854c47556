/**
 * How cost grows with keys, nodes, value sizes and watchers, measured with the client library.
 *
 * - "memory" is the resident memory of the node that uses most, including uncollected garbage.
 * - "file" is the size of the SQLite database, without the journal.
 * - "restart" lasts until a stopped follower has applied everything that it had applied before.
 * - "from snapshot" is the same for a follower whose data was deleted.
 *
 * @module
 */

import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { usageOf } from "../../tests/harness/memory.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo, librarySystem } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import {
  fill,
  keyOf,
  scattered,
  VALUE,
  valueOf,
  warmLoop,
} from "./workloads.ts";

const MIB = 2 ** 20;
/** The time limit for a node with millions of keys to restart or catch up. */
const CATCH_UP_MS_MAX = 5 * 60_000;
/** The number of keys in measurements that vary something else. */
const KEYS = 10_000;
const SIZES = [10_000, 100_000, 1_000_000, 5_000_000];
/** Bytes per value, and the number of puts in flight. */
const VALUE_SIZES = [
  [10, 256],
  [100, 256],
  [1024, 256],
  [10 * 1024, 64],
  [64 * 1024, 16],
  [256 * 1024, 8],
  [MIB, 4],
] as const;

const PARTS = [
  { name: "keys", title: "Keys with 100-byte values, three nodes", rows: keys },
  { name: "nodes", title: "Nodes", rows: nodes },
  { name: "values", title: "Value size", rows: values },
  { name: "watchers", title: "Watchers of all changed keys", rows: watchers },
];

interface Context {
  readonly cleanup: Cleanup;
  readonly forMs: number;
  readonly sizes: readonly number[];
}

export const growth: Benchmark = {
  usage: `how cost grows (about 10 minutes)
  --parts A,B      what to vary: ${PARTS.map(({ name }) => name)} (all)
  --sizes A,B      numbers of keys (${SIZES})
  --seconds S      duration of each measurement (2)`,
  async run(options, outer) {
    const sizes = options.numbers("sizes", SIZES);
    const forMs = 1000 * options.number("seconds", 2);
    const tables: Record<string, report.Cells[]> = {};
    for (const { title, rows } of options.select("parts", PARTS)) {
      await outer.within(async (cleanup) => {
        for await (const row of rows({ cleanup, forMs, sizes })) {
          (tables[title] ??= []).push(row);
          console.log(`${title}: ${Object.values(row)[0]} measured`);
        }
      });
    }
    await report.print(tables);
  },
};

async function* keys({ cleanup, forMs, sizes }: Context) {
  const { cluster, kv } = await start(cleanup);
  const pids = () => cluster.ids.map((id) => cluster.node(id).pid);
  for (const [at, keys] of sizes.entries()) {
    const from = sizes[at - 1] ?? 0;
    const loaded = await fill(
      keys - from,
      (n) => kv.put(keyOf(from + n), VALUE),
    );
    await caughtUp(cluster);
    const rates = await ratesOf(kv, { keys, forMs });
    const memory = (await usageOf(pids())).map(({ rssBytes }) => rssBytes);
    const restartMs = await restart(cluster, { isWiped: false });
    const snapshotMs = await restart(cluster, { isWiped: true });
    const files = (await caughtUp(cluster)).map(({ diskBytes }) => diskBytes);
    yield {
      "Keys": keys,
      "loaded/s": loaded.perSecond,
      ...rates,
      "memory MiB": Math.max(...memory) / MIB,
      "file MiB": Math.max(...files) / MIB,
      "restart s": restartMs / 1000,
      "from snapshot s": snapshotMs / 1000,
    };
  }
}

async function* nodes({ cleanup, forMs }: Context) {
  for (const count of [1, 3, 5]) {
    yield await cleanup.within(async (inner) => {
      const { kv } = await start(inner, count);
      await fill(KEYS, (n) => kv.put(keyOf(n), VALUE));
      return { Nodes: count, ...await ratesOf(kv, { keys: KEYS, forMs }) };
    });
  }
}

async function* values({ cleanup, forMs }: Context) {
  const { kv } = await start(cleanup);
  for (const [bytes, inFlight] of VALUE_SIZES) {
    const value = valueOf(bytes);
    // At least one key per put in flight, so that no key is written twice at the same time.
    const put = (n: number) => kv.put(keyOf(n % Math.max(64, inFlight)), value);
    const { perSecond } = await warmLoop(put, { inFlight, forMs });
    yield {
      "Bytes": bytes.toLocaleString("en-US"),
      "in flight": inFlight,
      "puts/s": perSecond,
      "MiB/s": perSecond * bytes / MIB,
    };
  }
}

async function* watchers({ cleanup, forMs }: Context) {
  const { put, watch } = librarySystem((await start(cleanup)).kv);
  const load = () =>
    closedLoop((n) => put(keyOf(n % KEYS), VALUE), { inFlight: 16, forMs });
  await load();
  for (const count of [0, 1, 10, 100]) {
    let events = 0;
    await using _ = await watch("bench/", { count, onChange: () => events++ });
    const startMs = performance.now();
    const puts = await load();
    const isDone = () => events >= puts.count * count;
    await eventually("every change is delivered", isDone, CATCH_UP_MS_MAX);
    const rate = 1000 * events / (performance.now() - startMs);
    yield { "Watchers": count, "puts/s": puts.perSecond, "delivered/s": rate };
  }
}

async function start(cleanup: Cleanup, nodes = 3) {
  const cluster = await cleanup.own(() => TestCluster.start({ nodes }));
  return { cluster, kv: await cleanup.own(() => connectTo(cluster)) };
}

async function ratesOf(
  kv: Client,
  { keys, forMs }: { keys: number; forMs: number },
) {
  const load = { inFlight: 256, forMs };
  const puts = await warmLoop((n) => kv.put(scattered(n, keys), VALUE), load);
  const gets = await warmLoop((n) => kv.get(scattered(n, keys)), load);
  return { "puts/s": puts.perSecond, "gets/s": gets.perSecond };
}

/** Restarts a follower, and returns how many ms it took to apply what it had applied before. */
async function restart(
  cluster: TestCluster,
  { isWiped }: { isWiped: boolean },
) {
  const [id = ""] = await cluster.followers();
  const [before] = await caughtUp(cluster);
  await cluster.stop(id);
  if (isWiped) await Deno.remove(cluster.dataDir(id), { recursive: true });
  const startMs = performance.now();
  await cluster.restart(id);
  await eventually(`${id} has caught up`, async () => {
    return (await cluster.status(id)).appliedIndex >= before!.appliedIndex;
  }, CATCH_UP_MS_MAX);
  const elapsedMs = performance.now() - startMs;
  await eventually("all nodes vote", async () => {
    const { members } = await cluster.status(await cluster.leader());
    return members.length === cluster.ids.length &&
      members.every(({ suffrage }) => suffrage === "voter");
  }, CATCH_UP_MS_MAX);
  return elapsedMs;
}

function caughtUp(cluster: TestCluster) {
  return eventually("equal replicas", () => cluster.agreed(), CATCH_UP_MS_MAX);
}

/**
 * `deno task torture large`: three nodes with more data than memory go through faults and large
 * operations, under load. Works on Linux only.
 *
 *     deno task torture large --records 2000000 --only kill,split --seed 7
 *
 * The phases run in the order of `--only`.
 *
 * A failed call, wrong data, a crash, or a phase of more than `--minutes` ends the run at once. A
 * node above its memory fails the run at the end, so that all phases show their figures. The seed
 * fixes the calls of each writer and the node that loses its disk, but not the timing.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../base/limits.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, connect } from "../../mod.ts";
import { type Cleanup, withCleanup } from "../../scripts/bench/cleanup.ts";
import { eventually, TestCluster, withOutput } from "../harness/cluster.ts";
import { denoArgs, endpoints } from "../harness/dkv.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { withTimeout } from "../harness/timeout.ts";
import { Random } from "../sim/random.ts";
import {
  checkStored,
  STORED_PREFIX,
  storeRecords,
  Writer,
  WRITERS,
} from "./large_data.ts";
import { ObservedNodes } from "./large_nodes.ts";

const DATABASE = "large";
const COPY = "copy";
const MEMORY_BYTES_MAX = 512 * MIB;
/** The writers make this many steps before the action of a phase begins. */
const LEAD_STEPS = 200;

interface Site {
  readonly cleanup: Cleanup;
  readonly cluster: TestCluster;
  readonly nodes: ObservedNodes;
  readonly kv: Client;
  readonly writers: readonly Writer[];
}

interface Phase {
  readonly name: string;
  /** True if stored records may be missing during the phase. */
  readonly mayBeMissing?: boolean;
  /** The phase has begun a little earlier, at `began`. */
  act(site: Site, began: Date): Promise<void>;
}

const LOAD: Phase = {
  name: "load",
  mayBeMissing: true,
  act: ({ kv }) => storeRecords(kv, records),
};

/** The delete precedes the split, so that a single command deletes all stored records. */
const PHASES: readonly Phase[] = [
  { name: "kill", act: killAll },
  { name: "disk", act: emptyDisk },
  { name: "delete", act: deleteAndRevert, mayBeMissing: true },
  { name: "split", act: split },
  { name: "backup", act: backUpAndRestore },
];
const NAMES = PHASES.map(({ name }) => name);

const { records, seed, minutes, only } = optionsOf({
  records: 2_000_000,
  seed: NEW_SEED,
  minutes: 60,
  only: NAMES.join(),
});
const timeoutMs = 60_000 * minutes;

async function killAll({ cluster, nodes }: Site): Promise<void> {
  await nodes.kill(cluster.ids);
  nodes.launchKilled();
  await untilHealthy(cluster);
}

async function emptyDisk({ cluster, nodes }: Site): Promise<void> {
  const id = new Random(seed, "disk").pick(cluster.ids);
  await nodes.kill([id]);
  await Deno.remove(cluster.dataDir(id), { recursive: true });
  nodes.launchKilled();
  await untilHealthy(cluster);
}

async function deleteAndRevert(site: Site, began: Date): Promise<void> {
  const all = ["--prefix", STORED_PREFIX, "--partial", "--database", DATABASE];
  await runDkv(site, ["del", ...all]);
  await checkStored(site.kv, 0);
  await runDkv(site, [
    "revert",
    "--deleted",
    ...all,
    "--at",
    began.toISOString(),
  ]);
}

async function split({ cluster, kv }: Site): Promise<void> {
  await kv.databases.split(DATABASE, { shards: 2 });
  await untilHealthy(cluster);
}

async function backUpAndRestore(site: Site): Promise<void> {
  const { cluster } = site;
  const file = cluster.path("all.backup");
  await runDkv(site, ["backup", file]);
  await runDkv(site, ["restore", file, "--database", DATABASE, "--as", COPY]);
  await using copy = await connect(cluster.addresses, {
    database: COPY,
    timeoutMs,
  });
  await checkStored(copy, records);
  await checkReplicas(cluster, { kv: copy, name: COPY });
}

async function runDkv(
  { cleanup, cluster }: Site,
  words: readonly string[],
): Promise<void> {
  const startMs = performance.now();
  const args = denoArgs([...words, `--timeout=${timeoutMs}ms`]);
  const command = await cleanup.own(() =>
    Promise.resolve(
      new Subprocess(Deno.execPath(), { args, env: endpoints(cluster) }),
    )
  );
  assertEquals((await command.exited).code, 0, command.output);
  console.log(`  dkv ${words[0]}: ${timeSince(startMs)}`);
}

async function untilHealthy(cluster: TestCluster): Promise<void> {
  for (const id of cluster.ids) {
    const isHealthy = async () =>
      (await cluster.page(id, "/health")).status === 200;
    await eventually(`${id} is healthy`, isHealthy, timeoutMs);
  }
}

/** Checks that all nodes have the same state of each shard. */
async function checkReplicas(
  cluster: TestCluster,
  { kv, name }: { kv: Client; name: string },
): Promise<void> {
  const keys = await kv.count({ prefix: "" });
  // After a split, the list counts keys twice until the shards have deleted each other's keys.
  const { shards } = await eventually(`${name} has ${keys} keys`, async () => {
    const { databases } = await kv.databases.list();
    return databases.find((one) => one.name === name && one.keys === keys);
  }, timeoutMs);
  for (const shard of shards.keys()) {
    await eventually(
      "equal replicas",
      () => cluster.agreed(`${name}#${shard}`),
      timeoutMs,
    );
  }
}

/** Runs the action of a phase while the writers work. Returns its figures as text. */
async function actUnderLoad(
  site: Site,
  { act, mayBeMissing = false }: Phase,
): Promise<string> {
  const step = async (_: number, caller: number) => {
    const writer = site.writers[caller]!;
    await writer.write();
    await writer.read(records, { mayBeMissing });
  };
  const began = new Date();
  await closedLoop(step, { inFlight: WRITERS, count: LEAD_STEPS });
  const startMs = performance.now();
  const ended = new AbortController();
  const [{ count, maxMs }] = await Promise.all([
    closedLoop(step, { inFlight: WRITERS, signal: ended.signal }),
    act(site, began).finally(() => ended.abort()),
  ]);
  return `${timeSince(startMs)}; ${count} steps of writers, the longest ${
    Math.round(maxMs)
  } ms`;
}

/** Returns the peak memory of any node during the phase and its checks. */
async function runPhase(site: Site, phase: Phase): Promise<number> {
  const { cluster, nodes, kv, writers } = site;
  console.log(`${phase.name}: ${await actUnderLoad(site, phase)}`);
  const startMs = performance.now();
  await checkStored(kv, records);
  for (const writer of writers) await writer.check();
  await checkReplicas(cluster, { kv, name: DATABASE });
  const { elections, peakBytes } = await nodes.takeFigures();
  const peaks = peakBytes.map((bytes) => Math.ceil(bytes / MIB)).join(", ");
  console.log(
    `${phase.name}: checked in ${timeSince(startMs)}; ` +
      `${elections} elections; peak memory ${peaks} MiB`,
  );
  return Math.max(...peakBytes);
}

function timeSince(startMs: number): string {
  return `${((performance.now() - startMs) / 1000).toFixed(1)} s`;
}

async function startSite(cleanup: Cleanup): Promise<Site> {
  const settings = { memoryBytesMax: MEMORY_BYTES_MAX };
  const cluster = await cleanup.own(() => TestCluster.start({ settings }));
  await using admin = await connect(cluster.addresses, { timeoutMs });
  await admin.databases.create(DATABASE, { shards: 1 });
  // The client ends with the process. After a failure, closing would wait for stuck calls.
  const kv = await connect(cluster.addresses, {
    database: DATABASE,
    timeoutMs,
  });
  const writers = Array.from(
    { length: WRITERS },
    (_, id) => new Writer(kv, { id, seed }),
  );
  return { cleanup, cluster, nodes: new ObservedNodes(cluster), kv, writers };
}

async function main(cleanup: Cleanup): Promise<void> {
  const chosen = only.split(",").filter((name) => name !== LOAD.name).map(
    (name) => {
      const phase = PHASES.find((one) => one.name === name);
      assert(phase, `--only has no "${name}". Available: ${NAMES}`);
      return phase;
    },
  );
  console.log(`${records} records, seed ${seed}`);
  const site = await startSite(cleanup);
  const exceeded: string[] = [];
  for (const phase of [LOAD, ...chosen]) {
    try {
      const running = Promise.race([runPhase(site, phase), site.nodes.crashed]);
      const peakBytes = await withTimeout(running, {
        timeoutMs,
        signal: undefined,
        late: () =>
          new Error(`${phase.name} took more than ${minutes} minutes`),
      });
      assert(peakBytes > 0, "Cannot measure the memory of the nodes");
      if (peakBytes > MEMORY_BYTES_MAX) exceeded.push(phase.name);
    } catch (error) {
      throw withOutput(error, site.cluster);
    }
  }
  assert(
    exceeded.length === 0,
    `A node had more than ${MEMORY_BYTES_MAX / MIB} MiB in: ${exceeded}`,
  );
  console.log("passed");
}

try {
  Deno.exit(await withCleanup(main));
} catch (error) {
  console.error(error);
  Deno.exit(1);
}

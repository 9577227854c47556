/**
 * What a restart, a snapshot, a move and a split of one large shard cost, and how long they make a
 * program wait. The waits must not grow with the number of keys, and a split must not make a
 * program wait longer than a move does.
 *
 * @module
 */

import { delay } from "../../base/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { usageOf } from "../../tests/harness/memory.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { VALUE } from "./workloads.ts";

const DATABASE = "large";
const SHARD = `${DATABASE}#0`;
const MIB = 2 ** 20;
const WORK_MS_MAX = 30 * 60_000;
/** How long the puts run alone, to show which waits no work has caused. */
const ALONE_MS = 5000;
/** This many keys have the same shard key, so that one transaction can put them all. */
const BATCH_KEYS = 100;
const BATCHES_IN_FLIGHT = 64;
/** The ballast consists of values of this size. */
const BALLAST_VALUE_BYTES = MIB / 4;
const BALLAST_IN_FLIGHT = 16;
/** The filling prints a line after each this many keys. */
const PROGRESS_KEYS = 1_000_000;
const NODES = { nodes: 4 };
/** The metric rises above 0 within `delayMs` after a split, and is 0 again after the trimming. */
const TRIMMING = {
  metric: 'dkv_background_lag_seconds{work="trimming"}',
  delayMs: 2000,
};

interface Scene {
  readonly cluster: TestCluster;
  readonly kv: Client;
  readonly keys: number;
  /** The number of further keys, with large values, that make the files large at little cost. */
  readonly ballastKeys: number;
  /** The puts in flight while the work goes on. */
  readonly inFlight: number;
}

/** In this order, because the split leaves no large shard. */
const WORKS = [
  { name: "nothing", run: () => delay(ALONE_MS) },
  {
    name: "restart",
    run: (scene: Scene) => restart(scene, { isWiped: false }),
  },
  {
    name: "snapshot",
    run: (scene: Scene) => restart(scene, { isWiped: true }),
  },
  { name: "move-follower", run: (scene: Scene) => move(scene, "follower") },
  { name: "move-leader", run: (scene: Scene) => move(scene, "leader") },
  { name: "split", run: split },
  { name: "trim", run: trim },
];

export const replica: Benchmark = {
  usage: `one large shard on four nodes (about a minute for each million keys)
  --keys N         number of keys (20000000)
  --ballast N      MiB of large values besides the keys, for large files (0)
  --puts N         puts in flight during each work (64)
  --rounds N       how often to fill the shard and do the works (1)
  --works A,B      what to measure (all): ${WORKS.map(({ name }) => name)}`,
  async run(options, cleanup) {
    const keys = options.number("keys", 20_000_000);
    const ballastMib = options.number("ballast", 0);
    const ballastKeys = ballastMib * MIB / BALLAST_VALUE_BYTES;
    const inFlight = options.number("puts", 64);
    const rounds = options.number("rounds", 1);
    const works = options.select("works", WORKS);
    const cluster = await cleanup.own(() => TestCluster.start(NODES));
    const admin = await cleanup.own(() => connectTo(cluster));
    const results = new Map<string, Figures[]>();
    const failed: string[] = [];
    for (let round = 0; round < rounds; round++) {
      await admin.databases.create(DATABASE, { shards: 1 });
      await cleanup.within(async (inner) => {
        const kv = await inner.own(() => connectTo(cluster, DATABASE));
        await fill(kv, keys);
        await addBallast(kv, ballastKeys);
        const scene = { cluster, kv, keys, ballastKeys, inFlight };
        for (const { name, run } of works) {
          const figures = await measure(scene, () => run(scene)).catch(
            (error) => {
              // Filling the shard took minutes, so the other works are still worth trying.
              console.error(
                `${name} has failed: ${error}\n${cluster.output()}`,
              );
              failed.push(name);
            },
          );
          if (figures === undefined) continue;
          results.getOrInsert(name, []).push(figures);
          console.log(Object.entries(rowOf(name, [figures])).flat().join(" "));
        }
      });
      await admin.databases.delete(DATABASE);
    }
    const ballast = ballastMib > 0 ? `, ${ballastMib} MiB of ballast` : "";
    const title =
      `${keys} keys with 100-byte values${ballast}, ${inFlight} puts in flight`;
    const rows = [...results].map(([name, all]) => rowOf(name, all));
    await report.print({ [title]: rows });
    if (failed.length > 0) throw new Error(`These have failed: ${failed}`);
  },
};

/** The results of one work in one round, by their headings. */
type Figures = Readonly<Record<string, number>>;

/** The median and the range of each figure in all rounds. */
function rowOf(work: string, rounds: readonly Figures[]): report.Cells {
  const cells = Object.keys(rounds[0]!).map((heading) => [
    heading,
    report.spreadText(rounds.map((figures) => figures[heading]!)),
  ]);
  return { "Work": work, ...Object.fromEntries(cells) };
}

/** The keys have many shard keys, so that a split divides them: `0001234/56`. */
function keyOf(n: number): string {
  const shardKey = String(Math.floor(n / BATCH_KEYS)).padStart(7, "0");
  return `${shardKey}/${String(n % BATCH_KEYS).padStart(2, "0")}`;
}

async function fill(kv: Client, keys: number): Promise<void> {
  const startMs = performance.now();
  const putBatch = async (batch: number) => {
    const first = batch * BATCH_KEYS;
    const end = Math.min(keys, first + BATCH_KEYS);
    const write = kv.atomic();
    for (let n = first; n < end; n++) write.put(keyOf(n), VALUE);
    await write.commit();
    if (end % PROGRESS_KEYS !== 0) return;
    const seconds = Math.round((performance.now() - startMs) / 1000);
    console.log(`${end} keys after ${seconds} s`);
  };
  const count = Math.ceil(keys / BATCH_KEYS);
  await closedLoop(putBatch, { count, inFlight: BATCHES_IN_FLIGHT });
}

async function addBallast(kv: Client, count: number): Promise<void> {
  if (count === 0) return;
  const value = new Uint8Array(BALLAST_VALUE_BYTES).fill(1);
  const put = (n: number) => kv.put(`ballast${n}/`, value);
  await closedLoop(put, { count, inFlight: BALLAST_IN_FLIGHT });
}

/** Does some work while a program puts keys. */
async function measure(
  scene: Scene,
  work: () => Promise<unknown>,
): Promise<Figures> {
  const { cluster, kv, keys, inFlight } = scene;
  const stop = new AbortController();
  let failed = 0;
  // After an interruption, the client is closed, and each put fails at once. Without the pause, the
  // loop would never let the program go on to stop its nodes.
  const onFailure = () => {
    failed++;
    return delay(1);
  };
  // Consecutive puts have different shard keys.
  const put = (n: number) =>
    kv.put(keyOf(n * (BATCH_KEYS + 1) % keys), VALUE).catch(onFailure);
  await settled(scene);
  const [termsBefore, earlierLines] = [await terms(scene), logOf(cluster)];
  const putting = closedLoop(put, { inFlight, signal: stop.signal });
  const startMs = performance.now();
  await work().finally(() => stop.abort());
  const seconds = (performance.now() - startMs) / 1000;
  const { perSecond, p99Ms, maxMs } = await putting;
  const leaderLines = [...logOf(cluster).difference(earlierLines)]
    .filter((line) => line.includes("became leader")).sort();
  // Each line has the cause of a change of the leader, which the figures don't show.
  for (const line of leaderLines) console.log(line);
  const handovers =
    leaderLines.filter((line) => line.includes("handed over")).length;
  const newTerms = termsSince(termsBefore, await terms(scene));
  const usage = await usageOf(cluster.ids.map((id) => cluster.node(id).pid));
  return {
    seconds,
    "puts/s": perSecond,
    "p99 ms": p99Ms,
    "longest put ms": maxMs,
    failed,
    elections: newTerms - handovers,
    handovers,
    "memory MiB": Math.max(...usage.map(({ rssBytes }) => rssBytes)) / MIB,
  };
}

function logOf(cluster: TestCluster): Set<string> {
  return new Set(cluster.ids.flatMap((id) => cluster.linesOf(id)));
}

async function shardsOf({ kv }: Scene) {
  const { databases } = await kv.databases.list();
  return databases.find(({ name }) => name === DATABASE)!.shards;
}

/** The status of the leader of each shard. */
function leaderStates(scene: Scene) {
  return eventually("each shard has a leader", async () => {
    const leaders = (await shardsOf(scene)).map(({ leader }) => leader);
    if (leaders.includes("")) return false;
    const states = await Promise.all(
      leaders.map((leader, number) =>
        scene.cluster.status(leader, { database: `${DATABASE}#${number}` })
      ),
    );
    return states.every(({ role }) => role === "leader") && states;
  });
}

/** The Raft terms of `default` and of the shards, in that order. */
async function terms(scene: Scene): Promise<number[]> {
  const main = await scene.cluster.status(await scene.cluster.leader());
  return [main, ...await leaderStates(scene)].map(({ term }) => term);
}

/**
 * How many terms have begun between two results of {@linkcode terms}. A new shard starts in the
 * term of the shard that has split, and the next term, with its first leader, doesn't count.
 */
function termsSince(before: number[], after: number[]): number {
  const firstTerm = before[1]! + 1;
  return report.sum(after.map((term, at) => term - (before[at] ?? firstTerm)));
}

/** Waits until the first shard has three replicas with its data, and none of them is `without`. */
function settled(scene: Scene, without = "") {
  const { cluster } = scene;
  return eventually("the shard has all its replicas", async () => {
    const [shard] = await shardsOf(scene);
    const { leader, nodes: replicas, isMoving } = shard!;
    const isComplete = !isMoving && replicas.length === 3;
    if (!isComplete || replicas.includes(without)) return false;
    // Until the first replica leads, a handover is still to come, and would count for the next
    // work.
    if (leader !== replicas[0]) return false;
    const { appliedIndex } = await cluster.status(leader, { database: SHARD });
    await eventually("the replicas have caught up", async () => {
      const states = await Promise.all(
        replicas.map((id) => cluster.status(id, { database: SHARD })),
      );
      return states.every((state, at) =>
        state.header.nodeId === replicas[at] &&
        state.appliedIndex >= appliedIndex
      );
    });
    const follower = replicas.find((id) => id !== leader)!;
    const spare = cluster.ids.find((id) => !replicas.includes(id))!;
    return { leader, follower, spare };
  }, WORK_MS_MAX);
}

async function restart(scene: Scene, { isWiped }: { isWiped: boolean }) {
  const { cluster } = scene;
  const { follower } = await settled(scene);
  await cluster.stop(follower);
  if (isWiped) {
    // The directory is deleted with the cluster. Deleting gigabytes now would stall the disk that
    // all nodes share here, which the loss of one node's own disk doesn't do.
    const lost = cluster.path(`lost-${crypto.randomUUID()}`);
    await Deno.rename(cluster.dataDir(follower), lost);
  }
  await cluster.restart(follower);
  await eventually(
    `${follower} is ready`,
    () => cluster.ready(follower).then(() => true),
    WORK_MS_MAX,
  );
  await settled(scene);
}

/** Moves one replica to the spare node, as an operator does before removing a node. */
async function move(scene: Scene, role: "leader" | "follower") {
  const { [role]: node } = await settled(scene);
  await scene.kv.databases.drain(node);
  await settled(scene, node);
  await scene.kv.databases.drain(node, false);
}

/** Ends when both shards serve. */
function split(scene: Scene) {
  const { databases } = scene.kv;
  return withoutMoves(scene, () => databases.split(DATABASE, { shards: 2 }));
}

/** Ends when each half of the split has deleted the keys of the other half. */
function trim(scene: Scene) {
  const { cluster } = scene;
  const isTrimmed = async () => {
    const lags = await Promise.all(
      cluster.ids.map((id) => cluster.metric(id, TRIMMING.metric)),
    );
    return report.sum(lags) === 0;
  };
  return withoutMoves(scene, async () => {
    await delay(TRIMMING.delayMs);
    await eventually("each key is in one shard only", isTrimmed, WORK_MS_MAX);
  });
}

/**
 * Drains the spare node during some work. Otherwise, the balancer would move a replica there, and
 * the figures would include that move.
 */
async function withoutMoves(scene: Scene, work: () => Promise<unknown>) {
  const { spare } = await settled(scene);
  await scene.kv.databases.drain(spare);
  await work().finally(() => scene.kv.databases.drain(spare, false));
}

/**
 * `deno task torture crash`: repeatedly kills nodes of a real cluster with SIGKILL at random moments under
 * write load. After each kill, it checks that no acknowledged write is lost and that the replicas
 * are equal.
 *
 *     deno task torture crash -- --runs 200 --seed 7 --seconds 1500
 *
 * SIGKILL doesn't clear the page cache, so this test can't detect a missing fsync. The simulator's
 * disk can.
 *
 * @module
 */

import { TestCluster } from "../harness/cluster.ts";
import { Writers } from "../harness/load.ts";
import { Random } from "../sim/random.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { setTimeout as delay } from "node:timers/promises";

/** A new cluster starts after this many runs, so that both short and long logs are tested. */
const RUNS_PER_CLUSTER = 20;
/** The maximum delay before the kill. */
const LOAD_MS_MAX = 800;
const WRITES_AFTER = 50;

const { runs, seed, seconds } = optionsOf({
  runs: 200,
  seed: NEW_SEED,
  seconds: 1500,
});
const endMs = performance.now() + 1000 * seconds;

/** Which nodes to kill, as a slice of the leader and its followers. */
const VICTIMS = { leader: [0, 1], follower: [1, 2], two: [0, 2], all: [0, 3] };
type Victims = keyof typeof VICTIMS;

const random = new Random(seed);

/**
 * Kills nodes once and checks the result. Returns the number of acknowledged writes, and the
 * longest time without one.
 */
async function crash(
  cluster: TestCluster,
  options: { run: number; victims: Victims },
): Promise<{ acknowledged: number; gapMs: number }> {
  await using writers = new Writers(cluster, { prefix: `run${options.run}` });
  await writers.more(10 + random.below(40));
  const leader = await cluster.leader();
  const killed = [leader, ...cluster.ids.filter((id) => id !== leader)].slice(
    ...VICTIMS[options.victims],
  );
  await delay(random.below(LOAD_MS_MAX));
  await Promise.all(killed.map((id) => cluster.kill(id)));
  // Sometimes the other nodes continue alone for a while.
  if (killed.length === 1 && random.below(2) === 0) {
    await writers.more(WRITES_AFTER);
  }
  await Promise.all(killed.map((id) => cluster.restart(id)));
  await writers.more(WRITES_AFTER);
  await writers.stop();
  await cluster.agreed();
  await writers.verify();
  return { acknowledged: writers.acknowledged, gapMs: writers.longestGapMs };
}

async function main(): Promise<void> {
  console.log(`crash: ${runs} runs, seed ${seed}`);
  const startedMs = performance.now();
  let cluster: TestCluster | null = null;
  let acknowledged = 0;
  const gapsMs: number[] = [];
  let run = 0;
  try {
    for (; run < runs && performance.now() < endMs; run++) {
      if (cluster === null || run % RUNS_PER_CLUSTER === 0) {
        await cluster?.[Symbol.asyncDispose]();
        cluster = await TestCluster.start({
          // Sometimes keep a short log, so that kills also interrupt snapshots.
          settings: random.below(2) === 0 ? { catchUpEntries: 50 } : {},
        });
      }
      const victims = random.pick(Object.keys(VICTIMS) as Victims[]);
      const result = await crash(cluster, { run, victims });
      acknowledged += result.acknowledged;
      if (victims === "leader") gapsMs.push(result.gapMs);
      console.log(
        `run ${run} ${
          victims.padEnd(8)
        } ${result.acknowledged} writes acknowledged, ` +
          `longest gap ${Math.round(result.gapMs)} ms`,
      );
    }
  } catch (error) {
    console.error(
      `crash: run ${run} of seed ${seed} failed: ${(error as Error).message}`,
    );
    Deno.exitCode = 1;
  } finally {
    await cluster?.[Symbol.asyncDispose]();
  }
  gapsMs.sort((a, b) => a - b);
  const median = gapsMs[gapsMs.length >> 1] ?? 0;
  console.log(
    `crash: ${run} of ${runs} runs in ${
      Math.round((performance.now() - startedMs) / 1000)
    } s, ` +
      `${acknowledged} writes acknowledged and verified. Longest time without an acknowledged ` +
      `write after a leader was killed: ${Math.round(median)} ms (median), ${
        Math.round(gapsMs.at(-1) ?? 0)
      } ms (maximum)`,
  );
  if (run < runs) Deno.exitCode = 1;
}

await main();
Deno.exit();

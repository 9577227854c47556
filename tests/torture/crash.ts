/**
 * `deno task torture crash`: repeatedly kills nodes of a real cluster with SIGKILL at random
 * moments under write load. After each kill, it checks that no acknowledged write is lost and that
 * the replicas are equal.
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
import { Histogram } from "../../cli/load.ts";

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
): Promise<{ count: number; gapMs: number }> {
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
  return {
    count: writers.acknowledged,
    gapMs: Math.round(writers.longestGapMs),
  };
}

console.log(`crash: ${runs} runs, seed ${seed}`);
const startedMs = performance.now();
const leaderGaps = new Histogram();
let [run, acknowledged] = [0, 0];
const goesOn = () => run < runs && performance.now() < endMs;
while (goesOn()) {
  await using cluster = await TestCluster.start({
    // Sometimes keep a short log, so that kills also interrupt snapshots.
    settings: random.below(2) === 0 ? { catchUpEntries: 50 } : {},
  });
  do {
    const victims = random.pick(Object.keys(VICTIMS) as Victims[]);
    const { count, gapMs } = await crash(cluster, { run, victims }).catch(
      (cause) => {
        throw new Error(`crash: run ${run} of seed ${seed} failed`, { cause });
      },
    );
    acknowledged += count;
    if (victims === "leader") leaderGaps.add(gapMs);
    const name = `run ${run} ${victims.padEnd(8)}`;
    console.log(
      `${name} ${count} writes acknowledged, longest gap ${gapMs} ms`,
    );
  } while (++run % RUNS_PER_CLUSTER > 0 && goesOn());
}
const tookSeconds = Math.round((performance.now() - startedMs) / 1000);
const medianMs = Math.round(leaderGaps.quantile(0.5));
console.log(
  `crash: ${run} of ${runs} runs in ${tookSeconds} s, ${acknowledged} writes acknowledged and verified. ` +
    "Longest time without an acknowledged write after a leader was killed: " +
    `${medianMs} ms (median), ${leaderGaps.max} ms (maximum)`,
);
Deno.exit(run < runs ? 1 : 0);

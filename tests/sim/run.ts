/**
 * Runs seeds, and finds a shorter run that still fails.
 *
 * @module
 */

import { smallerLimits } from "../harness/limits.ts";
import { checkIndexUse, checkStoredKeys } from "./checks/key_index.ts";
import { checkSurvival } from "./checks/survival.ts";
import { Cluster } from "./cluster.ts";
import { type PlanChanges, planOf } from "./plan.ts";

/** The result of a run. */
export interface Outcome {
  readonly seed: number;
  /** Null if no check failed. */
  readonly error: Error | null;
  readonly simulatedMs: number;
  /** How often each kind of event has happened. */
  readonly counts: ReadonlyMap<string, number>;
  /** The last events, formatted. */
  readonly trace: (count: number) => string[];
}

/** A run was stopped before its end. No check had failed until then. */
export class Interruption extends Error {}

/** How often a run asks whether it must stop, in simulated time. */
const STOP_POLL_MS = 100;

/** Runs one seed. Once `mustStop` returns true, the run ends with an {@linkcode Interruption}. */
export async function runSeed(
  seed: number,
  changes: PlanChanges = {},
  mustStop?: () => boolean,
): Promise<Outcome> {
  const plan = planOf(seed, changes);
  const cluster = new Cluster({ ...plan, hasTinyKeyIndexes: true });
  if (mustStop !== undefined) interruptWhen(cluster, mustStop);
  let error: Error | null = null;
  try {
    using _limits = smallerLimits(plan.limits);
    cluster.run();
    await cluster.backups.restore();
    await cluster.splitDatabase?.checkBackups();
    checkSurvival(cluster);
    checkStoredKeys(cluster);
    checkIndexUse(cluster);
  } catch (thrown) {
    error = thrown as Error;
  }
  for (const { process } of cluster.machines) process?.files?.crash(); // Frees SQLite's memory.
  for (const { elections, history, oracle } of cluster.groups.values()) {
    for (const [what, count] of oracle.queues?.counts ?? []) {
      cluster.count(`messages ${what}`, count);
    }
    for (const [what, count] of oracle.indexes?.counts ?? []) {
      cluster.count(`indexes: ${what}`, count);
    }
    for (const [what, count] of oracle.counts) {
      cluster.count(`expiry: ${what}`, count);
    }
    cluster.count("groups");
    cluster.count("leaders", elections.count);
    for (const [outcome, count] of Object.entries(history.counts)) {
      cluster.count(`operations ${outcome}`, count);
    }
  }
  const { clock: { nowMs: simulatedMs }, counts } = cluster;
  const trace = (count: number) => cluster.trace.last(count);
  return { seed, error, simulatedMs, counts, trace };
}

function interruptWhen(cluster: Cluster, mustStop: () => boolean): void {
  cluster.clock.after(STOP_POLL_MS, () => {
    if (mustStop()) throw new Interruption();
    interruptWhen(cluster, mustStop);
  });
}

/** Finds the parts of a failing run that can be left out while it still fails. */
export async function shorten(
  { seed, simulatedMs }: Outcome,
  changes: PlanChanges = {},
): Promise<PlanChanges> {
  let shortest = changes;
  const tryWithout = async (more: PlanChanges): Promise<boolean> => {
    const next = { ...shortest, ...more };
    if ((await runSeed(seed, next)).error === null) return false;
    shortest = next;
    return true;
  };
  const plan = planOf(seed, changes);
  const safetyMs = Math.min(plan.safetyMs, simulatedMs);
  await tryWithout({ safetyMs });
  for (const fault of plan.faults.keys()) {
    await tryWithout({ without: [...shortest.without ?? [], fault] });
  }
  await tryWithout({ isQuiet: true });
  await tryWithout({ watches: 0 });
  for (let clients = 1; clients < plan.clients; clients++) {
    if (await tryWithout({ clients })) break;
  }
  return shortest;
}

/** The command that repeats a run. */
export function commandFor(
  seed: number,
  changes: PlanChanges = {},
): string {
  const {
    isQuiet,
    hasQueues,
    hasIndexes,
    hasSplits,
    safetyMs,
    heldHours,
    ...others
  } = changes;
  const options = Object.entries({
    seed,
    ...others,
    "safety-ms": safetyMs,
    "held-hours": heldHours,
  })
    .flatMap(([name, value]) =>
      value === undefined ? [] : `--${name} ${value}`
    );
  if (hasQueues) options.push("--queues");
  if (hasIndexes) options.push("--indexes");
  if (hasSplits) options.push("--splits");
  return `deno task sim ${options.join(" ")}${isQuiet ? " --no-noise" : ""}`;
}

/**
 * Load at a fixed rate. It ends after a failure like the closed loop in `cli/load.ts`.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import {
  Histogram,
  type LoadSample,
  type LoopOptions,
} from "../../cli/load.ts";

/** The maximum number of operations in flight in an open loop; it bounds the client's memory. */
const OUTSTANDING_MAX = 20_000;

/**
 * Starts operations at a fixed rate, for `forMs` or until `signal`. Latency counts from the time an
 * operation was due, so that a stall shows in every operation it delays. Timers add up to a
 * millisecond.
 */
export async function openLoop(
  issue: (n: number) => Promise<unknown>,
  options: { perSecond: number } & Pick<LoopOptions, "forMs" | "signal">,
): Promise<LoadSample> {
  const { perSecond, forMs = Infinity, signal } = options;
  const histogram = new Histogram();
  const startMs = performance.now();
  const count = Math.max(1, Math.floor(forMs * perSecond / 1000));
  const errors: unknown[] = [];
  let outstanding = 0;
  for (let n = 0; n < count && errors.length === 0 && !signal?.aborted; n++) {
    const dueMs = startMs + 1000 * n / perSecond;
    while (performance.now() < dueMs || outstanding >= OUTSTANDING_MAX) {
      // With shorter timers, the client would take CPU time from the nodes.
      await delay(Math.max(1, dueMs - performance.now()));
    }
    outstanding++;
    issue(n).then(
      () => histogram.add(performance.now() - dueMs),
      (error) => errors.push(error),
    ).finally(() => outstanding--);
  }
  while (outstanding > 0) await delay(1);
  if (errors.length > 0) throw errors[0];
  return histogram.sample();
}

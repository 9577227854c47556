/**
 * Limits how long the handlers of queues keep the event loop to themselves. A listener starts one
 * handler right after another, so a thousand handlers that compute for 20 ms each would block the
 * program for 20 seconds. No lease would be renewed in that time, and no finished job reported.
 *
 * So handlers start only within a budget of time in each iteration of the event loop. All listeners
 * of a program share that budget, because they share the event loop. Only the starts of handlers
 * are spaced out: handlers that resume together after an `await` block as one.
 *
 * @module
 */

import { setTimeout } from "../../base/time/timer.ts";
import { nextTurn } from "../transport/runtime.ts";

/**
 * After handlers have had the event loop for this time, no further handler starts in that
 * iteration.
 */
export const START_BUDGET_MS = 50;

/** When the first handler of this iteration started, by `performance.now()`; null before that. */
let firstStartMs: number | null = null;
/** The functions to call when handlers may start again. */
const waiters = new Set<() => void>();

/**
 * Returns true if a handler may start at `nowMs`. Otherwise, `retry` is called once the event loop
 * has run its timers, and has sent what the client had to send.
 */
export function claimStart(nowMs: number, retry: () => void): boolean {
  if (firstStartMs === null) {
    firstStartMs = nowMs;
    nextTurn(endIteration);
  }
  if (nowMs - firstStartMs < START_BUDGET_MS) return true;
  waiters.add(retry);
  return false;
}

function endIteration(): void {
  if (waiters.size === 0) firstStartMs = null;
  // Overdue timers run before this timer, and the requests that they make leave before `resume`.
  else setTimeout(() => nextTurn(resume));
}

function resume(): void {
  firstStartMs = null;
  const retries = [...waiters];
  waiters.clear();
  for (const retry of retries) retry();
  // Each iteration begins with another listener. Otherwise, the first listener would use up every
  // budget for as long as it has a backlog.
  const first = retries[0]!;
  if (waiters.delete(first)) waiters.add(first);
}

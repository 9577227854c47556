/**
 * The one timer that watches the deadlines of all calls, in all clients of a program. A timer for
 * each call would cost more than the rest of a short call. In return, a call ends up to
 * {@linkcode CHECK_INTERVAL_MS} after its deadline.
 *
 * The timer runs only while something is watched, so it doesn't keep an idle process alive. It is
 * an ordinary `setInterval`, which `worker_requests.ts` replaces in Cloudflare Workers.
 *
 * @module
 */

import {
  clearInterval,
  performance,
  setInterval,
  type Timer,
} from "../../base/time/timer.ts";

/** The time between two checks. */
export const CHECK_INTERVAL_MS = 25;

/** Ends the calls whose deadlines have passed. `nowMs` is `performance.now()`. */
type Check = (nowMs: number) => void;

/** A check that is this late follows a pause of the event loop. */
const PAUSE_MS_MIN = 10 * CHECK_INTERVAL_MS;

let checkedMs = 0;
const checks = new Set<Check>();
let timer: Timer | undefined;

/**
 * Calls `check` every {@linkcode CHECK_INTERVAL_MS}, until the returned function is called. A
 * caller with many deadlines, such as a pipeline, adds one check for all of them.
 *
 * @internal
 */
export function watchDeadlines(check: Check): () => void {
  if (checks.size === 0) {
    checkedMs = performance.now();
    timer = setInterval(checkAll, CHECK_INTERVAL_MS);
  }
  checks.add(check);
  return () => {
    if (checks.delete(check) && checks.size === 0) clearInterval(timer);
  };
}

function checkAll(): void {
  const nowMs = performance.now();
  // Timers run before sockets are read. After a pause, the responses that have arrived meanwhile
  // get one turn first. Otherwise, a busy program would take a healthy node for silent.
  const wasPaused = nowMs - checkedMs > PAUSE_MS_MIN;
  checkedMs = wasPaused ? Infinity : nowMs;
  if (wasPaused) return;
  for (const check of checks) check(nowMs);
}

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

/** If the last check is longer ago than this, the event loop has been blocked. */
const PAUSE_MS_MIN = 10 * CHECK_INTERVAL_MS;

let checkedMs = 0;
const checks = new Set<Check>();
let timer: Timer | undefined;
/** The checks of single deadlines, by the interval in which they become due. */
const sleeping = new Map<number, { checks: Set<Check>; stop(): void }>();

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

/**
 * Calls `onDue` once when no time is left, unless the returned function is called first. `leftAt`
 * is asked again only when the time that it has returned is over, so waiting costs no CPU time.
 *
 * @internal
 */
export function watchDeadline(
  leftAt: (nowMs: number) => number,
  onDue: () => void,
): () => void {
  const startMs = performance.now();
  let dueMs = sleepUntil(startMs + leftAt(startMs), check);
  function check(nowMs: number): void {
    const leftMs = leftAt(nowMs);
    if (leftMs > 0 && leftMs <= CHECK_INTERVAL_MS) return;
    stopSleeping(dueMs, check);
    if (leftMs <= 0) onDue();
    else dueMs = sleepUntil(nowMs + leftMs, check);
  }
  return () => stopSleeping(dueMs, check);
}

/**
 * Has `check` called regularly from shortly before `endMs` on. Returns when these calls begin,
 * which `stopSleeping` needs.
 */
function sleepUntil(endMs: number, check: Check): number {
  const dueMs = Math.floor(endMs / CHECK_INTERVAL_MS) * CHECK_INTERVAL_MS;
  if (!sleeping.has(dueMs)) {
    const checks = new Set<Check>();
    const stop = watchDeadlines((nowMs) => {
      if (nowMs >= dueMs) checks.forEach((check) => check(nowMs));
    });
    sleeping.set(dueMs, { checks, stop });
  }
  sleeping.get(dueMs)!.checks.add(check);
  return dueMs;
}

function stopSleeping(dueMs: number, check: Check): void {
  const due = sleeping.get(dueMs);
  if (!due?.checks.delete(check) || due.checks.size > 0) return;
  sleeping.delete(dueMs);
  due.stop();
}

function checkAll(): void {
  const nowMs = performance.now();
  // Timers run before sockets are read. After a pause, the responses that have arrived meanwhile
  // must be read first, so one check is skipped. Otherwise, a busy program would take a healthy
  // node for silent.
  const wasPaused = nowMs - checkedMs > PAUSE_MS_MIN;
  checkedMs = wasPaused ? Infinity : nowMs;
  if (wasPaused) return;
  for (const check of checks) check(nowMs);
}

/**
 * Keeps the leases of a program's queue listeners alive while handlers compute one after the other.
 * Handlers that resume together would otherwise block the event loop for the sum of their times,
 * and the timer that renews a lease would fire only after the last handler.
 *
 * So whenever the client has control between two handlers, it sends the renewals that are overdue.
 * It has control when a handler ends or makes a call. To get control between handlers that wait for
 * the same response, it gives each caller its result in a task of its own.
 *
 * With TLS, the runtime sends only the first write of a turn of the event loop at once. So results
 * also wait for the next turn when handlers have used up the present turn.
 *
 * The state is global, because all clients and listeners of a program share the event loop.
 *
 * @module
 */

import { setImmediate } from "./runtime.ts";

/** After handlers have had the event loop for this time, no further handler starts or resumes. */
export const TURN_MS_MAX = 50;
/** The leases are checked at most this often, so that a call costs the same with many listeners. */
const CHECK_MS = 5;
/** The longest time between two turns for which results wait for the answer to a renewal. */
const PAUSE_MS_MAX = 200;

interface Renewable {
  /** True while the latest renewal has no answer. */
  readonly isUnconfirmed: boolean;
  renewIfLate(nowMs: number): void;
}

/** The leases of all listeners. `nowMs` is by `performance.now()`, like all times here. */
export const listenerLeases = new Set<Renewable>();
/** The number of handlers that have started and not ended, in all listeners. */
export const handlers = { running: 0 };

let checkedMs = 0;
/** For each result that its caller hasn't got yet, oldest first: the function that gives it. */
const results: (() => void)[] = [];
/** The number of scheduled calls of `giveResult`. */
let tasks = 0;
/** When the first of these calls ran; null before that. */
let firstTaskMs: number | null = null;
/** True between two turns. */
let isPaused = false;

/** Writes the overdue renewals of all listeners to their sockets, before it returns. */
export function renewLateLeases(): void {
  if (listenerLeases.size === 0) return;
  const nowMs = performance.now();
  if (nowMs - checkedMs < CHECK_MS) return;
  checkedMs = nowMs;
  for (const lease of listenerLeases) lease.renewIfLate(nowMs);
}

/**
 * True if the result of a call must go through {@linkcode giveInTurn}: several handlers may wait
 * for results, or the result would overtake an earlier result.
 */
export function resultsTakeTurns(): boolean {
  return handlers.running > 1 || results.length > 0;
}

/**
 * Calls `give`, which settles the promise of a call, in a task of its own. The runtime runs all
 * microtasks between two tasks, so the caller runs up to its next wait before another one resumes.
 */
export function giveInTurn(give: () => void): void {
  results.push(give);
  if (!isPaused) scheduleTasks();
}

function scheduleTasks(): void {
  for (; tasks < results.length; tasks++) setImmediate(giveResult);
}

/** Gives the oldest result, unless the turn is used up. */
function giveResult(): void {
  const nowMs = performance.now();
  firstTaskMs ??= nowMs;
  if (nowMs - firstTaskMs < TURN_MS_MAX) {
    renewLateLeases();
    results.shift()?.();
  }
  if (--tasks > 0) return;
  firstTaskMs = null;
  if (results.length > 0) pause(performance.now() + PAUSE_MS_MAX);
}

/**
 * Leaves the event loop to timers and sockets until the leases are renewed, or until `endMs`. If
 * the next handler blocked before a renewal had its answer, the renewal would time out, and the
 * client would give up the connection that it needs for the next renewal.
 */
function pause(endMs: number): void {
  isPaused = true;
  setTimeout(() => {
    const isRenewing = [...listenerLeases].some((lease) => lease.isUnconfirmed);
    if (isRenewing && performance.now() < endMs) return pause(endMs);
    isPaused = false;
    scheduleTasks();
  });
}

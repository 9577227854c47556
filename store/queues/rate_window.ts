/**
 * The rate limit of a queue: at most `count` deliveries begin within any `perMs` milliseconds. The
 * queue's state remembers when its recent deliveries began. Their times are rounded up to a
 * hundredth of `perMs`, so the state stays small, and a delivery counts too long rather than too
 * briefly. A listener gives back a delivery that it can't start promptly, so the limit also holds
 * for the starts of jobs (`client/queues/delivery_ages.ts`).
 *
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { QueueState } from "../../proto/generated/entry.ts";
import type { RateLimit } from "../../proto/generated/kvstore.ts";
import { CLOCK_ERROR_MS_MAX } from "../eras.ts";

/** The part of a queue's state that belongs to its rate limit. */
export type RateWindow = Mutable<
  Pick<QueueState, "windowAtMs" | "windowCounts" | "term" | "closedUntilMs">
>;

/** The window is divided into this many slices, each with one count of deliveries. */
const SLICES = 100;
/**
 * After an election, a queue hands out nothing for this long, or for `perMs` if that is shorter.
 * The clock of the new leader may be ahead, so that the last deliveries of the old leader seem
 * older than they are, and the queue would exceed its limit. A listener gives back only deliveries
 * that arrive late, so it wouldn't prevent that.
 */
const NEW_TERM_PAUSE_MS_MAX = 1000;

/** Forgets all deliveries. Call it when the queue loses its rate limit. */
export function clearWindow(window: RateWindow): void {
  window.windowAtMs = [];
  window.windowCounts = [];
  window.term = 0;
  window.closedUntilMs = 0;
}

/**
 * Moves the window to the Unix time `nowMs` and the Raft term `term` of the current log entry.
 * Returns how many deliveries may begin now.
 */
export function advanceWindow(
  window: RateWindow,
  limit: RateLimit,
  { nowMs, term }: { nowMs: number; term: number },
): number {
  const pauseEndMs = nowMs + Math.min(limit.perMs, NEW_TERM_PAUSE_MS_MAX);
  // The term is 0 in a new or cleared window, which has no deliveries of an earlier leader.
  const isNewTerm = window.term !== 0 && window.term !== term;
  window.term = term;
  // A pause that would end even later is from before the clocks were set back, or before `perMs`
  // was shortened.
  if (isNewTerm || window.closedUntilMs > pauseEndMs) {
    window.closedUntilMs = pauseEndMs;
  }
  if (window.closedUntilMs <= nowMs) window.closedUntilMs = 0;
  pullBackFuture(window, sliceEndMs(limit, nowMs));
  const { windowAtMs, windowCounts } = window;
  let ended = 0;
  while ((windowAtMs[ended] ?? Infinity) + limit.perMs <= nowMs) ended++;
  if (ended > 0) {
    window.windowAtMs = windowAtMs.slice(ended);
    window.windowCounts = windowCounts.slice(ended);
  }
  if (window.closedUntilMs > 0) return 0;
  return Math.max(0, limit.count - sum(window.windowCounts));
}

/**
 * Counts deliveries that seem to lie far in the future as if they began at `atMs`. They appear when
 * the clocks are set back, or when `perMs` is shortened, and would stop the queue until their time.
 */
function pullBackFuture(window: RateWindow, atMs: number): void {
  const { windowAtMs, windowCounts } = window;
  if ((windowAtMs.at(-1) ?? 0) <= atMs + CLOCK_ERROR_MS_MAX) return;
  const first = windowAtMs.findIndex((sliceMs) => sliceMs >= atMs);
  window.windowAtMs = [...windowAtMs.slice(0, first), atMs];
  window.windowCounts = [
    ...windowCounts.slice(0, first),
    sum(windowCounts.slice(first)),
  ];
}

/** Records that `count` deliveries begin at the Unix time `nowMs`. */
export function countDeliveries(
  window: RateWindow,
  limit: RateLimit,
  { nowMs, count }: { nowMs: number; count: number },
): void {
  if (count === 0) return;
  const { windowAtMs, windowCounts } = window;
  const atMs = sliceEndMs(limit, nowMs);
  // The last slice may be later than `atMs`, if the clock of a new leader is slightly behind.
  if (windowAtMs.length > 0 && windowAtMs.at(-1)! >= atMs) {
    window.windowCounts = windowCounts.with(-1, windowCounts.at(-1)! + count);
  } else {
    window.windowAtMs = [...windowAtMs, atMs];
    window.windowCounts = [...windowCounts, count];
  }
}

/**
 * Stops counting a delivery that began at the Unix time `atMs`, because its job never started. If
 * the window has no slice for that time, as after a jump of the clocks, nothing changes.
 */
export function forgetDelivery(
  window: RateWindow,
  limit: RateLimit,
  atMs: number,
): void {
  const slice = window.windowAtMs.indexOf(sliceEndMs(limit, atMs));
  const count = window.windowCounts[slice] ?? 0;
  if (count === 0) return;
  window.windowCounts = window.windowCounts.with(slice, count - 1);
}

/** The Unix time at which a window that allows no delivery now will allow the next delivery. */
export function reopensAtMs(window: RateWindow, limit: RateLimit): number {
  const { windowAtMs, windowCounts, closedUntilMs } = window;
  let atMs = 0;
  for (let slice = 0, left = sum(windowCounts); left >= limit.count; slice++) {
    left -= windowCounts[slice]!;
    atMs = windowAtMs[slice]! + limit.perMs;
  }
  return Math.max(atMs, closedUntilMs);
}

/** The Unix time from which no delivery counts any more; 0 if the window is empty. */
export function emptiesAtMs(window: RateWindow, limit: RateLimit): number {
  const lastMs = window.windowAtMs.at(-1);
  return lastMs === undefined ? 0 : lastMs + limit.perMs;
}

function sliceEndMs({ perMs }: RateLimit, nowMs: number): number {
  const sliceMs = Math.ceil(perMs / SLICES);
  return Math.ceil(nowMs / sliceMs) * sliceMs;
}

function sum(counts: readonly number[]): number {
  let total = 0;
  for (const count of counts) total += count;
  return total;
}

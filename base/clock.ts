/**
 * Time and the event loop, behind an interface that the simulator implements, too.
 *
 * @module
 */

import { clearImmediate, setImmediate } from "node:timers";

/** Cancels a callback. Does nothing if the callback has already run. */
export type Cancel = () => void;

export interface Clock {
  /** Monotonic, from an arbitrary origin. */
  nowMs(): number;
  /** Calls `run` once, after at least `delayMs`. */
  after(delayMs: number, run: () => void): Cancel;
  /**
   * Calls `run` in the next iteration of the event loop. While such callbacks follow each other, Deno
   * 2.9 reads its sockets only after every 61st, so long work belongs to the scheduler instead.
   */
  nextIteration(run: () => void): Cancel;
}

/** The clock and the event loop of this process. */
export const SYSTEM_CLOCK: Clock = {
  nowMs: () => performance.now(),
  after(delayMs, run) {
    const timer = setTimeout(run, delayMs);
    return () => clearTimeout(timer);
  },
  nextIteration(run) {
    const immediate = setImmediate(run);
    return () => clearImmediate(immediate);
  },
};

/**
 * Time and the event loop, behind an interface that the simulator implements, too.
 *
 * @module
 */

import { nextTick } from "node:process";
import { clearImmediate, setImmediate } from "node:timers";

/** Cancels a callback. Does nothing if the callback has already run. */
export type Cancel = () => void;

export interface Clock {
  /** Monotonic, from an arbitrary origin. */
  nowMs(): number;
  /**
   * Unix time in whole milliseconds. It may jump in both directions, so no timeout depends on it.
   */
  wallMs(): number;
  /** Calls `run` once, after at least `delayMs`. */
  after(delayMs: number, run: () => void): Cancel;
  /**
   * Calls `run` in the next iteration of the event loop. While such callbacks follow each other,
   * Deno 2.9 reads its sockets only after every 61st, so long work belongs to the scheduler
   * instead.
   */
  nextIteration(run: () => void): Cancel;
  /** Calls `run` as soon as the event loop has read its sockets. */
  afterPoll(run: () => void): Cancel;
  /** Calls `run` when no promise callback is left to run; at once in a world without promises. */
  afterMicrotasks(run: () => void): void;
}

/**
 * Deno has read its sockets after this many iterations, which take 0.3 ms if they are empty. A
 * timer takes 2 ms, and fires without a read if other callbacks keep the event loop busy.
 */
const POLL_ITERATIONS = 62;

/** The clock and the event loop of this process. */
export const SYSTEM_CLOCK: Clock = {
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs, run) {
    const timer = setTimeout(run, delayMs);
    return () => clearTimeout(timer);
  },
  nextIteration(run) {
    const immediate = setImmediate(run);
    return () => clearImmediate(immediate);
  },
  afterPoll(run) {
    let left = POLL_ITERATIONS;
    let immediate = setImmediate(function next() {
      if (--left === 0) run();
      else immediate = setImmediate(next);
    });
    return () => clearImmediate(immediate);
  },
  // A tick that a microtask has scheduled runs once there are no more microtasks.
  afterMicrotasks: (run) => queueMicrotask(() => nextTick(run)),
};

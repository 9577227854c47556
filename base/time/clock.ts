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
   * Unix time in whole milliseconds. It may jump in both directions, so never measure a timeout
   * with it.
   */
  wallMs(): number;
  /** Calls `run` once, after at least `delayMs`. */
  after(delayMs: number, run: () => void): Cancel;
  /**
   * Calls `run` in the next iteration of the event loop. Don't chain such callbacks for long work:
   * while they follow each other, Deno 2.9 reads its sockets only after every 61st, which delays
   * Raft's messages. Use the scheduler instead.
   */
  nextIteration(run: () => void): Cancel;
  /** Calls `run` as soon as the event loop has read its sockets. */
  afterPoll(run: () => void): Cancel;
  /**
   * Calls `run` when no promise callback is left to run. A simulated clock, whose callers use no
   * promises, calls `run` at once.
   */
  afterMicrotasks(run: () => void): void;
}

/**
 * `afterPoll` waits for this many iterations of the event loop, within which Deno certainly reads
 * its sockets. Empty iterations take 0.3 ms together. A timer would be worse: it takes 2 ms, and
 * may fire before the sockets are read if other callbacks keep the event loop busy.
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
  // A `nextTick` callback that is scheduled from a microtask runs only after all microtasks.
  afterMicrotasks: (run) => queueMicrotask(() => nextTick(run)),
};

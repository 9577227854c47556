/**
 * The work of the witness thread of `freezes.ts`, and the layout of the memory that the thread
 * shares with the main thread.
 *
 * @module
 */

/** The slot with the milliseconds for which the witness has run. */
export const AWAKE_MS = 0;
/** The slot that is 1 once the witness counts. */
export const HAS_STARTED = 1;
/** The slot that is 1 once the witness must end. */
export const MUST_STOP = 2;
export const SLOTS = 3;
/** The witness sleeps this long between two updates of its count. */
export const STEP_MS = 200;

/**
 * Counts the time in which this thread runs, until it is told to stop. It blocks the thread,
 * because a timer of Deno 2.9.3 would wake the thread up to four times for each step.
 */
export function countAwakeTime(shared: Int32Array<SharedArrayBuffer>): void {
  let lastMs = Math.round(performance.now());
  Atomics.store(shared, HAS_STARTED, 1);
  while (Atomics.wait(shared, MUST_STOP, 0, STEP_MS) === "timed-out") {
    const nowMs = Math.round(performance.now());
    const sleptMs = nowMs - lastMs;
    lastMs = nowMs;
    // A sleep of twice the intended length means that the process didn't run.
    if (sleptMs < 2 * STEP_MS) Atomics.add(shared, AWAKE_MS, sleptMs);
  }
}

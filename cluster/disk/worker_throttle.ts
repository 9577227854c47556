/**
 * Limits the worker that regularly verifies a SQLite file (`snapshot_worker.ts`) to a share of the
 * time. Unlike a fixed number of bytes per second, a share suits every disk, and the worker slows
 * down when the machine is busy.
 *
 * @module
 */

import { VERIFY_PERCENT } from "../../base/resources/scheduler.ts";

/** The longest pause. A step seems very long if the whole process was suspended meanwhile. */
const PAUSE_MS_MAX = 30_000;

/** Memory that two threads share: 0 at first, and 1 once the work is cancelled. */
export type CancelFlag = Int32Array<SharedArrayBuffer>;

export function newCancelFlag(): CancelFlag {
  return new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
}

/** Ends the current pause of the worker, and its work. */
export function cancelWork(flag: CancelFlag): void {
  Atomics.store(flag, 0, 1);
  Atomics.notify(flag, 0);
}

/**
 * Returns a function to call after each step. The function blocks its thread for a multiple of the
 * step's time, and returns false if the work is cancelled.
 */
export function pauseAfterSteps(flag: CancelFlag): () => boolean {
  let beganMs = performance.now();
  return () => {
    const pauseMs = (performance.now() - beganMs) * (100 / VERIFY_PERCENT - 1);
    const outcome = Atomics.wait(flag, 0, 0, Math.min(pauseMs, PAUSE_MS_MAX));
    beganMs = performance.now();
    return outcome === "timed-out";
  };
}

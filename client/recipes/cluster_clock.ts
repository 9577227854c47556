/**
 * Estimates the time of the cluster, by which the keys of a cache or a mirror expire. This
 * program's own time of day may be wrong, so the estimate is the time that a node has last sent,
 * plus the time that has passed since. A _jump_ is time that has passed on this machine's wall
 * clock, but not by `performance.now()` (`transport/elapsed_time.ts`). Either the machine was
 * suspended, or its clock was set ahead.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import { skippedMs } from "../transport/elapsed_time.ts";

/**
 * The cluster's clock counts as set back only if it is this far behind the estimate. A smaller
 * difference may come from another node's clock, and following it would bring an expired key back.
 */
const STEP_MS_MIN = 1000;

/** @internal */
export class ClusterClock {
  /** The Unix time of the cluster minus `performance.now()`. */
  #offsetMs = -Infinity;
  /** The part of `skippedMs()` that the offset accounts for, because a node was asked later. */
  #skippedMs = 0;

  /** False until a node has sent its time. Until then, the estimates are -Infinity. */
  get isKnown(): boolean {
    return this.#offsetMs > -Infinity;
  }

  /**
   * An estimate of the cluster's time at a value of `elapsedMs()`. Each jump since a node was last
   * asked counts as time that has really passed.
   */
  latestAt(elapsedMs: number): number {
    return elapsedMs - this.#skippedMs + this.#offsetMs;
  }

  /**
   * When the cluster's clock will show `unixMs`, by `performance.now()`. A jump counts only after a
   * node has confirmed that the time has passed.
   */
  toMonotonic(unixMs: number): number {
    return unixMs - this.#offsetMs;
  }

  /** Reverses {@linkcode toMonotonic}. */
  fromMonotonic(atMs: number): number {
    return atMs + this.#offsetMs;
  }

  /** Call before asking a node for its Unix time, and pass the answer to the returned function. */
  ask(): (unixMs: number) => void {
    const asked = { atMs: performance.now(), skippedMs: skippedMs() };
    return (unixMs) => {
      if (asked.skippedMs < this.#skippedMs) return; // A later request has its answer already.
      this.#skippedMs = asked.skippedMs;
      const offsetMs = unixMs - performance.now();
      // The comparison is with the time of the request, because the answer may have waited long.
      const isSetBack = this.fromMonotonic(asked.atMs) - unixMs > STEP_MS_MIN;
      if (isSetBack || offsetMs > this.#offsetMs) this.#offsetMs = offsetMs;
    };
  }
}

/**
 * The time, read once for all calls that begin or end in the same turn of the event loop: with tens of
 * thousands of calls per second, reading it for each one would take 1 % of the CPU time.
 *
 * @module
 */

export class BatchClock {
  #nowMs = 0;
  #isCurrent = false;

  /** As `performance.now()`. */
  get nowMs(): number {
    if (!this.#isCurrent) {
      this.#isCurrent = true;
      this.#nowMs = performance.now();
    }
    return this.#nowMs;
  }

  /** Call at the start of each callback of the event loop that begins or ends calls. */
  expire(): void {
    this.#isCurrent = false;
  }
}

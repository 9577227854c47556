/**
 * The runs of a listener whose handlers haven't settled, and one timer for all their time limits.
 * A timer for each run would cost a large part of what a short job costs.
 *
 * @module
 */

import {
  after,
  clearTimeout,
  performance,
  type Timer,
} from "../../base/time/timer.ts";

/** What {@linkcode RunningHandlers} needs from a `HandlerRun`. */
interface Run {
  timeOut(): void;
  abort(reason: unknown): void;
}

/** All times are by `performance.now()`. */
export class RunningHandlers {
  /** When the time limit of each run ends; Infinity if it has none, or has exceeded it. */
  readonly #endsMs = new Map<Run, number>();
  #timer: Timer | undefined;
  #timerAtMs = Infinity;

  /** Call right before the handler is called. A `timeLimitMs` of 0 means no limit. */
  add(run: Run, timeLimitMs: number): void {
    const endMs = timeLimitMs ? performance.now() + timeLimitMs : Infinity;
    this.#endsMs.set(run, endMs);
    this.#wakeAt(endMs);
  }

  /** Leaves the timer running, because it also serves the next runs. */
  delete(run: Run): void {
    this.#endsMs.delete(run);
  }

  abortAll(reason: unknown): void {
    for (const run of this.#endsMs.keys()) run.abort(reason);
  }

  /** Stops the timer, which would keep the program alive. */
  close(): void {
    clearTimeout(this.#timer);
  }

  #wakeAt(atMs: number): void {
    if (atMs >= this.#timerAtMs) return;
    this.#timerAtMs = atMs;
    clearTimeout(this.#timer);
    this.#timer = after(atMs - performance.now(), () => {
      // After the event loop was blocked, the promise that a handler awaits may have been ready
      // long before its time limit. The second timer lets such a handler settle first.
      const nowMs = performance.now();
      this.#timer = after(0, () => this.#timeOutThrough(nowMs));
    });
  }

  #timeOutThrough(nowMs: number): void {
    let nextMs = this.#timerAtMs = Infinity;
    for (const [run, endMs] of this.#endsMs) {
      if (endMs > nowMs) nextMs = Math.min(nextMs, endMs);
      else {
        this.#endsMs.set(run, Infinity);
        run.timeOut();
      }
    }
    this.#wakeAt(nextMs);
  }
}

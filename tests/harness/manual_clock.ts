/**
 * A clock whose time and event loop a test controls.
 *
 * @module
 */

import { setImmediate } from "node:timers";
import {
  type Cancel,
  type Clock,
  SYSTEM_CLOCK,
} from "../../base/time/clock.ts";

export class ManualClock implements Clock {
  timeMs = 0;
  /** The delay of each timer. Timers don't advance the time. */
  readonly delaysMs: number[] = [];
  /** How often the sockets would have been read. */
  polls = 0;
  readonly afterMicrotasks = SYSTEM_CLOCK.afterMicrotasks;
  readonly #callbacks = new Set<{ run: () => void }>();

  nowMs(): number {
    return this.timeMs;
  }

  wallMs(): number {
    return Math.floor(this.timeMs);
  }

  after(delayMs: number, run: () => void): Cancel {
    this.delaysMs.push(delayMs);
    return this.nextIteration(run);
  }

  afterPoll(run: () => void): Cancel {
    return this.nextIteration(() => {
      this.polls++;
      run();
    });
  }

  nextIteration(run: () => void): Cancel {
    const callback = { run };
    this.#callbacks.add(callback);
    return () => this.#callbacks.delete(callback);
  }

  /** Runs callbacks until none is left, but at most `max`. */
  async finish(max = Infinity): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve));
    for (const callback of this.#callbacks) {
      if (max-- === 0) return;
      this.#callbacks.delete(callback);
      callback.run();
      await new Promise((resolve) => setImmediate(resolve));
    }
  }
}

/**
 * A clock for pacers, whose time and turns a test controls.
 *
 * @module
 */

import { setImmediate } from "node:timers";
import type { PacerClock } from "../../server/request_pacer.ts";

export class ManualClock implements PacerClock {
  timeMs = 0;
  /** The delay before each turn. */
  readonly breaksMs: number[] = [];
  readonly #turns: (() => void)[] = [];

  nowMs(): number {
    return this.timeMs;
  }

  after(delayMs: number, resume: () => void): void {
    this.breaksMs.push(delayMs);
    this.#turns.push(resume);
  }

  /** Runs turns until the pacer wants no more. */
  async finish(): Promise<void> {
    while (this.#turns.length > 0) {
      setImmediate(this.#turns.shift()!);
      await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
    }
  }
}

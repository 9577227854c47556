/**
 * Replaces the timers of the runtime, which the client library uses, by a clock that the test
 * advances.
 *
 * @module
 */

import { setImmediate } from "node:timers/promises";
import { realTime } from "../../base/real_time.ts";
// It sets the real timers when it is loaded, which must not happen in the middle of a test.
import "../../client/transport/node_timers.ts";

interface Timer {
  dueMs: number;
  /** Null for a timer that fires once. */
  readonly periodMs: number | null;
  readonly run: () => void;
}

export class FakeTime implements Disposable {
  readonly #timers = new Set<Timer>();
  readonly #real = { setTimeout, setInterval, clearTimeout, clearInterval };
  readonly #clientTime = { ...realTime };
  readonly #realWallMs = Date.now;
  #nowMs = 0;
  #wallLeadMs = Date.now();

  constructor() {
    const set = (repeats: boolean) => (run: () => void, ms: number) => {
      const timer = {
        dueMs: this.#nowMs + ms,
        periodMs: repeats ? ms : null,
        run,
      };
      this.#timers.add(timer);
      return timer;
    };
    const clear = (timer: Timer) => this.#timers.delete(timer);
    const fakes = {
      setTimeout: set(false),
      setInterval: set(true),
      clearTimeout: clear,
      clearInterval: clear,
    };
    Object.assign(globalThis, fakes);
    Object.assign(realTime, fakes);
    performance.now = () => this.#nowMs;
    Date.now = () => Math.floor(this.#nowMs + this.#wallLeadMs);
  }

  /** Moves only the wall clock, as a suspension of the machine does. */
  jump(ms: number): void {
    this.#wallLeadMs += ms;
  }

  /** The number of timers that are set. A real timer would keep the process alive. */
  get timers(): number {
    return this.#timers.size;
  }

  /** Fires the timers that become due, in order. Promises settle between them. */
  async advance(ms: number): Promise<void> {
    const endMs = this.#nowMs + ms;
    while (true) {
      await setImmediate();
      const [timer] = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs);
      if (timer === undefined || timer.dueMs > endMs) break;
      this.#nowMs = timer.dueMs;
      if (timer.periodMs === null) this.#timers.delete(timer);
      else timer.dueMs += timer.periodMs;
      timer.run();
    }
    this.#nowMs = endMs;
  }

  [Symbol.dispose](): void {
    Object.assign(globalThis, this.#real);
    Object.assign(realTime, this.#clientTime);
    Date.now = this.#realWallMs;
    Reflect.deleteProperty(performance, "now");
  }
}

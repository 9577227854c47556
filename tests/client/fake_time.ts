/**
 * Replaces the timers and clocks of the runtime by a clock that the test advances. No timeout then
 * expires merely because the machine is slow.
 *
 * @module
 */

import { setImmediate, setTimeout as realDelay } from "node:timers/promises";
import { realTime } from "../../base/time/real_time.ts";
// It sets the real timers when it is loaded, which must not happen in the middle of a test.
import "../../client/transport/node_timers.ts";

interface Timer {
  dueMs: number;
  /** Null for a timer that fires once. */
  readonly periodMs: number | null;
  readonly run: () => void;
  unref(): Timer;
}

/** How far `advanceWhile` moves the clock before the sockets are read again. */
const STEP_MS = 5;
/** `advanceWhile` gives up after this much simulated time. */
const WAIT_MS_MAX = 60_000;

export class FakeTime implements Disposable {
  readonly #timers = new Set<Timer>();
  readonly #real = { setTimeout, setInterval, clearTimeout, clearInterval };
  readonly #clientTime = { ...realTime };
  readonly #RealDate = Date;
  readonly #realWallMs = Date.now;
  #nowMs = 0;
  #wallLeadMs = Date.now();

  constructor() {
    const set = (repeats: boolean) => (run: () => void, ms: number) => {
      const timer: Timer = {
        dueMs: this.#nowMs + ms,
        periodMs: repeats ? ms : null,
        run,
        unref: () => timer,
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
    // grpc-js reads the time with `new Date()`, which doesn't call `Date.now`.
    globalThis.Date = new Proxy(Date, {
      construct: (RealDate, args) =>
        Reflect.construct(RealDate, args.length > 0 ? args : [Date.now()]),
    });
  }

  /** Moves only the wall clock, as a suspension of the machine does. */
  jump(ms: number): void {
    this.#wallLeadMs += ms;
  }

  /** Moves the clock without firing a timer, as code that blocks the event loop does. */
  block(ms: number): void {
    this.#nowMs += ms;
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
      this.#nowMs = Math.max(this.#nowMs, timer.dueMs);
      if (timer.periodMs === null) this.#timers.delete(timer);
      else timer.dueMs += timer.periodMs;
      timer.run();
    }
    this.#nowMs = Math.max(this.#nowMs, endMs);
  }

  /**
   * Advances the clock in small steps while a condition holds. The sockets are read between the
   * steps, so a round trip within the process takes a few steps, however slow the machine is.
   */
  async advanceWhile(condition: () => boolean): Promise<void> {
    for (let ms = 0; ms < WAIT_MS_MAX; ms += STEP_MS) {
      await realDelay(1);
      if (!condition()) return;
      await this.advance(STEP_MS);
    }
    throw new Error(`After ${WAIT_MS_MAX} simulated ms, still: ${condition}`);
  }

  /** Advances the clock in the same steps until a promise settles, and returns its result. */
  async advanceUntil<T>(promise: Promise<T>): Promise<T> {
    let isPending = true;
    void Promise.allSettled([promise]).then(() => isPending = false);
    await this.advanceWhile(() => isPending);
    return promise;
  }

  [Symbol.dispose](): void {
    Object.assign(globalThis, this.#real);
    Object.assign(realTime, this.#clientTime);
    globalThis.Date = this.#RealDate;
    Date.now = this.#realWallMs;
    Reflect.deleteProperty(performance, "now");
  }
}

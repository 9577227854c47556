/**
 * The timers and clocks of the client, which fake timers don't affect (`real_time.ts`). The client
 * imports them in place of the globals with the same names.
 *
 * @module
 */

import { realTime } from "./real_time.ts";

/** What the functions that start a timer return. */
export type Timer = ReturnType<typeof realTime.setTimeout>;

// Browsers refuse to run these four functions as methods of another object, hence `call`.

export function setTimeout(run: () => void, delayMs = 0): Timer {
  return realTime.setTimeout.call(undefined, run, delayMs);
}

export function clearTimeout(timer: Timer | undefined): void {
  realTime.clearTimeout.call(undefined, timer);
}

export function setInterval(run: () => void, everyMs: number): Timer {
  return realTime.setInterval.call(undefined, run, everyMs);
}

export function clearInterval(timer: Timer | undefined): void {
  realTime.clearInterval.call(undefined, timer);
}

export function queueMicrotask(run: () => void): void {
  void Promise.resolve().then(run);
}

export const performance = { now: (): number => realTime.performance.now() };

/** The Unix time in milliseconds, like `Date.now()`. */
export function wallClockMs(): number {
  return realTime.Date.now();
}

/** `setTimeout` fires immediately if the delay is longer. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Like `setTimeout`, but never fires if the delay is longer than {@linkcode TIMER_MS_MAX}. */
export function after(
  delayMs: number,
  run: () => void,
): Timer | undefined {
  if (delayMs > TIMER_MS_MAX) return undefined;
  return setTimeout(run, Math.max(0, delayMs));
}

/** Resolves after this time, or as soon as the signal is aborted. It never rejects. */
export function delay(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const timer = after(ms, done);
    signal?.addEventListener("abort", done);
    if (signal?.aborted) done();
  });
}

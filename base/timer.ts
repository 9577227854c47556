/**
 * A timer for delays that users choose, and that may exceed the 24 days that `setTimeout` supports.
 *
 * @module
 */

/** `setTimeout` fires immediately if the delay is longer. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Like `setTimeout`, but never fires if the delay is longer than {@linkcode TIMER_MS_MAX}. */
export function after(
  delayMs: number,
  run: () => void,
): ReturnType<typeof setTimeout> | undefined {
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

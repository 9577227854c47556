/**
 * Timeouts of any length: programs choose them, and `setTimeout` only supports 24 days.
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

/**
 * Waits for a promise until a timeout or an abort, which don't cancel the operation behind it.
 *
 * @throws the error that `late` returns after the timeout, or the reason of the abort.
 */
export async function withTimeout<T>(
  promise: Promise<T>,
  { timeoutMs, signal, late }: {
    timeoutMs: number;
    signal: AbortSignal | undefined;
    late: () => Error;
  },
): Promise<T> {
  const end = Promise.withResolvers<never>();
  const timer = after(timeoutMs, () => end.reject(late()));
  const abort = () => end.reject(signal?.reason);
  signal?.addEventListener("abort", abort);
  if (signal?.aborted) abort();
  try {
    return await Promise.race([promise, end.promise]);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

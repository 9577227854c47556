/**
 * A timeout for a step of a test.
 *
 * @module
 */

import { after } from "../../base/time/timer.ts";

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

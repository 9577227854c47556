/**
 * Combines abort signals without `AbortSignal.any`, which Vercel's edge runtime lacks.
 *
 * @module
 */

/**
 * For each signal, the controllers that are aborted with it. They share one listener, because Node
 * warns of a leak if a signal has more than ten listeners.
 */
const followers = new WeakMap<AbortSignal, Set<AbortController>>();

/**
 * Aborts `controller` with the reason of `signal`, as soon as `signal` is aborted. Returns a
 * function that ends the forwarding. Call that function if `signal` may outlive the work, as a
 * program's signal may: until then, `signal` keeps the controller in memory.
 */
export function forwardAbort(
  signal: AbortSignal | undefined,
  controller: AbortController,
): () => void {
  if (signal?.aborted) controller.abort(signal.reason);
  if (signal === undefined || signal.aborted) return () => {};
  const controllers = followers.get(signal) ?? new Set();
  followers.set(signal, controllers.add(controller));
  // A signal ignores a listener that it already has.
  signal.addEventListener("abort", abortFollowers);
  return () => {
    controllers.delete(controller);
    if (controllers.size > 0) return;
    signal.removeEventListener("abort", abortFollowers);
  };
}

/**
 * Returns a signal that is aborted with the first of `signals`. They keep the new signal in memory,
 * so use {@linkcode forwardAbort} for signals that live longer than the work.
 */
export function anySignal(signals: readonly AbortSignal[]): AbortSignal {
  const controller = new AbortController();
  for (const signal of signals) forwardAbort(signal, controller);
  return controller.signal;
}

function abortFollowers(this: AbortSignal): void {
  for (const controller of followers.get(this)!) controller.abort(this.reason);
}

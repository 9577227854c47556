/**
 * Follows and combines abort signals, without `AbortSignal.any`, which Vercel's edge runtime lacks.
 *
 * @module
 */

/**
 * For each signal, the functions that are called at its abort. They share one listener, because
 * Node warns of a leak if a signal has more than ten listeners, and because adding a listener
 * searches all others.
 */
const followers = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `follow` when the signal is aborted, unless the returned function is called before. */
export function onAbort(signal: AbortSignal, follow: () => void): () => void {
  const all = followers.get(signal) ?? new Set();
  followers.set(signal, all.add(follow));
  // A signal ignores a listener that it already has.
  signal.addEventListener("abort", callFollowers);
  return () => {
    all.delete(follow);
    if (all.size === 0) signal.removeEventListener("abort", callFollowers);
  };
}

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
  return onAbort(signal, () => controller.abort(signal.reason));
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

function callFollowers(this: AbortSignal): void {
  for (const follow of followers.get(this)!) follow();
}

/**
 * Lets the concurrent requests of a Cloudflare Worker share a client. In workerd, the runtime of
 * Workers, each timer and each `fetch` belongs to the request that started it, and silently ends
 * with that request. A request that waits without a timer or I/O of its own counts as hung.
 *
 * The bundle for the web uses the timers of this module in place of the global timers. In other
 * runtimes, they are the global timers.
 *
 * @module
 */

export const IS_WORKER: boolean =
  globalThis.navigator?.userAgent === "Cloudflare-Workers";
/** The globals, from before a program's tests could replace them with fakes. */
const {
  setTimeout: startOnce,
  setInterval: startRepeated,
  clearTimeout: stop,
} = globalThis;
/** How often a waiting request runs the timers of requests that have ended. */
const POLL_MS = 25;

/**
 * The longest time for work that one request does for others, such as the search for a node.
 * Cloudflare ends a request 30 s after its response, and with it the work. Other requests that
 * still waited for the work would wait for ever.
 */
export const SHARED_WORK_MS_MAX: number = IS_WORKER ? 20_000 : Infinity;

interface Timer {
  dueMs: number;
  readonly everyMs: number | null;
  readonly run: () => void;
}

/** The timers of all requests. Any request that is still running may fire them. */
const timers = new Set<Timer>();
/**
 * Counts the unsettled promises that {@linkcode attend} has got from the running request. One
 * polling timer serves them all. It is reset in the next microtask, before another request runs.
 */
let awaited: { count: number } | null = null;

/** The name `cloudflare:workers` is computed, so that bundlers don't try to resolve the import. */
const WORKERS_MODULE = ["cloudflare", "workers"].join(":");
let workers: { waitUntil(work: Promise<unknown>): void } | undefined;

/**
 * In a Worker, keeps the running request alive until the work is done, even after its response.
 * Otherwise, the work would silently end, although other requests may wait for it.
 */
export function keepRequestAlive(work: Promise<unknown>): void {
  if (!IS_WORKER) return;
  const done = work.catch(() => {});
  if (workers) return workers.waitUntil(done);
  import(/* webpackIgnore: true */ /* @vite-ignore */ WORKERS_MODULE)
    .then((module) => (workers = module).waitUntil(done));
}

/**
 * Call it for a promise that the running request will await, and that another request may settle.
 * In a Worker, the running request then polls with a timer of its own until the promise is settled.
 * Without that timer, workerd would cancel the request as hung. Elsewhere, it does nothing.
 */
export function attend<T>(result: Promise<T>): Promise<T> {
  if (!IS_WORKER) return result;
  if (awaited === null) {
    const created = awaited = { count: 0 };
    queueMicrotask(() => awaited = null);
    poll(() => created.count > 0);
  }
  const mine = awaited;
  mine.count++;
  return result.finally(() => mine.count--);
}

/**
 * Runs the due timers of all requests, again and again while `goesOn` returns true. It uses a real
 * timer of the running request, so a timer still fires if the request that set it has ended.
 */
function poll(goesOn: () => boolean, firstMs = POLL_MS): void {
  startOnce(() => {
    const nowMs = performance.now();
    for (const timer of timers) {
      if (timer.dueMs > nowMs) continue;
      if (timer.everyMs === null) timers.delete(timer);
      else timer.dueMs = nowMs + timer.everyMs;
      timer.run();
    }
    if (goesOn()) poll(goesOn);
  }, Math.min(firstMs, POLL_MS));
}

/** Makes the replacement of a global function that starts a timer. */
function starter({ repeats }: { repeats: boolean }) {
  return (run: () => void, ms = 0): unknown => {
    if (!IS_WORKER) return (repeats ? startRepeated : startOnce)(run, ms);
    const everyMs = repeats ? ms : null;
    const timer = { dueMs: performance.now() + ms, everyMs, run };
    timers.add(timer);
    poll(() => timers.has(timer), ms);
    return timer;
  };
}

export const setTimeout = /* @__PURE__ */ starter({ repeats: false });
export const setInterval = /* @__PURE__ */ starter({ repeats: true });

/**
 * Cancels a timer of this module. In a Worker, timers are objects, because workerd numbers its
 * timers per request: another request would cancel the wrong timer with that number.
 */
export function clearTimeout(timer: Timer | number | undefined): void {
  if (IS_WORKER) timers.delete(timer as Timer);
  else stop(timer as number);
}

export { clearTimeout as clearInterval };

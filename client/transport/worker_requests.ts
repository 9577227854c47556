/**
 * Lets the concurrent requests of a Cloudflare Worker share a client. In workerd, each timer and
 * each `fetch` belongs to the request that started it, and silently ends with that request. A
 * request that waits without a timer or I/O of its own counts as hung.
 *
 * The bundle for the web uses the timers of this module in place of the global timers. In other
 * runtimes, they are the global timers.
 *
 * @module
 */

const IS_WORKER = globalThis.navigator?.userAgent === "Cloudflare-Workers";
/** How often a waiting request runs the timers of requests that have ended. */
const POLL_MS = 25;

/**
 * Cloudflare ends a request 30 s after its response. Whoever still waited for its work would wait
 * forever.
 */
export const SHARED_WORK_MS_MAX: number = IS_WORKER ? 20_000 : Infinity;

interface Timer {
  dueMs: number;
  readonly everyMs: number | null;
  readonly run: () => void;
}

const timers = new Set<Timer>();
/** The promises that the running request has got since its last microtask. They share one timer. */
let awaited: { count: number } | null = null;

/** In a variable, so that bundlers leave the import alone. */
const WORKERS_MODULE = ["cloudflare", "workers"].join(":");
let workers: { waitUntil(work: Promise<unknown>): void } | undefined;

/**
 * The running request goes on until the work is done, because other requests may depend on the
 * work.
 */
export function keepRequestAlive(work: Promise<unknown>): void {
  if (!IS_WORKER) return;
  const done = work.catch(() => {});
  if (workers) return workers.waitUntil(done);
  import(/* webpackIgnore: true */ /* @vite-ignore */ WORKERS_MODULE)
    .then((module) => (workers = module).waitUntil(done));
}

/**
 * Returns a promise that the running request will wait for, and that another request may settle.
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

/** Runs the due timers of all requests, on a timer of the running request. */
function poll(goesOn: () => boolean, firstMs = POLL_MS): void {
  globalThis.setTimeout(() => {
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

function starter(name: "setTimeout" | "setInterval") {
  return (run: () => void, ms = 0): unknown => {
    if (!IS_WORKER) return globalThis[name](run, ms);
    const everyMs = name === "setInterval" ? ms : null;
    const timer = { dueMs: performance.now() + ms, everyMs, run };
    timers.add(timer);
    poll(() => timers.has(timer), ms);
    return timer;
  };
}

export const setTimeout = /* @__PURE__ */ starter("setTimeout");
export const setInterval = /* @__PURE__ */ starter("setInterval");

/** In workerd, the number of a global timer would name a different timer in each request. */
export function clearTimeout(timer: Timer | number | undefined): void {
  if (IS_WORKER) timers.delete(timer as Timer);
  else globalThis.clearTimeout(timer as number);
}

export { clearTimeout as clearInterval };

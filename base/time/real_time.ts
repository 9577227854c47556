/**
 * The timers and clocks of the runtime, as they were when the client was loaded. A program's tests
 * may replace the globals with fakes, but the cluster goes on in real time. With fake timers, calls
 * would never time out and leases would not be renewed, and `close` could not stop a real timer.
 *
 * @module
 */

/**
 * Use it through `timer.ts`. On Node, Bun and Deno, `client/transport/node_timers.ts` replaces its
 * members.
 */
export const realTime = {
  setTimeout,
  clearTimeout,
  setInterval,
  clearInterval,
  performance: performance as { now(): number },
  Date: Date as { now(): number },
};

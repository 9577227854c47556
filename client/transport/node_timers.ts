/**
 * Gives the client the timers of Node's own modules. These timers are real even if a test has
 * replaced the globals before it loads the client, as Jest does with `enableGlobally`.
 *
 * @module
 */

import { performance } from "node:perf_hooks";
import * as timers from "node:timers";
import { realTime } from "../../base/time/real_time.ts";

// The functions are copied, because Vitest and `node:test` also replace them in `node:timers`.
export const { setImmediate, clearImmediate } = timers;
const { setTimeout, clearTimeout, setInterval, clearInterval } = timers;

Object.assign(realTime, {
  setTimeout,
  clearTimeout,
  setInterval,
  clearInterval,
  performance,
});

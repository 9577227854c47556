/**
 * Runs V8's garbage collector, for processes that must stay smaller than V8 would keep them.
 *
 * @module
 */

import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

let collect: (() => void) | undefined;

/** Collects all garbage of the heap. The thread stands still meanwhile. */
export function collectGarbage(): void {
  // The process may have been started without `--expose-gc`. Setting the flag now only affects
  // new contexts, so the function `gc` comes from a new context.
  if (collect === undefined) setFlagsFromString("--expose-gc");
  (collect ??= runInNewContext("gc") as () => void)();
}

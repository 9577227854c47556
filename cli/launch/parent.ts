/**
 * Stops a process when its wrapper has gone. A wrapper forwards signals, but can't forward SIGKILL,
 * and an orphaned node would keep its port and its data directory.
 *
 * @module
 */

import { PARENT_POLL_MS, PARENT_VARIABLE } from "./node_flags.ts";
import { readVariable } from "../terminal.ts";

/** The process that adopts orphans. */
const INIT_PID = 1;

/** If a wrapper has started this process, sends it SIGTERM as soon as the wrapper has exited. */
export function stopWithParent(): void {
  const wrapper = readVariable(PARENT_VARIABLE);
  if (wrapper === undefined) return;
  // It doesn't apply to the programs that `dkv lock` runs.
  Deno.env.delete(PARENT_VARIABLE);
  // The parent isn't always the wrapper: `deno` may be a script that starts the real one.
  const parent = Deno.ppid;
  const wasOrphaned = parent === INIT_PID && Number(wrapper) > INIT_PID;
  const timer = setInterval(() => {
    if (Deno.ppid === parent && !wasOrphaned) return;
    clearInterval(timer);
    Deno.kill(Deno.pid, "SIGTERM");
  }, PARENT_POLL_MS);
  Deno.unrefTimer(timer);
}

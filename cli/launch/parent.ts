/**
 * Stops a process when its wrapper has gone: the parent that runs it, such as a launcher. A wrapper
 * forwards signals, but can't forward SIGKILL, and an orphaned node would keep its port and its
 * data directory.
 *
 * @module
 */

import { PARENT_POLL_MS, PARENT_VARIABLE } from "./node_flags.ts";
import { ignoreCtrlZ } from "./suspend.ts";
import { readVariable } from "../terminal.ts";

/** The process that adopts orphans. */
const INIT_PID = 1;
/** What the tasks in `deno.json` pass as the wrapper, because they can't name their process id. */
const DENO_TASK = "0";

/**
 * If a wrapper has started this process, the process sends SIGTERM to itself as soon as the wrapper
 * has exited. `deno task` keeps running after Ctrl-Z, so under that wrapper, this process ignores
 * Ctrl-Z, too. Otherwise, the terminal would show no prompt, and wouldn't react to Ctrl-C.
 */
export function stopWithParent(): void {
  const wrapper = readVariable(PARENT_VARIABLE);
  if (wrapper === undefined) return;
  if (wrapper === DENO_TASK) ignoreCtrlZ();
  // Remove the variable, so that the programs that `dkv lock` runs don't inherit it.
  Deno.env.delete(PARENT_VARIABLE);
  // Watch for a change of the parent, instead of comparing it with the wrapper: `deno` may be a
  // script between the two. If the parent is init already, the wrapper has exited before this
  // check.
  const parent = Deno.ppid;
  const wasOrphaned = parent === INIT_PID && Number(wrapper) > INIT_PID;
  const timer = setInterval(() => {
    if (Deno.ppid === parent && !wasOrphaned) return;
    clearInterval(timer);
    Deno.kill(Deno.pid, "SIGTERM");
  }, PARENT_POLL_MS);
  Deno.unrefTimer(timer);
}

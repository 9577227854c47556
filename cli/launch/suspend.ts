/**
 * Keeps Ctrl-Z from freezing a terminal. `deno task` of Deno 2.9.3 catches SIGTSTP and keeps
 * running, so the shell shows no prompt. If the task's program were suspended, it couldn't react to
 * Ctrl-C either. So `parent.ts` makes such a program ignore Ctrl-Z.
 *
 * @module
 */

/** For kill(2), all processes of the terminal's job. */
const OWN_PROCESS_GROUP = 0;

/** Lets this process and its children keep running after Ctrl-Z. */
export function ignoreCtrlZ(): void {
  if (Deno.build.os === "windows") return;
  Deno.addSignalListener("SIGTSTP", () => {
    // Without this permission, a process can send no signals, and has no children either.
    const { state } = Deno.permissions.querySync({ name: "run" });
    if (state === "granted") Deno.kill(OWN_PROCESS_GROUP, "SIGCONT");
  });
}

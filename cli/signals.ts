/**
 * The signals that stop a command: SIGINT (Ctrl-C), SIGTERM, and SIGHUP.
 *
 * A shell sends SIGHUP to its jobs at a logout. It stops only a command that prints to a terminal.
 * `nohup` takes the terminal from the output, but can't protect the command by itself, because Deno
 * and Node don't keep the setting that ignores the signal.
 *
 * @module
 */

/** Calls `listener` for each signal that stops a command, until the result is disposed of. */
export function onStop(listener: (signal: Deno.Signal) => void): Disposable {
  const listeners = new DisposableStack();
  listeners.use(ignoreHangupWithoutTerminal());
  const hangup = hasTerminal() ? ["SIGHUP"] as const : [];
  for (const signal of ["SIGINT", "SIGTERM", ...hangup] as const) {
    listeners.use(listen(signal, () => listener(signal)));
  }
  return listeners;
}

/** Lasts until the result is disposed of. Null if the command has a terminal. */
export function ignoreHangupWithoutTerminal(): Disposable | null {
  return hasTerminal() ? null : listen("SIGHUP", () => {});
}

/** Ask before the signal: a terminal that has hung up no longer counts as one. */
function hasTerminal(): boolean {
  return Deno.stdout.isTerminal() || Deno.stderr.isTerminal();
}

function listen(signal: Deno.Signal, listener: () => void): Disposable {
  Deno.addSignalListener(signal, listener);
  return {
    [Symbol.dispose]: () => Deno.removeSignalListener(signal, listener),
  };
}

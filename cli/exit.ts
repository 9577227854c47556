/**
 * How a command ends: its exit codes, and the errors that lead to them.
 *
 * @module
 */

import { note } from "./terminal.ts";

/** Exit codes. After a signal it is 128 plus the signal's number, as in a shell. */
export const EXIT = {
  done: 0,
  /** Also used if a condition did not hold, and by `dkv node` if the node failed. */
  notFound: 1,
  usage: 2,
  unreachable: 3,
  error: 4,
  /**
   * From `dkv status` if the cluster doesn't accept writes, or `--wait` has run out. From
   * `dkv verify` if a node doesn't respond.
   */
  unavailable: 5,
  hungUp: 129,
  interrupted: 130,
  terminated: 143,
} as const;

/** Invalid arguments: exit code 2. */
export class UsageError extends Error {
  override name = "UsageError";
  /** The command whose help explains the mistake; empty for the general help. */
  command = "";
}

/** The arguments are valid, but the command can't be carried out: exit code 4. */
export class CommandError extends Error {
  override name = "CommandError";
}

/** The exit code after a signal. */
export function exitCodeOf(signal: Deno.Signal): number {
  if (signal === "SIGHUP") return EXIT.hungUp;
  return signal === "SIGINT" ? EXIT.interrupted : EXIT.terminated;
}

/** Reports that something was not found, and returns that exit code. */
export function notFound(message: string): number {
  note(`dkv: ${message}`);
  return EXIT.notFound;
}

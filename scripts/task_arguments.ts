/**
 * The command line of a task with subcommands.
 *
 * @module
 */

import { taskArgs } from "../cli/arguments.ts";

/** Splits the arguments of a task into its subcommand, if there is one, and the rest. */
export function subcommandOf(
  all: readonly string[],
): { name?: string; args: readonly string[] } {
  const [name = "-", ...rest] = taskArgs(all);
  return name.startsWith("-")
    ? { args: taskArgs(all) }
    : { name, args: taskArgs(rest) };
}

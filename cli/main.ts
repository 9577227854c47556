/**
 * The `dkv` command, with all of its commands.
 *
 *     dkv node --id node1 --config config/nodes.json --data data/node1
 *     dkv put greeting hello
 *     dkv
 *
 * @module
 */

import { COMMANDS } from "./commands/all.ts";
import { stopWithParent } from "./launch/parent.ts";
import { runCommandLine } from "./run.ts";

/** Runs a command line, prints an error if there is one, and returns the exit code. */
export function main(args: readonly string[]): Promise<number> {
  stopWithParent();
  return runCommandLine(args, COMMANDS);
}

if (import.meta.main) Deno.exit(await main(Deno.args));

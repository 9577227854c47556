/**
 * Starts the programs of the package `dkv` from Node or Bun, with the Deno that npm has installed
 * for it.
 *
 * @module
 */

import { createRequire } from "node:module";
import { DkvError } from "../../base/errors.ts";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";

/**
 * The path of Deno. The function works even if npm was not allowed to run install scripts.
 *
 * @throws {DkvError} RUNTIME_UNSUPPORTED if Deno isn't installed
 */
export function findDeno(root: string): string {
  try {
    const { runInstall }: { runInstall(): string } = createRequire(root)(
      "deno/install_api.cjs",
    );
    return runInstall();
  } catch (cause) {
    throw new DkvError(
      "RUNTIME_UNSUPPORTED",
      "The package deno, which runs the nodes and most commands, is missing. " +
        "Install dkv without --omit=optional, on a system that Deno supports (not Alpine)",
      { cause },
    );
  }
}

/**
 * The arguments of Deno that precede a program. `root` is the folder of the package, with a final
 * slash.
 */
export function runArguments(root: string, permissionSet: string): string[] {
  return [
    ...["run", "--quiet", "--no-prompt", "--cached-only"],
    `--config=${root}deno.json`,
    `--permission-set=${permissionSet}`,
    `--v8-flags=${NODE_V8_FLAGS}`,
  ];
}

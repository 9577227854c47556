/**
 * Runs the load of a benchmark in a process of its own.
 *
 * @module
 */

import { assert } from "@std/assert";
import { outcomeOf } from "../../tests/harness/outcome.ts";

/** Runs a module as a program, and returns its output. Throws if the program fails. */
export async function runProgram(
  url: string,
  args: readonly string[],
): Promise<string> {
  const { success, stdout, stderr } = await outcomeOf([
    ...["run", "-q", "--lock", "--frozen", "-P=test", url],
    ...args,
  ]);
  assert(success, stderr);
  return stdout;
}

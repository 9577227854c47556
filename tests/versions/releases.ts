/**
 * The code of the previous release, from the history of this repository.
 *
 * @module
 */

import { assert } from "@std/assert";
import { ROOT } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";
import { missingProgram } from "../harness/programs.ts";

export const PREVIOUS = {
  release: "0.1.0",
  commit: "13a1797add6479a984f601be0061c3bbc7cc2f3e",
} as const;

/** Returns false if the release isn't available, as in a shallow clone. */
export async function checkOutPrevious(path: string): Promise<boolean> {
  const git = async (...args: string[]) =>
    (await outcomeOf(args, { command: "git" })).success;
  if (missingProgram("git") || !await git("cat-file", "-e", PREVIOUS.commit)) {
    return false;
  }
  assert(await git("clone", "--shared", "--no-checkout", ROOT, path));
  assert(await git("-C", path, "checkout", PREVIOUS.commit));
  return true;
}

/**
 * Runs a command, usually `deno` in the checkout, and returns its output, for tests of tasks and programs.
 *
 * @module
 */

import { assertMatch } from "@std/assert";
import { ROOT } from "./needs.ts";

/** The exit code and the output of a process. */
export interface Outcome {
  readonly code: number;
  /** True if the code is 0. */
  readonly success: boolean;
  readonly stdout: string;
  readonly stderr: string;
}

/** Where and how a command runs. */
export interface OutcomeOptions {
  readonly env?: Readonly<Record<string, string>>;
  /** Default: the checkout. */
  readonly cwd?: string;
  /** Default: `deno`. */
  readonly command?: string;
}

/** Runs `deno`, or another command, with these arguments and without standard input. */
export async function outcomeOf(
  args: readonly string[],
  { env = {}, cwd = ROOT, command = "deno" }: OutcomeOptions = {},
): Promise<Outcome> {
  const { code, success, stdout, stderr } = await new Deno.Command(command, {
    args: [...args],
    cwd,
    env,
    stdin: "null",
    stdout: "piped",
    stderr: "piped",
  }).output();
  const decoder = new TextDecoder();
  return {
    code,
    success,
    stdout: decoder.decode(stdout),
    stderr: decoder.decode(stderr),
  };
}

/**
 * Returns true if the process failed because packages couldn't be downloaded, and reports that as
 * an ignored step. Fails the test if the process failed for another reason.
 */
export async function cannotFetch(
  t: Deno.TestContext,
  { success, stderr }: Pick<Outcome, "success" | "stderr">,
): Promise<boolean> {
  if (success) return false;
  assertMatch(stderr, /error sending request|\bdns error\b/);
  const [why] = stderr.trim().split("\n");
  const name = `(ignored: packages can't be downloaded: ${why})`;
  await t.step({ name, ignore: true, fn: () => {} });
  return true;
}

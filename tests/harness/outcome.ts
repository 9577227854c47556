/**
 * Runs a command, usually `deno` in the checkout, and returns its output, for tests of tasks and
 * programs.
 *
 * @module
 */

import { assertMatch } from "@std/assert";
import { ROOT } from "./needs.ts";
import { Buffer } from "node:buffer";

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
  /** Standard input. Default: none. */
  readonly input?: string | Uint8Array | undefined;
  /** Default: the checkout. */
  readonly cwd?: string;
  /** Default: `deno`. */
  readonly command?: string;
}

/**
 * Starts `deno`, or another command. With `input`, its standard input is a pipe, which the caller
 * writes to.
 */
export function spawn(
  args: readonly string[],
  { env = {}, cwd = ROOT, command = Deno.execPath(), input }: OutcomeOptions =
    {},
): Deno.ChildProcess {
  return new Deno.Command(command, {
    args: [...args],
    cwd,
    env,
    stdin: input === undefined ? "null" : "piped",
    stdout: "piped",
    stderr: "piped",
  }).spawn();
}

/** Runs `deno`, or another command, to its end. */
export async function rawOutcomeOf(
  args: readonly string[],
  options: OutcomeOptions = {},
): Promise<Deno.CommandOutput> {
  const child = spawn(args, options);
  if (options.input !== undefined) {
    // The command may exit before it has read everything.
    new Blob([Buffer.from(options.input)]).stream().pipeTo(child.stdin).catch(
      () => {},
    );
  }
  return await child.output();
}

/** Like {@linkcode rawOutcomeOf}, with the output as text. */
export async function outcomeOf(
  args: readonly string[],
  options: OutcomeOptions = {},
): Promise<Outcome> {
  const { code, success, stdout, stderr } = await rawOutcomeOf(args, options);
  const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);
  return { code, success, stdout: text(stdout), stderr: text(stderr) };
}

/**
 * Returns the standard output of a command. Throws if it fails, but no failed assertion:
 * `eventually` may repeat it.
 */
export async function outputOf(
  args: readonly string[],
  options: OutcomeOptions = {},
): Promise<string> {
  const { code, stdout, stderr } = await outcomeOf(args, options);
  if (code === 0) return stdout;
  const line = [options.command ?? "deno", ...args].join(" ");
  throw new Error(`${line}: exit code ${code}\n${stdout}${stderr}`);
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

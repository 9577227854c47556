/**
 * Lets a launcher replace itself with a program, so that the launcher doesn't stay in memory only
 * to wait for a child. Deno has no execve(2), so the shell script `exec.sh` starts the program
 * instead:
 *
 * ```text
 *   process 1   sh exec.sh ──┬──────────────▲── exec ──▶ the program
 *   process 2                └── launcher ──┘ prints a script, and exits with EXEC_CODE
 * ```
 *
 * The program has the process id that the user has started, so nobody needs to forward its signals
 * or its exit code. This module also runs on Node.js, in the command of the npm package.
 *
 * The price: `deno task node` and the npm package's `dkv node` need `sh`.
 *
 * @module
 */

/** `exec.sh` sets this variable for the launcher. */
export const EXEC_VARIABLE = "DKV_EXEC";

/** The exit code by which a launcher says that its output is an {@linkcode execScript}. */
export const EXEC_CODE = 100;

/** The script that replaces a shell with `command`, with more variables and without input. */
export function execScript(
  command: readonly string[],
  variables: Readonly<Record<string, string>>,
): string {
  const lines = Object.entries(variables)
    .map(([name, value]) => `export ${name}=${quoteForShell(value)}`);
  lines.push(`exec ${command.map(quoteForShell).join(" ")} </dev/null`);
  return lines.join("\n");
}

/** Quotes a word if sh would otherwise split or expand it. */
export function quoteForShell(word: string): string {
  if (/^[\w=:,./-]+$/.test(word)) return word;
  return `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Runs golden scripts. These are text files with blocks of commands, followed by `----` and their
 * expected output. `REWRITE=1` replaces the expected output with the actual output, to be reviewed
 * in the diff.
 *
 * ```text
 * # A single voter becomes leader when its vote is on disk.
 * campaign 1
 * ----
 * 1: role leader term=1
 * ```
 *
 * @module
 */

import { fail } from "@std/assert";

/** A command: a name, followed by words and `key=value` options. */
export interface Command {
  readonly name: string;
  readonly words: readonly string[];
  readonly options: ReadonlyMap<string, string>;
}

/** Runs a command and returns the lines of its output. */
export type Handle = (command: Command) => readonly string[];

/**
 * Registers a test for each script. Without permission to read the folder, the tests are ignored.
 */
export function testScripts(
  names: readonly string[],
  options: { folder: URL; handler: () => Handle },
): void {
  const canRead = Deno.permissions.querySync({
    name: "read",
    path: options.folder,
  }).state === "granted";
  for (const name of names) {
    Deno.test({
      name: `${name}${canRead ? "" : " (ignored: needs --allow-read)"}`,
      ignore: !canRead,
      fn: () => runScript(new URL(name, options.folder), options.handler()),
    });
  }
}

/** Runs a script and fails if the output differs. */
function runScript(path: URL, handle: Handle): void {
  const text = Deno.readTextFileSync(path);
  const blocks = text.trimEnd().split(/\n\n+/).map((block) => {
    const [input = ""] = block.split("\n----");
    if (!block.includes("\n----")) return block; // Only a comment.
    return [input, "----", ...runBlock(input, handle)].join("\n");
  });
  const actual = blocks.join("\n\n") + "\n";
  if (actual === text) return;
  if (isRewriting()) return Deno.writeTextFileSync(path, actual);
  const was = text.split("\n");
  const is = actual.split("\n");
  const at = is.findIndex((line, i) => line !== was[i]);
  fail(
    `${path.pathname}:${at + 1} differs\n  expected: ${was[at]}\n  actual:   ${
      is[at]
    }\nTo accept the new output, run with REWRITE=1 and review the diff`,
  );
}

function runBlock(input: string, handle: Handle): string[] {
  const lines = input.split("\n").map((line) => line.trim());
  return lines
    .filter((line) => line !== "" && !line.startsWith("#"))
    .flatMap((line) => handle(parseCommand(line)));
}

function parseCommand(line: string): Command {
  const [name = "", ...rest] = line.split(/\s+/);
  const options = rest.filter((word) => word.includes("="));
  return {
    name,
    words: rest.filter((word) => !word.includes("=")),
    options: new Map(
      options.map((word) => word.split("=", 2) as [string, string]),
    ),
  };
}

/** Returns true if tests should replace their expected output instead of comparing it. */
export function isRewriting(): boolean {
  const permission = { name: "env", variable: "REWRITE" } as const;
  return Deno.permissions.querySync(permission).state === "granted" &&
    Deno.env.get("REWRITE") === "1";
}

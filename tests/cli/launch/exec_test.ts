/** A launcher that replaces itself, and the modules that launchers and nodes leave out. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import {
  EXEC_CODE,
  EXEC_VARIABLE,
  execScript,
} from "../../../cli/launch/exec.ts";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import manifest from "../../../deno.json" with { type: "json" };
import { importsOf } from "../../harness/imports.ts";
import { needs, ROOT } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";

/** Runs `exec.sh` with a launcher that prints `output` and exits with `code`. */
function launch(output: string, code: number): Subprocess {
  const launcher = `[ "$${EXEC_VARIABLE}" ] && printf %s "$0"; exit ${code}`;
  const command = [`${ROOT}cli/launch/exec.sh`, "sh", "-c", launcher, output];
  return new Subprocess("bash", {
    args: ["-c", 'exec sh "$@"', "bash", ...command],
  });
}

programTest(
  ["bash"],
  "exec: the program gets the process id, its words and its variables",
  async () => {
    const words = ["", "it's", "two\nlines", "$HOME `id` *", "a\\b", "ü ~"];
    const program =
      `printf '%s\\n' $$ "$${EXEC_VARIABLE}" "$TEXT" "$@"; exit 7`;
    const command = ["sh", "-c", program, "sh", ...words];
    await using shell = launch(execScript(command, { TEXT: "a b" }), EXEC_CODE);
    assertEquals((await shell.exited).code, 7);
    assertEquals(shell.output, [shell.pid, "", "a b", ...words, ""].join("\n"));
  },
);

programTest(["bash"], "exec: other output is printed, not run", async () => {
  for (const code of [0, 1, 2]) {
    await using shell = launch("exit 9", code);
    assertEquals((await shell.exited).code, code);
    assertEquals(shell.output, "exit 9\n");
  }
});

Deno.test("start: launchers have a node's flags, and so share its compiled code", () => {
  for (const { command } of [manifest.tasks.node, manifest.tasks.cluster]) {
    assertStringIncludes(
      command,
      " --v8-flags=$(cat cli/launch/v8_flags.txt) ",
    );
  }
});

/** The imports that run no code at the start of a program. */
const LATER_REGEXP = /^import (type|defer) [^;]*;|\bimport\([^)]*\)/gm;

needs(["read"], "start: nodes and launchers load only what they need", () => {
  const paths = new Set(["cli/node_main.ts", "cli/launcher_main.ts"]);
  const needless: string[] = [];
  for (const path of paths) {
    const text = Deno.readTextFileSync(ROOT + path).replace(LATER_REGEXP, "");
    const isNeedless = /from "(protobufjs|moment-timezone)"/.test(text) ||
      /^client\/|^cli\/commands\/(?!node)|console_files/.test(path);
    if (isNeedless) needless.push(path);
    for (const imported of importsOf(path, text)) paths.add(imported);
  }
  assertEquals(needless, []);
});

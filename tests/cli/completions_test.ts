/**
 * The definitions of the commands, and what derives from them. `help_e2e_test.ts` runs the shells.
 */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { COMMANDS } from "../../cli/commands/all.ts";
import { SHELLS } from "../../cli/completions.ts";
import { commandHelp } from "../../cli/help.ts";

const NAMED = Object.entries(COMMANDS);

Deno.test("completions: the script for each shell has every command and flag", () => {
  const words = NAMED.flatMap((
    [name, { flags }],
  ) => [name, ...Object.keys(flags)]);
  for (const [shell, scriptOf] of Object.entries(SHELLS)) {
    const script = scriptOf(NAMED);
    for (const word of words) assertStringIncludes(script, word);
    // An unbalanced quote would break the rest of the script.
    assertEquals(script.split("'").length % 2, 1, shell);
  }
});

Deno.test("commands: the help describes a flag as the command uses it", () => {
  const helpOf = (name: string) => commandHelp(name, COMMANDS[name]!);
  assertStringIncludes(helpOf("put"), "file to read");
  assertStringIncludes(helpOf("export"), "file to write");
  assertStringIncludes(helpOf("txn"), "  del --prefix P\n");
});

Deno.test("commands: short descriptions, and no name with two meanings", () => {
  const takesValue = new Map<string, boolean>();
  for (const [name, { about, flags, synonyms = [] }] of NAMED) {
    assert(about.length > 0 && about.length < 60, name);
    assertEquals(synonyms.filter((one) => one in COMMANDS), []);
    // The parser skips the flags before the command, so it must know which of them take a value.
    for (const [flag, { placeholder }] of Object.entries(flags)) {
      assertEquals(takesValue.get(flag) ?? !!placeholder, !!placeholder, flag);
      takesValue.set(flag, !!placeholder);
    }
  }
});

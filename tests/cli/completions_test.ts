/** Completion scripts. `help_slow_test.ts` checks that the shells accept them. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { OPTIONS } from "../../cli/arguments.ts";
import {
  commandHelp,
  type CommandName,
  COMMANDS,
  specOf,
  SYNONYMS,
} from "../../cli/help.ts";
import { completions } from "../../cli/completions.ts";

Deno.test("completions: the script for each shell has every command and option", () => {
  for (const shell of ["bash", "zsh", "fish"]) {
    const script = completions(shell);
    for (const name of Object.keys(COMMANDS)) {
      assertStringIncludes(script, name);
    }
    for (const name of Object.keys(OPTIONS)) assertStringIncludes(script, name);
    // An unbalanced quote would break the rest of the script.
    assertEquals(script.split("'").length % 2, 1, shell);
  }
});

Deno.test("commands: the help describes options as the command uses them", () => {
  const meanings = (Object.keys(COMMANDS) as CommandName[]).flatMap((name) =>
    Object.entries(specOf(name).meanings ?? {}).map(([option, meaning]) => {
      assertStringIncludes(commandHelp(name), `--${option}`);
      assertStringIncludes(commandHelp(name), meaning);
      assertStringIncludes(completions("fish"), meaning.replaceAll("'", "’"));
      return `${name} --${option}`;
    })
  );
  assert(meanings.includes("export --file"));
  assertStringIncludes(commandHelp("put"), "file to read");
  assertStringIncludes(commandHelp("export"), "file to write");
});

Deno.test("commands: each has a short description, and no option twice", () => {
  for (const [name, { about, options }] of Object.entries(COMMANDS)) {
    assert(about.length > 0 && about.length < 60, name);
    assertEquals(new Set<string>(options).size, options.length, name);
  }
  for (const name of Object.keys(SYNONYMS)) {
    assert(!Object.hasOwn(COMMANDS, name), name);
  }
});

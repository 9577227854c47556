/** The console in a real browser. `tests/browser/scenarios.ts` has the scenarios. */

import { assertEquals } from "@std/assert";
import { ROOT } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";

programTest(
  ["chromium"],
  "console: people can do their work in Chromium",
  async () => {
    const args = ["task", "-q", "console", "test"];
    const { code, stdout, stderr } = await new Deno.Command("deno", {
      args,
      cwd: ROOT,
      stdin: "null",
    }).output();
    const decoder = new TextDecoder();
    assertEquals(code, 0, decoder.decode(stdout) + decoder.decode(stderr));
  },
);

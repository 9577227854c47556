/** The console and the client in a real browser. `tests/projects/browser/` has the scenarios. */

import { assertEquals } from "@std/assert";
import { ROOT } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";

for (
  const [subcommand, name] of Object.entries({
    test: "console: people can do their work in Chromium",
    client: "client: it works over fetch in Chromium",
  })
) {
  programTest(
    ["chromium"],
    name,
    async () => {
      const args = ["task", "-q", "console", subcommand];
      const { code, stdout, stderr } = await new Deno.Command(Deno.execPath(), {
        args,
        cwd: ROOT,
        stdin: "null",
      }).output();
      const decoder = new TextDecoder();
      assertEquals(code, 0, decoder.decode(stdout) + decoder.decode(stderr));
    },
  );
}

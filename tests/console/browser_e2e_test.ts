/** One scenario of the console in a real browser. `browser_interop_test.ts` runs all scenarios. */

import { assertStringIncludes } from "@std/assert";
import { outputOf } from "../harness/outcome.ts";
import { programTest } from "../harness/programs.ts";

const PROJECT = "tests/projects/browser";
const SCENARIO = "create, edit with a conflict, and delete";

programTest(
  ["chromium"],
  "console: a person signs in and edits a key in Chromium",
  async () => {
    // Like `deno task console test`, but without its long type check.
    const output = await outputOf([
      ...["run", "-qA", `--lock=${PROJECT}/deno.lock`, "--frozen"],
      ...[`${PROJECT}/main.ts`, "test", SCENARIO],
    ]);
    assertStringIncludes(output, `ok ${SCENARIO}`);
  },
);

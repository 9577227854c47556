/** `.ci/skips`, which keeps CI from passing with tests that didn't run. */

import { assertEquals } from "@std/assert";
import { ROOT, tempDir } from "../harness/needs.ts";
import { programTest, run } from "../harness/programs.ts";

const LISTED =
  "skipped: a_test.ts => a (ignored: needs h2spec and --allow-run)";
const UNLISTED =
  "skipped: a_test.ts => b (ignored: needs etcd and --allow-run)";

programTest(["bash"], "ci: only the listed skips pass", async () => {
  await using dir = await tempDir();
  const passes = async (skips: string[], ignored: string) => {
    const path = `${dir.path}/output`;
    const summary = `ok | 12 passed (3 steps) | 0 failed ${ignored}(12s)`;
    await Deno.writeTextFile(path, [...skips, summary, ""].join("\n"));
    return (await run("bash", [`${ROOT}.ci/skips`, path])).success;
  };
  assertEquals(await passes([], ""), true);
  assertEquals(await passes([LISTED], "| 1 ignored "), true);
  assertEquals(await passes([LISTED, LISTED], "| 1 ignored (1 step) "), true);
  assertEquals(await passes([LISTED, UNLISTED], "| 2 ignored "), false);
  // The runner has missed a skip.
  assertEquals(await passes([], "| 0 ignored (2 steps) "), false);
});

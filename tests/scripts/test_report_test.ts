/**
 * CI trusts the report to name every skip, so this test feeds it the output of the real
 * `deno test`.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { TestReport } from "../../scripts/test_report.ts";
import { needs, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

const TESTS = `
Deno.test("passes", () => {});
Deno.test("fails", () => { throw new Error("on purpose"); });
Deno.test.ignore("is skipped", () => {});
Deno.test("has steps", async (t) => {
  await t.step("outer", async (t) => {
    await t.step({ name: "inner", ignore: true, fn() {} });
  });
});`;

needs(
  ["read", "write", "run"],
  "test report: it names skipped tests and steps",
  async () => {
    await using dir = await tempDir();
    await Deno.writeTextFile(`${dir.path}/a_test.js`, TESTS);
    const { stdout } = await outcomeOf(
      ["test", "-q", "--parallel", "--no-config", "a_test.js"],
      { cwd: dir.path, env: { NO_COLOR: "1", DENO_JOBS: "2" } },
    );
    const report = new TestReport();
    const shown = stdout.split("\n").filter((line) => report.add(line));
    assertEquals(report.skipLines(), [
      "skipped: a_test.js => has steps ... outer ... inner",
      "skipped: a_test.js => is skipped",
    ]);
    assertEquals(report.count, 4);
    assertMatch(report.timeLines().join("\n"), /^ +\d+\.\d s {2}a_test\.js$/);
    const results = shown.filter((line) => line.startsWith("./a_test.js =>"));
    assertMatch(results.join("\n"), /^\S+ => fails \.\.\. FAILED.*$/);
  },
);

Deno.test("test report: it adds up the times of a file, without the steps", () => {
  const report = new TestReport();
  report.add("./a_test.ts => first ... ok (500ms)");
  report.add("./b_test.ts => first ... step ... ok (1m2s)");
  report.add("./b_test.ts => first ... ok (1m5s)");
  report.add("./b_test.ts => second ... FAILED (3s)");
  assertEquals(report.timeLines(), [
    "  68.0 s  b_test.ts",
    "   0.5 s  a_test.ts",
  ]);
});

import { assert, assertEquals } from "@std/assert";
import { checkRuntime, runtimeProblem } from "../../cluster/runtime_check.ts";

const GOOD = { deno: "2.9.3", sqlite: "3.53.2" };

Deno.test("runtime check: accepts this version", () => {
  assertEquals(runtimeProblem(GOOD), null);
  checkRuntime();
});

Deno.test("runtime check: refuses SQLite before 3.51.3", () => {
  const cases: [sqlite: string, allowed: boolean][] = [
    ["3.51.3", true],
    ["3.51.10", true],
    ["3.52.0", true],
    ["3.100.0", true],
    ["4.0.0", true],
    ["3.51.2", false],
    ["3.50.9", false],
    ["3.9.9", false],
    ["2.99.99", false],
    ["3.51", false],
    ["", false],
    ["undefined", false],
  ];
  for (const [sqlite, allowed] of cases) {
    const problem = runtimeProblem({ ...GOOD, sqlite });
    assertEquals(problem === null, allowed, sqlite);
    if (problem !== null) assert(problem.includes("3.51.3"), problem);
  }
});

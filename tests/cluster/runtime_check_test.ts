import { assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { checkRuntime } from "../../cluster/runtime_check.ts";

Deno.test("runtime check: accepts this runtime, and refuses SQLite before 3.51.3", () => {
  checkRuntime();
  for (const sqlite of ["3.51.3", "3.51.10", "3.100.0", "4.0.0"]) {
    checkRuntime(sqlite);
  }
  for (const sqlite of ["3.51.2", "3.9.9", "2.99.99", "3.51", "", "none"]) {
    assertThrows(() => checkRuntime(sqlite), DkvError, "3.51.3");
  }
});

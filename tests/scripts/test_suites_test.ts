import { assertEquals } from "@std/assert";
import { readdirSync } from "node:fs";
import {
  EXCLUSIVE_FILES,
  LONGEST_FILES,
  selectFiles,
  suiteOf,
  SUITES,
} from "../../scripts/test_suites.ts";
import { needs } from "../harness/needs.ts";

needs(
  ["read"],
  "test suites: each test file is in one suite, and long files start first",
  () => {
    const selected = SUITES.flatMap((suite) => {
      const files = selectFiles(suite, ["tests"]);
      const longest = LONGEST_FILES.filter((file) => suiteOf(file) === suite);
      assertEquals(files.slice(0, longest.length), longest);
      return files;
    });
    const all = readdirSync("tests", { recursive: true, encoding: "utf8" })
      .filter((path) => path.endsWith("_test.ts")).map((path) =>
        `tests/${path}`
      );
    assertEquals(selected.toSorted(), all.toSorted());
    assertEquals(EXCLUSIVE_FILES.filter((file) => !all.includes(file)), []);
  },
);

/** No command in docs/operations.md is left without a test. */

import { assert, assertEquals } from "@std/assert";
import { readdirSync } from "node:fs";
import { commandsOf, sectionsOf } from "../../harness/markdown.ts";
import { needs, ROOT } from "../../harness/needs.ts";
import { matchesShown, readOperationsPage } from "../../harness/operations.ts";

needs(["read"], "operations: a test runs every section with commands", () => {
  const page = readOperationsPage();
  const tested = readdirSync(`${ROOT}tests`, { recursive: true })
    .filter((path) => String(path).endsWith("_test.ts"))
    .map((path) => Deno.readTextFileSync(`${ROOT}tests/${path}`))
    .flatMap((text) => [...text.matchAll(/\.section\(\s*"(.+?)"/g)])
    .map(([, heading]) => heading);
  const headings = sectionsOf(page)
    .filter(([, text]) => commandsOf(text).length > 0)
    .map(([heading]) => heading);
  assertEquals(headings.filter((one) => !tested.includes(one)), []);
  assertEquals(headings, [...new Set(headings)], "Headings must differ");
  // Tests would overlook the commands in such blocks.
  assertEquals(page.match(/^ *```(sh|bash|shell)$|^ +```console$/gm), null);
});

Deno.test("operations: output may differ from the page only in numbers and gaps", () => {
  assert(matchesShown("node1  1,200 keys, 3.1 MiB\n", "node1 4 keys, 56 B"));
  assert(matchesShown("saved\nmore\nlines\n", "saved\n…\n"));
  assert(!matchesShown("node2 is down", "node1 is down"));
  assert(!matchesShown("saved\nwarning\n", "saved\n"));
  assert(!matchesShown("warning\n", ""));
});

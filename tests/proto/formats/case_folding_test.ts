/** Case folding is part of the format of indexes, so it must never change by accident. */

import { assertEquals, assertNotEquals } from "@std/assert";
import { createHash } from "node:crypto";
import { foldCase } from "../../../proto/formats/case_folding.ts";

Deno.test("case folding: ignores case, but not accents", () => {
  assertEquals(foldCase("Amy@Example.com"), "amy@example.com");
  assertEquals(foldCase("Maße"), foldCase("MASSE"));
  assertEquals(foldCase("ΟΔΟΣ"), foldCase("οδος"));
  assertNotEquals(foldCase("É"), foldCase("e"));
  assertEquals(foldCase("A\ud800"), "a\ud800");
});

Deno.test("case folding: equals CaseFolding.txt of Unicode 17.0", () => {
  // No later plane has cased letters. The digest comes from npm's unicode-case-folding 1.1.1.
  const all = Array.from(
    { length: 0x20000 },
    (_, point) => String.fromCodePoint(point),
  );
  assertEquals(
    createHash("sha256").update(all.map(foldCase).join()).digest("hex"),
    "a72b24a9415287a1659c6cc218d1c10268d432fc8da5896ffbd0047ee07a1843",
  );
});

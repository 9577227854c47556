/** Tests of the checks of a collection's option `indexes`. */

import { assertThrows } from "@std/assert";
import { declarationsOf } from "../../../client/collections/declared_indexes.ts";

Deno.test("a sort in the style of other databases is refused with an example", () => {
  const guesses = [
    "desc",
    -1,
    { fields: { score: "desc" } },
    { fields: [{ score: "desc" }] },
    { fields: [["score", -1]] },
  ];
  for (const score of guesses) {
    assertThrows(() => declarationsOf({ score }), TypeError, '"-score"');
  }
});

/** Tests the order of writes in different shards. `range_delete_e2e_test.ts` has real shards. */

import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { latestOf } from "../../../client/history/last_change.ts";

const at = (timeMs: number, deleteId = 0) => ({ timeMs, deleteId });

Deno.test("last change: the writes of one millisecond can be one change", () => {
  for (const last of [at(5), at(5, 7)]) {
    assertEquals(latestOf([last, at(4, 8), last]), [last, last]);
  }
  assertEquals(latestOf([at(0)]), [at(0)]);
});

Deno.test("last change: it is refused if the times don't tell", () => {
  for (const other of [at(5), at(5, 8), at(0)]) {
    const find = () => latestOf([at(5, 7), other]);
    assertThrows(find, DkvError, "dkv revert --at");
  }
});

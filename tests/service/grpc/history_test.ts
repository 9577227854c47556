import { assertEquals, assertLess } from "@std/assert";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { timesIn } from "../../../service/grpc/history.ts";
import { EMPTY_STATE } from "../../../store.ts";

Deno.test("history: the times of many versions take few searches, and a gap has no time", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const gap = 300, entries = 700;
  // Each entry makes two revisions, and has its index as its time.
  for (let index = 1; index <= entries; index++) {
    const point = { appliedIndex: index, revision: 2 * index };
    if (index === gap) rows.endBlocks();
    else rows.endEntry({ ...EMPTY_STATE, ...point, wallTimeMs: index });
  }
  let searches = 0;
  const timeOf = timesIn({
    search: (isReached) => (searches++, rows.searchTimeline(isReached)),
  });
  for (let revision = 2 * entries; revision > 0; revision--) {
    const index = Math.ceil(revision / 2);
    const isKnown = index !== gap && index !== gap + 1;
    assertEquals(timeOf(revision), isKnown ? index : 0);
  }
  assertLess(searches, 20);
  assertEquals([timeOf(1000), timeOf(1002), timeOf(9999)], [500, 501, 0]);
  rows.close();
});

import { assertEquals, assertLess } from "@std/assert";
import { allSteps } from "../../base/scheduler.ts";
import { changedRows } from "../../store/changed_rows.ts";
import { KeyIndex } from "../../store/key_index/key_index.ts";
import { isWithin } from "../../store/range.ts";
import { emptyStore } from "./fake_rows.ts";
import { applyOne, compact, put, transact } from "./requests.ts";

Deno.test("changed rows: the scan and the index find the same rows, from any revision or position", () => {
  const { store, rows } = emptyStore();
  // The keys below `many/` are so long that a search for 50 of them only scans.
  for (let at = 0; at < 150; at++) {
    applyOne(
      store,
      transact(
        put(`many/${at % 70}`.padEnd(2000)),
        put(`few/${at % 3}`),
        put("other"),
      ),
    );
  }
  // The search for the first position must cope with the gaps.
  applyOne(store, compact(80));
  while (store.compactor.removeCompacted(100));
  const index = allSteps(KeyIndex.open(rows.pages));
  const parts = {
    index,
    rows,
    mvcc: { nextPosition: store.state.position + 1 },
  };
  const all = rows.scanVersions(1, Infinity);
  for (
    const range of [{ start: "many/", end: "many0" }, {
      start: "few/",
      end: "few0",
    }]
  ) {
    const positionsIn = (found: Iterable<{ key: string; position: number }>) =>
      [...found].filter(({ key }) => isWithin(range, key)).map(({ position }) =>
        position
      );
    for (const revision of [80, 81, 95, 140, store.revision]) {
      const later = all.filter((row) => row.revision >= revision);
      for (const position of [0, later[0]!.position, later[1]!.position]) {
        const search = {
          range,
          revision,
          position,
          count: 16,
          withValues: false,
        };
        rows.rowsRead = 0;
        assertEquals(
          positionsIn(changedRows(search, parts)),
          positionsIn(later.filter((row) => row.position >= position)),
        );
        assertLess(
          rows.rowsRead,
          later.length + 12,
          "it doesn't scan the earlier rows",
        );
      }
    }
  }
});

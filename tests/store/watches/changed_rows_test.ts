import { assertEquals, assertLess } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { StepTimer } from "../../../base/resources/step_timer.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { EMPTY_STATE } from "../../../store.ts";
import { changedRows } from "../../../store/watches/changed_rows.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { isWithin } from "../../../store/range.ts";
import { observe } from "../../costs/counters.ts";
import { emptyStore, FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  compact,
  put,
  transact,
} from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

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
    timer: store.timer,
  };
  const all = rows.scanVersions(1, Infinity);
  for (
    const range of [
      { start: "many/", end: "many0" },
      { start: "few/", end: "few0" },
    ]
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

Deno.test("changed rows: asks the index only once most rows are of other keys", () => {
  const { store, rows } = emptyStore();
  const keys = ["in/", "out/"].flatMap((prefix) =>
    Array.from(
      { length: prefix === "in/" ? 100 : 2000 },
      (_, at) => prefix + at,
    )
  );
  applyEntry(store, keys.map((key) => put(key)));
  const index = allSteps(KeyIndex.open(rows.pages));
  let visits = 0;
  observe(index, "visit", () => visits++);
  const found = changedRows(
    {
      range: { start: "in/", end: "in0" },
      revision: 1,
      position: 1,
      count: 16,
      withValues: false,
    },
    { index, rows, timer: store.timer, mvcc: store.keys },
  );
  for (const key of keys.slice(0, 100)) {
    assertEquals(found.next().value.key, key);
  }
  assertEquals(visits, 0);
  assertLess([...found].length, 500);
  assertEquals(visits, 1);
});

Deno.test("changed rows: scans if the disk is too slow to read the histories of all keys", () => {
  const sizes = { ...new IndexMemory().sizes, inlineVersionsMax: 1 };
  const rows = new FakeRows(new IndexMemory(1_000_000, sizes));
  const store = loadStore(rows, EMPTY_STATE, TEST_LIMITS);
  // One leaf has all keys, and each key has a chunk.
  applyEntry(
    store,
    Array.from({ length: 300 }, (_, at) => put(`k${at % 100}`)),
  );
  for (store.merges.flushMemtables(); store.merges.mergeAhead(););
  const index = allSteps(KeyIndex.open(rows.pages));
  const timer = new StepTimer(10);
  observe(rows.pages, "read", () => timer.add(1));
  rows.pages.pagesRead = 0;
  const search = {
    range: ALL,
    revision: 1,
    position: 0,
    count: 16,
    withValues: false,
  };
  assertEquals(
    [...changedRows(search, { index, rows, timer, mvcc: store.keys })],
    rows.scanVersions(1, Infinity),
  );
  assertLess(rows.pages.pagesRead, 20);
});

Deno.test("changed rows: a scan of a slow disk reads few rows ahead", () => {
  const rows = new SqliteRows({ path: ":memory:", timer: new StepTimer(0) });
  const value = new Uint8Array(20_000);
  for (let position = 1; position <= 20; position++) {
    const meta = {
      revision: position,
      createRevision: 1,
      version: position,
      lease: 0n,
    };
    rows.appendVersion({ ...meta, type: "put", position, key: "k", value });
  }
  assertEquals(rows.scanVersions(3, 20).map(({ position }) => position), [
    3,
    4,
  ]);
  rows.close();
});

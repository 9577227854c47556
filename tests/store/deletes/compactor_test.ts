import { assertEquals, assertGreater } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { leaseOfDeadline } from "../../../proto/formats/deadline.ts";
import { EMPTY_STATE } from "../../../store.ts";
import { Compactor } from "../../../store/deletes/compactor.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { Mvcc } from "../../../store/versions/mvcc.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, applyOne, bytes, compact, del, put } from "../requests.ts";
import { assertKeyIndex, loadStore } from "../../harness/store.ts";

Deno.test("compactor: removes exactly the obsolete rows, in several windows, between restarts and writes", () => {
  const random = new Random(1);
  // With this budget, a window has 4096 positions.
  const rows = new FakeRows(new IndexMemory(12_000));
  let store = loadStore(rows, EMPTY_STATE, TEST_LIMITS);
  const change = () => random.pick([put, put, del])(`k${random.below(500)}`);
  const write = (length: number) =>
    applyEntry(store, Array.from({ length }, change));
  const rowsUpTo = (last: number) =>
    rows.scanVersions(1, Infinity).filter(({ revision }) => revision <= last);
  while (store.revision < 14_000) write(1000);
  let restarts = 0;
  // A compaction keeps the tombstone of its own revision, and the next compaction removes it.
  const ofDelete =
    rowsUpTo(9000).findLast(({ type }) => type !== "put")!.revision;
  for (const revision of [ofDelete, ofDelete + 1, 14_000]) {
    const newest = new Map(rowsUpTo(revision).map((row) => [row.key, row]));
    const kept = [...newest.values()].filter((row) =>
      row.type === "put" || row.revision === revision
    );
    applyOne(store, compact(revision));
    for (let step = 1; store.compactor.removeCompacted(400); step++) {
      write(3);
      if (step % 7 > 0) continue;
      store = loadStore(rows, store.state, TEST_LIMITS);
      restarts++;
    }
    assertEquals(rows.size, kept.length + store.revision - revision);
    assertEquals(
      rowsUpTo(revision),
      kept.sort((a, b) => a.position - b.position),
    );
    assertKeyIndex(store);
  }
  assertGreater(restarts, 3);
});

Deno.test("compactor: a removal of renewed versions stays within the memory, without other merges", () => {
  const memory = new IndexMemory(50_000);
  const rows = new FakeRows(memory);
  const index = allSteps(KeyIndex.open(rows.pages));
  const state = { ...EMPTY_STATE };
  const mvcc = new Mvcc({ rows, state, index, timer: index.timer });
  const change = {
    type: "put",
    key: "k",
    value: bytes(""),
    lease: leaseOfDeadline(1000),
  } as const;
  while (state.revision < 2000) {
    mvcc.change({
      ...change,
      newest: mvcc.newest("k"),
      revision: state.revision + 1,
    });
    index.renew(mvcc.newest("k")!, leaseOfDeadline(2000));
    while (index.mergeIfBehind());
  }
  const compactor = new Compactor({
    rows,
    state,
    index,
    ownership: { historyFilter: null },
  });
  compactor.compact(state.revision);
  while (compactor.removeCompacted(50));
  index.mergeIfBehind(); // Reports the size of the memtables.
  assertGreater(memory.bytesMax, memory.bytes - memory.cache.bytes);
  assertEquals(rows.size, 1);
});

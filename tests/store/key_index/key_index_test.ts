import { assert, assertEquals, assertLess } from "@std/assert";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import type { Store } from "../../../store.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  compact,
  del,
  put,
  transact,
} from "../requests.ts";
import { loadStore } from "../../harness/store.ts";
import { tinyMemory } from "../fake_page_rows.ts";

Deno.test("key index: a paused iteration ends when a restore removes all pages", () => {
  const { store, rows } = emptyStore({}, tinyMemory());
  for (let at = 0; at < 100; at++) applyOne(store, put(`k${at}`));
  const index = allSteps(KeyIndex.open(rows.pages));
  const keys = index.existing(ALL);
  assertEquals(keys.next().value?.key, "k0");
  rows.clearKeys();
  index.clear();
  assertEquals(keys.toArray(), []);
});

const INDEX = { prefix: "u/", name: "n", fields: ["n"], unique: false };

/** A store with an index of 200 records. */
function indexedStore() {
  const filled = emptyStore({}, tinyMemory());
  applyEntry(filled.store, [
    { type: "createIndexes", indexes: [INDEX] },
    ...Array.from({ length: 200 }, (_, at) => put(`u/${at}`, `{"n":${at}}`)),
  ]);
  return filled;
}

function endHistory(store: Store): void {
  applyOne(store, put("last"));
  applyOne(store, compact(store.revision));
  while (store.compactor.removeCompacted(1000));
  while (store.merges.mergeAhead());
}

Deno.test("key index: one deleted value leaves the pages after the delay of a purge, also across a restart", () => {
  for (const [firstMs, dueMs] of [[5000, 6000], [5000, 4000]] as const) {
    let { store, rows } = indexedStore();
    const hasValueAt = (nowMs: number) => {
      store.merges.purge({ nowMs, ms: 1000 });
      while (store.merges.mergeAhead());
      store = loadStore(rows, store.state, TEST_LIMITS);
      return rows.pages.pages.values().some((page) =>
        toLatin1(page).includes("@example")
      );
    };
    applyEntry(store, [put("u/x", '{"n":"ann@example.com"}'), del("u/x")]);
    assert(hasValueAt(0));
    endHistory(store);
    assertEquals(
      [firstMs, firstMs + 999, dueMs].map(hasValueAt),
      [true, true, false],
    );
    const { bytesWritten } = rows.pages;
    assertEquals([10_000, 20_000].map(hasValueAt), [false, false]);
    assertEquals(rows.pages.bytesWritten, bytesWritten);
  }
});

Deno.test("key index: the entries of a dropped index count as obsolete, although they have no rows", () => {
  const { store, rows } = indexedStore();
  endHistory(store);
  const { size } = rows.pages.pages;
  applyOne(store, { type: "dropIndex", index: INDEX });
  endHistory(store);
  assertLess(rows.pages.pages.size, 0.7 * size);
});

Deno.test("key index: reads don't repeat a merge that can't drop the keys of the last delete", () => {
  const { store, rows } = emptyStore({}, tinyMemory());
  const keys = Array.from({ length: 200 }, (_, at) => `task/${at}`);
  applyEntry(store, keys.map((key) => put(key)));
  applyOne(store, transact(...keys.filter((_, at) => at % 2 > 0).map(del)));
  // A compaction keeps the deletes of its own revision.
  applyOne(store, compact(store.revision));
  while (store.compactor.removeCompacted(1000));
  const poll = () => {
    for (let round = 0; round < 100; round++) {
      assertEquals([...store.keys.existing(ALL)].length, 100);
      while (store.merges.mergeAhead());
    }
    return rows.pages.bytesWritten;
  };
  assertEquals(poll(), poll());
});

Deno.test("key index: a quota counts deleted entries exactly until their removal, also across restarts", () => {
  let { store, rows } = indexedStore();
  const { entryBytes } = store.usage;
  const rewrite = (from: number) =>
    applyEntry(
      store,
      Array.from(
        { length: 200 },
        (_, at) => put(`u/${at}`, `{"n":${(from + at) % 200}}`),
      ),
    );
  rewrite(1);
  const { revision } = store;
  rewrite(2);
  assertEquals(store.usage.entryBytes, 3 * entryBytes);
  for (const [upTo, copies] of [[revision, 2], [store.revision, 1]] as const) {
    applyOne(store, compact(upTo));
    while (store.state.physicalPosition < 2) {
      store.compactor.removeCompacted(50);
    }
    store = loadStore(rows, store.state, TEST_LIMITS);
    while (store.compactor.removeCompacted(50));
    assertEquals(store.usage.entryBytes, copies * entryBytes);
  }
});

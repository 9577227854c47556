/** The cost of a diff. `tests/service/history_e2e_test.ts` compares its results with a model. */

import { assertEquals } from "@std/assert";
import { allSteps } from "../../../base/scheduler.ts";
import { EMPTY_STATE } from "../../../store.ts";
import type { Key } from "../../../store/range.ts";
import { HistoryView } from "../../../store/reads/history.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { ALL, applyEntry, put } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

const PAGE_KEYS = 10;
const KEYS = Array.from({ length: 10 * PAGE_KEYS }, (_, n) => `key${100 + n}`);

/** Writes all keys twice, and reads the first page of the differences between both writes. */
function firstPage(secondValueOf: (key: Key) => string) {
  const store = loadStore(new FakeRows(), EMPTY_STATE, TEST_LIMITS);
  applyEntry(store, KEYS.map((key) => put(key, "old")));
  const fromRevision = store.revision;
  applyEntry(store, KEYS.map((key) => put(key, secondValueOf(key))));
  // The search asks the shard's filter about each key that it visits.
  const searched = new Set<Key>();
  const filter = (key: Key) => {
    searched.add(key);
    return true;
  };
  const history = new HistoryView(() => store, () => filter);
  const query = { range: ALL, fromRevision, toRevision: 0, limit: PAGE_KEYS };
  const { differences, next } = allSteps(history.diff(query));
  return { keys: differences.map(({ key }) => key), next, searched };
}

Deno.test("diff: a page searches only its own keys and the start of the next page", () => {
  const { keys, next, searched } = firstPage(() => "new");
  assertEquals(keys, KEYS.slice(0, PAGE_KEYS));
  assertEquals(next, KEYS[PAGE_KEYS]);
  assertEquals([...searched], [...keys, next]);
});

Deno.test("diff: a page searches further if the first keys still have their old values", () => {
  const changed = KEYS.slice(-PAGE_KEYS);
  const { keys, next } = firstPage((key) =>
    changed.includes(key) ? "new" : "old"
  );
  assertEquals(keys, changed);
  assertEquals(next, "");
});

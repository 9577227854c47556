/** The cost of a diff and of versions. `tests/service/history_e2e_test.ts` has their model. */

import { assertEquals, assertLess } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { STEP_READ_MS, StepTimer } from "../../../base/resources/step_timer.ts";
import { leaseOfDeadline } from "../../../proto/formats/deadline.ts";
import { EMPTY_STATE } from "../../../store.ts";
import { type Key, rangeOf } from "../../../store/range.ts";
import { HistoryView } from "../../../store/reads/history.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { ALL, applyEntry, bytes, put, transact } from "../requests.ts";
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
  const { differences, next } = allSteps(history.diff({ ...query, wallMs: 0 }));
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

Deno.test("diff: recreated keys take room on a page, at any time", () => {
  const store = loadStore(new FakeRows(), EMPTY_STATE, TEST_LIMITS);
  const lease = leaseOfDeadline(1000);
  applyEntry(
    store,
    KEYS.map((key) =>
      transact({
        type: "put",
        key,
        value: bytes("old"),
        lease,
        returnPrevious: false,
      })
    ),
  );
  const fromRevision = store.revision;
  applyEntry(
    store,
    KEYS.map((key) =>
      transact({ type: "delete", range: rangeOf(key), returnPrevious: false })
    ),
  );
  applyEntry(store, KEYS.slice(0, 3).map((key) => put(key, "new")));
  const history = new HistoryView(() => store, () => null);
  const query = { range: ALL, fromRevision, toRevision: 0, limit: PAGE_KEYS };
  const pageAt = (wallMs: number) => {
    const { counts, next } = allSteps(
      history.diff({ ...query, deletedOnly: true, wallMs }),
    );
    return [counts.changed, next];
  };
  assertEquals(pageAt(0), [3, KEYS[PAGE_KEYS]]);
  assertEquals(pageAt(1000), [0, KEYS[PAGE_KEYS]]);
});

// The retry of a revert gets the results of its first attempt, and so should find the same page.
Deno.test("diff: a page ends at the same key on a slow disk", () => {
  const keys = Array.from({ length: 400 }, (_, n) => `key${100 + n}`);
  const pageWith = (timer: StepTimer) => {
    const rows = new FakeRows();
    rows.pages.timer = timer;
    const store = loadStore(rows, EMPTY_STATE, TEST_LIMITS);
    applyEntry(store, keys.map((key) => put(key, "old")));
    const fromRevision = store.revision;
    applyEntry(store, keys.map((key, n) => put(key, n % 20 ? "old" : "new")));
    timer.add(STEP_READ_MS);
    const history = new HistoryView(() => store, () => null);
    const query = { range: ALL, fromRevision, toRevision: 0, wallMs: 0 };
    const page = allSteps(history.diff({ ...query, limit: PAGE_KEYS }));
    return [page.differences.length, page.next];
  };
  assertEquals(pageWith(new StepTimer()), [PAGE_KEYS, keys[200]]);
  assertEquals(pageWith(new StepTimer(STEP_READ_MS)), [PAGE_KEYS, keys[200]]);
});

// A revert has no clock, and on a cold disk, each comparison may take two reads.
Deno.test("diff: a page without a clock compares few keys that have their old values again", () => {
  const keys = Array.from({ length: 3000 }, (_, n) => `key${1000 + n}`);
  const store = loadStore(new FakeRows(), EMPTY_STATE, TEST_LIMITS);
  applyEntry(store, keys.map((key) => put(key, "old")));
  const fromRevision = store.revision, last = keys.at(-1)!;
  applyEntry(store, keys.map((key) => put(key, key === last ? "new" : "old")));
  const history = new HistoryView(() => store, () => null);
  const query = { fromRevision, toRevision: 0, limit: PAGE_KEYS, wallMs: 0 };
  const found: Key[] = [];
  for (let start = keys[0]!; start !== "";) {
    const page = allSteps(history.diff({ ...query, range: { ...ALL, start } }));
    const end = page.next === "" ? keys.length : keys.indexOf(page.next);
    assertLess(end - keys.indexOf(start), 1000);
    found.push(...page.differences.map(({ key }) => key));
    start = page.next;
  }
  assertEquals(found, [last]);
  const timed = history.diff({ ...query, range: ALL, isLate: () => false });
  assertEquals(allSteps(timed).next, "");
});

Deno.test("versions: a key's puts and deletes are listed in order, with a search for each batch", () => {
  const store = loadStore(new FakeRows(), EMPTY_STATE, TEST_LIMITS);
  const expected: [number, Uint8Array | undefined][] = [];
  const del = transact({
    type: "delete",
    range: rangeOf("often"),
    returnPrevious: false,
  });
  for (let count = 0; count < 900; count++) {
    const isDelete = count % 7 === 6;
    applyEntry(store, [isDelete ? del : put("often", `${count}`)]);
    expected.unshift([
      store.revision,
      isDelete ? undefined : bytes(`${count}`),
    ]);
    if (count % 3 === 0) applyEntry(store, [put("other", "")]);
  }
  let searches = 0;
  const { keyHistory } = store, { versionsUntil } = keyHistory;
  keyHistory.versionsUntil = (key, revision) => {
    searches++;
    return versionsUntil.call(keyHistory, key, revision);
  };
  const history = new HistoryView(() => store, () => null);
  for (const skipped of [0, 1, 333, 899]) {
    searches = 0;
    const [revision] = expected[skipped]!;
    const listed = history.versionsOf({ key: "often", revision })
      .map(({ revision, entry }) => [revision, entry?.value]);
    assertEquals([...listed], expected.slice(skipped));
    assertLess(searches, 10);
  }
});

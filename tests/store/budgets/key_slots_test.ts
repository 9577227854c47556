/** Each list of keys that the store collects has fewer keys if the keys are long. */

import { assert, assertEquals, assertLess } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { leaseOfDeadline } from "../../../proto/formats/deadline.ts";
import { EMPTY_STATE, type Store } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { NO_END } from "../../../store/range.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  delRange,
  grant,
  put,
} from "../requests.ts";
import { watchersOf } from "../watches/watchers.ts";
import { loadStore } from "../../harness/store.ts";

/** Each key takes ten slots. */
const KEYS = Array.from({ length: 100 }, (_, at) => `${100 + at}`.padEnd(5000));

function storeWith(lease: bigint): Store {
  const store = loadStore(
    new FakeRows(new IndexMemory()),
    EMPTY_STATE,
    LIMITS,
  );
  applyEntry(store, [
    grant(1n, 60_000),
    ...KEYS.map((key) => put(key, "", lease)),
  ]);
  return store;
}

Deno.test("key slots: the changes of a paused command go to the history", () => {
  const store = storeWith(0n);
  const watchers = watchersOf(store);
  let delivered = 0;
  watchers.add({
    caller: TRUSTED,
    range: ALL,
    fromRevision: 0,
    withPrevious: false,
    noPuts: false,
    noDeletes: false,
    hasRoom: () => true,
    deliver: (events) => (delivered += events.length) > 0,
    cancel: (error) => assert(false, error.message),
  });
  const command = {
    origin: 1,
    id: 1,
    caller: TRUSTED,
    writeId: null,
    request: delRange(ALL),
  };
  const steps = store.applyInSteps({
    index: 2,
    term: 1,
    batch: { timeMs: 1, commands: [command] },
  });
  for (let isDone = false; !isDone;) {
    store.stepBudget.beginStep(50);
    isDone = steps.next().done!;
    watchers.publish(store.changes.takeEvents(), 2 * KEYS.length);
  }
  assertEquals(delivered, 0);
  while (watchers.deliverHistory());
  assertEquals(delivered, KEYS.length);
});

Deno.test("key slots: expired keys", () => {
  const store = storeWith(leaseOfDeadline(5000));
  assert(store.timers.hasExpired([{ start: KEYS.at(-1)!, end: null }], 5000));
});

Deno.test("key slots: the keys of a lease, now and in the past", () => {
  const store = storeWith(1n);
  const { revision } = store;
  assertEquals(store.keys.leasedAfter(undefined, 50).length, 5);
  for (const request of [put("other"), delRange(ALL)]) {
    applyOne(store, request);
    const found: string[] = [];
    for (let from = ""; from !== NO_END;) {
      const page = store.keys.leasedAt(1n, { from, revision, keysMax: 50 });
      assertLess(page.keys.length, 6);
      found.push(...page.keys);
      from = page.next;
    }
    assert(found.join() === KEYS.join());
  }
});

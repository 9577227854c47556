/** Long commands in steps: between two steps, reads and watches see nothing of the command. */

import { assertEquals, assertGreater } from "@std/assert";
import { Budget } from "../../../base/resources/budget.ts";
import { EMPTY_STATE, type Store, type WatchEvent } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import type { Range } from "../../../proto/generated/kvstore.ts";
import { Watchers } from "../../../store/watches/watch.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { STEP_LIMITS } from "../../../store/budgets/step_budget.ts";
import { View } from "../../../store/reads/view.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  ALL,
  applyEntry,
  delRange,
  grant,
  LIST,
  put,
  transact,
} from "../requests.ts";
import { watchersOf } from "../watches/watchers.ts";
import { loadStore } from "../../harness/store.ts";

const KEYS = Array.from({ length: 30 }, (_, at) => `k${at * 7 % 30}`);
const OF_KEYS = { start: "k", end: "l" };
const LATE_MS = 5000;

/** All keys have a lease, or a TTL. Both end before `LATE_MS`. */
function filledStore(hasTtl: boolean): Store {
  const store = loadStore(new FakeRows(), EMPTY_STATE, TEST_LIMITS);
  const puts = KEYS.map((key) =>
    hasTtl ? { ...put(key), ttlMs: 1000 } : put(key, "v", 1n)
  );
  applyEntry(store, [grant(1n, 1000), put("z"), ...puts], 1);
  return store;
}

function readAll(store: Store) {
  const { keys } = store;
  const visited: string[] = [];
  keys.visit(ALL, ({ key }) => visited.push(key) > 0);
  const expired = { untilMs: LATE_MS, finalUntilMs: 0 };
  return {
    page: listPage(store, ALL, LIST),
    scan: keys.scan(ALL, { at: keys.pointOf(0), keysMax: 5000 }).metas,
    counts: [store.keys.count(ALL, 0), store.usage.metrics.keys],
    single: [...KEYS, "a"].map((
      key,
    ) => [
      store.keys.get(key, 0),
      store.keys.has(key),
      store.timers.leaseOfKey(key),
    ]),
    visited,
    aliveLater: allSteps(new View(() => store, { expired }).count(ALL)),
    firstDeadlineMs: keys.firstDeadlineMs,
  };
}

function watch(
  watchers: Watchers,
  range: Range,
  fromRevision: number,
): string[] {
  const seen: string[] = [];
  watchers.add({
    caller: ANONYMOUS,
    range,
    fromRevision,
    withPrevious: false,
    noPuts: false,
    noDeletes: false,
    hasRoom: () => true,
    deliver: (events) => seen.push(...events.map(textOf)) >= 0,
    cancel: ({ code }) => seen.push(code),
  });
  return seen;
}

const textOf = ({ modRevision, type, key }: WatchEvent) =>
  `${modRevision} ${type} ${key}`;

const COMPARED = { key: "k", end: "l", relation: "equal", version: 1 } as const;
const ENTRIES: Record<
  string,
  { requests: Request[]; timeMs?: number; hasTtl?: true }
> = {
  "a range delete": { requests: [delRange(OF_KEYS), put("k1")] },
  "a transaction": {
    requests: [{
      ...transact(put("a"), delRange(OF_KEYS), put("z")),
      compares: [COMPARED],
    }],
  },
  "a transaction that removes TTLs": {
    requests: [transact(put("k9"), delRange({ start: "k", end: "k9" }))],
    hasTtl: true,
  },
  "a transaction of many puts": {
    requests: [
      transact(...Array.from({ length: 100 }, (_, at) => put(`k${at}`))),
    ],
  },
  "a revoked lease": { requests: [{ type: "revoke", lease: 1n }] },
  "an expired lease": { requests: [], timeMs: LATE_MS },
  "expired keys": { requests: [put("k1")], timeMs: LATE_MS, hasTtl: true },
};

for (
  const [name, { requests, timeMs = 1, hasTtl = false }] of Object.entries(
    ENTRIES,
  )
) {
  Deno.test(`store/steps: ${name} appears at once, however the steps are sliced`, () => {
    const whole = filledStore(hasTtl);
    const expected = applyEntry(whole, requests, timeMs);
    for (
      const [keysPerStep, heldMax] of [[1, 0], [4, 10], [7, Infinity]] as const
    ) {
      const store = filledStore(hasTtl);
      const watchers = new Watchers(store, {
        watchSliceBytes: 1000,
        electionTicksMin: 1,
        tickMs: 50,
        historyMs: 10_000,
        historyRevisionsMax: 100,
      }, new Budget(1000));
      const before = readAll(store);
      const live = [watch(watchers, ALL, 0)];
      const late: string[][] = [];
      const commands = requests.map((request, id) => ({
        origin: 1,
        id,
        caller: ANONYMOUS,
        writeId: null,
        request,
      }));
      const batch = { timeMs, wallTimeMs: timeMs, commands };
      const steps = store.applyInSteps({ index: 2, term: 1, batch });
      const last = store.revision;
      const advance = () => {
        store.stepBudget.beginStep(keysPerStep);
        const step = steps.next();
        watchers.publish(store.changes.takeEvents(), heldMax);
        while (watchers.deliverHistory());
        return step;
      };
      let step = advance();
      for (; !step.done; step = advance()) {
        assertEquals(readAll(store), before);
        assertEquals(live.flat(), []);
        live.push(watch(watchers, ALL, 0));
        late.push(watch(watchers, ALL, last));
      }
      assertGreater(late.length, 3);
      assertEquals(step.value, expected.results);
      assertEquals(store.state, whole.state);
      const events = expected.events.map(textOf);
      for (const seen of live) assertEquals(seen, events);
      for (const seen of late) assertEquals(seen.slice(1), events);
    }
  });
}

Deno.test("store/steps: small commands share a step, which is bounded nevertheless", () => {
  const pausesOf = (requests: Request[]) => {
    const store = filledStore(false);
    const commands = requests.map((request, id) => ({
      origin: 1,
      id,
      caller: ANONYMOUS,
      writeId: null,
      request,
    }));
    const batch = { timeMs: 1, commands };
    const steps = store.applyInSteps({ index: 2, term: 1, batch });
    for (let pauses = 0;; pauses++) {
      store.stepBudget.beginStep(STEP_LIMITS.keysPerStep);
      if (steps.next().done) return pauses;
    }
  };
  // Each put is about 8 units of work.
  const puts = (length: number) =>
    Array.from({ length }, (_, at) => put(`k${at}`, "v".repeat(4096)));
  assertEquals(pausesOf(puts(256)), 0);
  assertGreater(pausesOf([transact(...puts(256))]), 0);
  assertGreater(pausesOf(puts(1000)), 0);
});

Deno.test("store/steps: no changes are kept without a watcher, so a new watcher reads the history", () => {
  const store = filledStore(false);
  const watchers = watchersOf(store);
  const request = delRange(OF_KEYS);
  const commands = [{
    origin: 1,
    id: 0,
    caller: ANONYMOUS,
    writeId: null,
    request,
  }];
  const batch = { timeMs: 1, commands };
  const steps = store.applyInSteps({ index: 2, term: 1, batch });
  let seen: string[] | undefined;
  for (let isDone = false; !isDone;) {
    store.stepBudget.beginStep(10);
    isDone = steps.next().done!;
    const events = store.changes.takeEvents();
    watchers.publish(events);
    if (events.length > 0) seen ??= watch(watchers, ALL, 0);
  }
  assertEquals(seen, []);
  while (watchers.deliverHistory());
  assertEquals(
    seen,
    KEYS.toSorted().map((key) => `${store.revision} delete ${key}`),
  );
});

Deno.test("store/steps: a revocation checks the permissions in its request before it deletes a key", () => {
  const store = filledStore(false);
  const { revision } = store;
  const revoke = (end: string): Request => ({
    type: "revoke",
    lease: 1n,
    writable: { ranges: [{ start: "k", end }] },
  });
  const commands = [{
    origin: 1,
    id: 0,
    caller: ANONYMOUS,
    writeId: null,
    request: revoke("k9"),
  }];
  const steps = store.applyInSteps({
    index: 2,
    term: 1,
    batch: { timeMs: 1, commands },
  });
  store.stepBudget.beginStep(1);
  const refusal = steps.next().value?.[0]?.result;
  assertEquals(refusal?.type === "error" && refusal.code, "PERMISSION_DENIED");
  assertEquals(store.revision, revision);
  assertEquals(applyEntry(store, [revoke("l")], 1).events.length, KEYS.length);
});

import { Budget } from "../../../base/resources/budget.ts";
import {
  ANONYMOUS,
  type Caller,
  TRUSTED,
} from "../../../store/users/caller.ts";
import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type { Request } from "../../../store/command.ts";
import { DkvError } from "../../../base/errors.ts";
import { EMPTY_STATE, type WatchEvent } from "../../../store.ts";
import { eventBytes } from "../../../store/watches/event_history.ts";
import {
  isPart,
  type Watch,
  Watchers,
  type WatchOptions,
} from "../../../store/watches/watch.ts";
import { runs } from "../arbitrary.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { Model, type ModelEvent } from "../model.ts";
import { rangeOf } from "../../../store/range.ts";
import type { Range } from "../../../proto/generated/kvstore.ts";
import {
  ALL,
  applyEntry,
  changeUsers,
  compact,
  del,
  delRange,
  put,
  secure,
  transact,
} from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

/** A consumer with limited room. Checks the order of deliveries. */
class Consumer {
  readonly watch: Watch;
  readonly options: WatchOptions;
  /** The number of events to accept. */
  room = Infinity;
  readonly events: WatchEvent[] = [];
  /** `throughRevision` of the last delivery. */
  through = 0;
  deliveries = 0;
  deliveryBytesMax = 0;
  canceled: { code: string; compactRevision: number } | null = null;

  constructor(watchers: Watchers, options: Partial<WatchOptions> = {}) {
    this.options = {
      caller: ANONYMOUS,
      range: ALL,
      fromRevision: 0,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => this.room > 0,
      deliver: (events, through) => this.#deliver(events, through),
      cancel: ({ code }, compactRevision) => {
        assertEquals(this.canceled, null, "canceled twice");
        this.canceled = { code, compactRevision };
      },
      ...options,
    };
    this.watch = watchers.add(this.options);
  }

  #deliver(events: readonly WatchEvent[], through: number): boolean {
    assertEquals(this.canceled, null, "delivered after it was canceled");
    if (this.room <= 0) return false;
    this.room -= events.length;
    this.deliveries++;
    const first = events[0]?.modRevision ?? Infinity;
    this.deliveryBytesMax = Math.max(
      this.deliveryBytesMax,
      events.reduce((sum, event) => sum + eventBytes(event), 0),
    );
    const isInRevision = isPart(this.events, this.through);
    assert(
      (!isInRevision && !isPart(events, through)) ||
        events.every(({ modRevision }) =>
          modRevision === this.through + 1 ||
          (!isInRevision && modRevision === through + 1)
        ),
      "a part has several revisions",
    );
    assert(
      first > this.through,
      `revision ${first} after through ${this.through}`,
    );
    assert(through >= this.through, `through ${through} after ${this.through}`);
    this.events.push(...events);
    this.through = through;
    return true;
  }

  get seen(): string[] {
    return this.events.map((event) =>
      `${event.modRevision} ${event.type} ${event.key}`
    );
  }
}

/** The first change gets revision 1 instead of 2, which is easier to follow. */
const START = { ...EMPTY_STATE, revision: 0 };

/** A store with watchers. */
class TestStore {
  readonly rows = new FakeRows();
  readonly model = new Model(START);
  store = loadStore(this.rows, START, TEST_LIMITS);
  readonly watchers: Watchers;

  constructor(
    watchSliceBytes = 1 << 20,
    watchersMax = 100,
    electionTicksMin = 1,
  ) {
    this.watchers = new Watchers(this.store, {
      watchSliceBytes,
      electionTicksMin,
      tickMs: 50,
      historyMs: 10_000,
      historyRevisionsMax: 100,
    }, new Budget(watchersMax));
  }

  apply(...requests: Request[]): void {
    this.watchers.publish(this.applyOnly(...requests));
  }

  /** Applies an entry without publishing it, like a snapshot that skips it. */
  applyOnly(...requests: Request[]): readonly WatchEvent[] {
    for (const request of requests) this.model.apply(request);
    return applyEntry(this.store, requests).events;
  }

  deliverAllHistory(): void {
    for (let i = 0; this.watchers.deliverHistory(); i++) {
      assert(i < 1000, "late watchers never catch up");
    }
  }
}

Deno.test("watch: a live watcher gets one delivery for a whole log entry", () => {
  const test = new TestStore();
  const consumer = new Consumer(test.watchers, {
    range: { start: "b", end: "c" },
  });
  test.apply(put("a"), put("b"), put("bb"), put("c"));
  assertEquals(consumer.seen, ["2 put b", "3 put bb"]);
  assertEquals([consumer.deliveries, consumer.through], [1, 4]);
});

Deno.test("watch: resumes within a revision that this replica has not applied yet", () => {
  const test = new TestStore();
  const resume = (range: Range) =>
    new Consumer(test.watchers, { range, fromRevision: 1, skip: 1 });
  const consumer = resume(ALL);
  // `skip` never applies to a later revision.
  const other = resume({ start: "c", end: "d" });
  test.apply(transact(put("a"), put("b")));
  test.apply(put("c"));
  test.deliverAllHistory();
  assertEquals(consumer.seen, ["1 put b", "2 put c"]);
  assertEquals(other.seen, ["2 put c"]);
});

Deno.test("watch: previous entries are not read unless a watcher asks for them", () => {
  const test = new TestStore();
  new Consumer(test.watchers);
  test.apply(put("a", "1"));
  test.apply(put("a", "2"));
  assertEquals(test.rows.valuesRead, 0);
});

Deno.test("watch: keysOnly leaves out the values of new and past changes", () => {
  const test = new TestStore();
  const options = { keysOnly: true, withPrevious: true };
  const live = new Consumer(test.watchers, options);
  test.apply(put("a", "1"));
  test.apply(put("a", "2"));
  const late = new Consumer(test.watchers, { ...options, fromRevision: 1 });
  test.deliverAllHistory();
  for (const { seen, events } of [live, late]) {
    assertEquals(seen, ["1 put a", "2 put a"]);
    assertEquals(
      events.map((
        { value, previous },
      ) => [value.length, previous?.value.length]),
      [[0, undefined], [0, 0]],
    );
  }
});

Deno.test("watch: deliverHistory serves late watchers in turn and limits the number of pages", () => {
  const test = new TestStore(1);
  for (let i = 0; i < 10; i++) test.apply(put("a"));
  const consumers = Array.from(
    { length: 12 },
    () => new Consumer(test.watchers, { fromRevision: 1 }),
  );
  assert(test.watchers.deliverHistory(), "there is more to do");
  assertEquals(consumers.filter((one) => one.deliveries === 1).length, 8);
  test.watchers.deliverHistory();
  assert(
    consumers.every((one) => one.deliveries >= 1),
    "a watcher was skipped",
  );
});

Deno.test("watch: many late watchers with a long history don't block the node", () => {
  const test = new TestStore(1 << 20, 50);
  const keys = Array.from({ length: 40 }, (_, at) => `k${at}`);
  for (let i = 0; i < 100; i++) test.apply(...keys.map((key) => put(key)));
  const consumers = Array.from(
    { length: 50 },
    () => new Consumer(test.watchers, { fromRevision: 1 }),
  );
  let rowsMax = 0;
  for (let calls = 0, isMore = true; isMore; calls++) {
    assert(calls < 1000, "late watchers never catch up");
    test.rows.rowsRead = 0;
    isMore = test.watchers.deliverHistory();
    rowsMax = Math.max(rowsMax, test.rows.rowsRead);
  }
  for (const { events } of consumers) assertEquals(events.length, 4000);
  // A page has up to 1000 changes, and each is read twice: without and with its value.
  assert(rowsMax <= 3000, `${rowsMax} rows read in one call`);
});

Deno.test("watch: late watchers of a few keys don't read the changes of all others", () => {
  const test = new TestStore(1 << 20, 200);
  const keys = Array.from({ length: 200 }, (_, at) => `k${at + 1000}`);
  for (let i = 0; i < 10; i++) test.apply(...keys.map((key) => put(key)));
  const consumers = keys.map((key, at) => {
    const end = at % 2 === 0 ? `${key}\0` : `${key}~`;
    const range = { start: key, end };
    return new Consumer(test.watchers, { range, fromRevision: 1 });
  });
  test.rows.rowsRead = 0;
  test.deliverAllHistory();
  for (const { events } of consumers) assertEquals(events.length, 10);
  // Each watcher would otherwise read all 2000 rows.
  assert(test.rows.rowsRead <= 200 * 30, `${test.rows.rowsRead} rows read`);
});

Deno.test("watch: a revision with many changes is delivered in parts, and can be resumed in the middle", () => {
  const test = new TestStore();
  const keys = Array.from({ length: 30_000 }, (_, at) => `k${at + 10_000}`);
  // Not through the model, which would copy all keys for each change.
  const apply = (requests: Request[]) => {
    test.watchers.publish(applyEntry(test.store, requests).events);
  };
  apply(keys.map((key) => put(key)));
  apply([delRange(ALL)]);
  const watch = { fromRevision: test.store.revision, withPrevious: true };
  const skips = [0, 12_345];
  const consumers = skips.map((skip) =>
    new Consumer(test.watchers, { ...watch, skip })
  );
  let rowsMax = 0;
  for (
    let calls = 0;
    consumers.some(({ through }) => through < watch.fromRevision);
    calls++
  ) {
    assert(calls < 1000, "late watchers never catch up");
    test.rows.rowsRead = 0;
    test.watchers.deliverHistory();
    rowsMax = Math.max(rowsMax, test.rows.rowsRead);
    // One that can't take the events for a while must not keep the other from getting them.
    if (calls === 1) consumers[0]!.room = 0;
    if (consumers[1]!.watch.progress() !== null) consumers[0]!.room = Infinity;
  }
  const all = keys.map((key) => `30001 delete ${key}`);
  for (const [at, { seen }] of consumers.entries()) {
    assertEquals(seen, all.slice(skips[at]));
  }
  assert(rowsMax <= 20_000, `${rowsMax} rows read in one call`);
});

Deno.test("watch: no delivery of a large revision exceeds the 4 MiB that clients of gRPC accept", () => {
  const test = new TestStore();
  const consumers = [false, true].map((withPrevious) =>
    new Consumer(test.watchers, { withPrevious })
  );
  const value = new Uint8Array(1_000_000);
  const puts = Array.from("abcdef", (key) => ({ ...put(key), value }));
  for (const request of [transact(...puts), delRange(ALL)]) {
    test.watchers.publish(applyEntry(test.store, [request]).events);
    test.deliverAllHistory();
  }
  for (const { events, deliveryBytesMax } of consumers) {
    assertEquals(events.length, 12);
    assert(deliveryBytesMax < 4 << 20, `${deliveryBytesMax} bytes`);
  }
});

Deno.test("watch: nothing is delivered after stop, even if it is called during a delivery", () => {
  const test = new TestStore();
  const stopped = new Consumer(test.watchers);
  stopped.watch.stop();
  stopped.watch.stop();
  const late = new Consumer(test.watchers, { fromRevision: 1 });
  let count = 0;
  const self: Watch = test.watchers.add({
    ...late.options,
    fromRevision: 0,
    deliver: () => {
      count++;
      self.stop();
      return true;
    },
  });
  test.apply(put("a"));
  test.apply(put("a"));
  test.deliverAllHistory();
  assertEquals([stopped.deliveries, count], [0, 1]);
  assertEquals(test.watchers.metrics.watchers, 1);
});

Deno.test("watch: the number of watchers is limited, without ended ones", () => {
  const test = new TestStore(1000, 2);
  test.apply(put("a"));
  const first = new Consumer(test.watchers);
  new Consumer(test.watchers, { fromRevision: 1 });
  const add = () => new Consumer(test.watchers);
  const error = assertThrows(add, DkvError, "at most 2");
  assertEquals((error as DkvError).code, "OVERLOADED");
  first.watch.stop();
  add();
});

Deno.test("watch: close ends all watches with an error", () => {
  const test = new TestStore();
  test.apply(put("a"));
  const consumers = [
    new Consumer(test.watchers),
    new Consumer(test.watchers, { range: rangeOf("a") }),
    new Consumer(test.watchers, { fromRevision: 1 }),
  ];
  test.watchers.close();
  assertEquals(
    consumers.map((one) => one.canceled?.code),
    new Array(3).fill("SHUTTING_DOWN"),
  );
  assertEquals(test.watchers.metrics.watchers, 0);
});

Deno.test("watch: can start from a future revision, but not from a compacted or invalid one", () => {
  const table: [number, string, string[]][] = [
    [-1, "REVISION_INVALID", []],
    [1.5, "REVISION_INVALID", []],
    [NaN, "REVISION_INVALID", []],
    [0, "", ["5 put a", "6 put a", "7 put a"]],
    [1, "REVISION_COMPACTED", []],
    [2, "REVISION_COMPACTED", []],
    [3, "", ["3 put a", "4 put a", "5 put a", "6 put a", "7 put a"]],
    [4, "", ["4 put a", "5 put a", "6 put a", "7 put a"]],
    [5, "", ["5 put a", "6 put a", "7 put a"]],
    [7, "", ["7 put a"]],
    [8, "", []],
  ];
  for (const [fromRevision, code, seen] of table) {
    const test = new TestStore();
    test.apply(put("a"), put("a"), put("a"), put("a"), compact(3));
    let consumer: Consumer;
    try {
      consumer = new Consumer(test.watchers, { fromRevision });
    } catch (error) {
      assertEquals((error as DkvError).code, code, `from ${fromRevision}`);
      continue;
    }
    test.deliverAllHistory();
    test.apply(put("a"), put("a"));
    test.apply(put("a"));
    test.deliverAllHistory();
    assertEquals(consumer.canceled?.code ?? "", code, `from ${fromRevision}`);
    assertEquals(consumer.seen, seen, `from ${fromRevision}`);
  }
});

Deno.test("watch: a node without a leader ends its watches once", () => {
  const test = new TestStore();
  const live = new Consumer(test.watchers);
  test.watchers.tick(false);
  test.watchers.tick(false);
  test.watchers.tick(true);
  test.watchers.tick(false);
  test.watchers.tick(false);
  assertEquals(live.canceled, null, "never three ticks in a row");
  test.watchers.tick(false);
  assertEquals(live.canceled?.code, "NO_LEADER");
  const next = new Consumer(test.watchers);
  test.watchers.tick(false);
  test.apply(put("a"));
  assertEquals([next.canceled, next.seen], [null, ["1 put a"]]);
  assertEquals(live.seen, []);
});

Deno.test("watch: progress never gets ahead of events", () => {
  const test = new TestStore();
  const idle = new Consumer(test.watchers, { range: rangeOf("z") });
  const full = new Consumer(test.watchers);
  const future = new Consumer(test.watchers, { fromRevision: 50 });
  full.room = 1;
  test.apply(put("a"));
  test.apply(put("a"));
  const progress = () =>
    [idle, full, future].map(({ watch }) => watch.progress());
  assertEquals(progress(), [2, null, 2]);
  full.room = Infinity;
  assertEquals(progress(), [2, null, 2], "late watchers report no progress");
  test.deliverAllHistory();
  assertEquals(full.seen, ["1 put a", "2 put a"]);
  assertEquals(progress(), [2, 2, 2]);
});

function automatic(revision: number): Request {
  return { type: "compact", revision, raise: false, isAutomatic: true };
}

Deno.test("watch: a watch starts before an automatic compaction if it misses no change, also after a restart", () => {
  const test = new TestStore();
  const long = "x".repeat(200);
  const churn = Array.from({ length: 3000 }, (_, at) => `busy/${at * 7919}`);
  test.apply(put("busy/555x"));
  test.apply(put("quiet/a"), put("gone"), put("quiet/b"), del("quiet/b"));
  const { revision: fromRevision } = test.store;
  const outcomeOf = (range: Range, first = fromRevision + 1) => {
    const consumer = new Consumer(test.watchers, {
      range,
      fromRevision: first,
    });
    test.deliverAllHistory();
    consumer.watch.stop();
    return consumer.canceled?.code ?? consumer.seen.join();
  };
  test.apply(put("first"), put("changed"), del("gone"), put(long), del(long));
  test.apply(...churn.flatMap((key) => [put(key), del(key)]), put("last"));
  test.apply(automatic(test.store.revision), del("quiet/a"));
  const quiet = { start: "quiet/", end: "quiet0" };
  const deleted = `${test.store.revision} delete quiet/a`;
  const lost = ["changed", "gone", long, ...churn].map(rangeOf);
  for (const isRemoved of [false, true]) {
    if (isRemoved) {
      while (test.store.compactor.removeCompacted(100));
      const state = JSON.stringify(test.store.state);
      assert(state.length < 20_000, "the summary of deletes is bounded");
      test.store = loadStore(test.rows, JSON.parse(state), TEST_LIMITS);
      test.watchers.replaceStore(test.store);
    }
    assertEquals(outcomeOf(quiet), deleted);
    assertEquals(outcomeOf(rangeOf("busy/555x")), "");
    assertEquals(outcomeOf(rangeOf("first")), `${fromRevision + 1} put first`);
    assertEquals(outcomeOf(quiet, fromRevision - 1), "REVISION_COMPACTED");
    const outcomes = new Set(lost.map((range) => outcomeOf(range)));
    assertEquals([...outcomes], ["REVISION_COMPACTED"]);
  }
  // As in etcd, a compaction that a client has requested ends every earlier watch.
  test.apply(compact(test.store.revision));
  assertEquals(outcomeOf(quiet), "REVISION_COMPACTED");
});

const key = fc.constantFrom("a", "b", "c");
const request: fc.Arbitrary<Request> = fc.oneof(
  { weight: 4, arbitrary: key.map((one) => put(one)) },
  { weight: 2, arbitrary: key.map(del) },
  fc.constant(delRange(ALL)),
  // The changes of this revision take more than a page.
  fc.constant(transact(put("a", "x".repeat(150)), put("b"), put("c"))),
  fc.nat(30).map(compact),
  { weight: 2, arbitrary: fc.nat(30).map(automatic) },
);
const step = fc.oneof(
  { weight: 5, arbitrary: fc.array(request, { maxLength: 4 }) },
  { weight: 3, arbitrary: fc.record({ pages: fc.nat(3), slice: fc.nat(4) }) },
  { weight: 2, arbitrary: fc.record({ consumer: fc.nat(5), room: fc.nat(6) }) },
  {
    weight: 2,
    arbitrary: fc.record({
      fromRevision: fc.nat(20),
      key: fc.option(key),
      noPuts: fc.boolean(),
      noDeletes: fc.boolean(),
      withPrevious: fc.boolean(),
    }),
  },
  // Installs a snapshot that skips these requests.
  {
    weight: 1,
    arbitrary: fc.record({ skipped: fc.array(request, { maxLength: 4 }) }),
  },
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

function perform(
  test: TestStore,
  options: { consumers: Consumer[]; step: Step },
): void {
  const { consumers, step } = options;
  if (Array.isArray(step)) {
    test.apply(...step);
  } else if ("pages" in step) {
    for (let i = 0; i < step.pages; i++) test.watchers.deliverHistory();
    if (step.slice > 0) test.store.compactor.removeCompacted(step.slice);
  } else if ("room" in step) {
    const consumer = consumers[step.consumer];
    if (consumer !== undefined) consumer.room = step.room;
  } else if ("skipped" in step) {
    test.applyOnly(...step.skipped);
    test.store = loadStore(test.rows, test.store.state, TEST_LIMITS);
    test.watchers.replaceStore(test.store);
  } else {
    const { key, ...options } = step;
    const range = key === null ? ALL : rangeOf(key);
    consumers.push(new Consumer(test.watchers, { ...options, range }));
  }
}

/** The changes that a consumer must have received after it has caught up. */
function expected(model: Model, { options, watch }: Consumer): ModelEvent[] {
  const { range, noPuts, noDeletes } = options;
  return model.events.filter((event) =>
    event.revision >= watch.fromRevision &&
    event.key >= range.start && (range.end === null || event.key < range.end) &&
    !(event.type === "put" ? noPuts : noDeletes)
  );
}

Deno.test("watch: slow consumers get exactly the changes from their first revision, or are rightly canceled", async () => {
  const property = fc.property(fc.array(step, { maxLength: 50 }), (steps) => {
    const test = new TestStore(150);
    const consumers: Consumer[] = [];
    for (const step of steps) perform(test, { consumers, step });
    for (const consumer of consumers) consumer.room = Infinity;
    test.deliverAllHistory();
    test.apply(put("a"), put("b"), put("c"), del("a"), del("b"), del("c"));
    const { compactRevision } = test.model;
    for (const consumer of consumers) {
      const events = expected(test.model, consumer);
      const seen = events.map((event) =>
        `${event.revision} ${event.type} ${event.key}`
      );
      if (consumer.canceled === null) {
        assertEquals(consumer.seen, seen);
      } else {
        assertEquals(consumer.canceled.code, "REVISION_COMPACTED");
        assert(
          consumer.canceled.compactRevision <= compactRevision,
          "canceled with a compact revision that never was",
        );
        assertEquals(consumer.seen, seen.slice(0, consumer.seen.length));
        assert(
          consumer.through + 1 < compactRevision ||
            consumer.watch.fromRevision < compactRevision,
          "canceled although the history was available",
        );
      }
      for (const [i, event] of consumer.events.entries()) {
        const { entry, previous } = events[i]!;
        if (entry !== null) assertEquals([...event.value], [...entry.value]);
        if (!consumer.options.withPrevious) assertEquals(event.previous, null);
        else if (event.previous !== null) {
          assertEquals(event.previous.modRevision, previous?.modRevision);
        } else {
          assert(
            previous === null || event.modRevision <= compactRevision,
            "previous is missing",
          );
        }
      }
    }
  });
  await fc.assert(property, runs(250));
});

Deno.test("watch: the progress of quiet watchers is reported before their revision is compacted", () => {
  const test = new TestStore();
  test.apply(put("a"));
  for (let i = 0; i < 200; i++) test.watchers.tick(true);
  const reports: number[] = [];
  const progressed = (through: number) => reports.push(through);
  const quiet = new Consumer(test.watchers, {
    range: rangeOf("q"),
    progressed,
  });
  const tick = (count: number) => {
    for (let i = 0; i < count; i++) test.watchers.tick(true);
  };
  // A tenth of the history, which is 10 s or 100 revisions.
  tick(100);
  assertEquals(reports, [], "nothing has changed");
  test.apply(put("a"));
  tick(1);
  assertEquals(reports, [2]);
  test.apply(put("a"));
  tick(19);
  assertEquals(reports, [2]);
  tick(1);
  assertEquals(reports, [2, 3]);
  for (let i = 0; i < 10; i++) test.apply(put("a"));
  tick(1);
  assertEquals(reports, [2, 3, 13]);
  // A watcher that is behind must not be told of changes that it has not received.
  quiet.room = 0;
  test.apply(put("q"), ...Array.from({ length: 10 }, () => put("a")));
  tick(100);
  assertEquals(reports, [2, 3, 13]);
  quiet.room = Infinity;
  test.watchers.deliverHistory();
  assertEquals([quiet.seen, reports.length], [["14 put q"], 3]);
});

Deno.test("watch: a user who loses a permission gets no later change", () => {
  const test = new TestStore();
  const apply = (...requests: Request[]) => {
    const { events } = applyEntry(test.store, requests, 0, TRUSTED);
    // As the node does after a change of the users.
    test.watchers.checkPermissions();
    test.watchers.publish(events);
  };
  const permissions = ["a", "b"].map((
    key,
  ) => ({ access: "read", key, rangeEnd: "" } as const));
  apply(...secure(permissions), put("a", "1"));
  const caller: Caller = { type: "user", name: "ann", credential: 0 };
  const [a, b, late] = [
    new Consumer(test.watchers, { caller, range: rangeOf("a") }),
    new Consumer(test.watchers, { caller, range: rangeOf("b") }),
    new Consumer(test.watchers, {
      caller,
      range: rangeOf("a"),
      fromRevision: 1,
    }),
  ];
  const revoke = { type: "revokePermission", role: "r" } as const;
  apply(
    changeUsers({ ...revoke, key: "a", rangeEnd: "" }),
    put("a", "2"),
    put("b", "2"),
  );
  test.deliverAllHistory();
  assertEquals([a.seen, b.seen, late.seen], [[], ["3 put b"], []]);
  assertEquals(
    [a, b, late].map((one) => one.canceled?.code),
    ["PERMISSION_DENIED", undefined, "PERMISSION_DENIED"],
  );
});

Deno.test("watch: with too many deliveries for one turn, only the excess is read from history", () => {
  const test = new TestStore(1 << 20, Infinity);
  const watch = (length: number, range: Range) =>
    Array.from({ length }, () => new Consumer(test.watchers, { range }));
  const busy = watch(1010, ALL);
  watch(20_000, { start: "x", end: "y" });
  test.apply(...Array.from({ length: 1000 }, (_, at) => put(`k${at}`)));
  assertEquals(test.watchers.metrics.late, 10);
  test.deliverAllHistory();
  for (const { events } of busy) assertEquals(events.length, 1000);
});

Deno.test("watch: a resumed watch reads few rows of other keys, however many keys it covers", () => {
  for (const size of [1000, 1100, 20_000]) {
    const test = new TestStore();
    const apply = (keys: string[]) =>
      test.watchers.publish(
        applyEntry(test.store, keys.map((key) => put(key))).events,
      );
    const keys = Array.from({ length: size }, (_, at) => `q/${at}`);
    apply(keys);
    const fromRevision = test.store.revision + 1;
    const changed = keys.filter((_, at) => at % (size / 100) === 0).reverse();
    apply(changed.flatMap((key) => [key, ...Array(100).fill("busy")]));
    const range = { start: "q/", end: "q0" };
    const keysFrom = (fromRevision: number) => {
      const { events } = new Consumer(test.watchers, { range, fromRevision });
      test.rows.rowsRead = 0;
      test.deliverAllHistory();
      const { rowsRead } = test.rows;
      assert(
        rowsRead < 3 * events.length + size / 20,
        `${size} keys: ${rowsRead} rows read`,
      );
      return events.map(({ key }) => key);
    };
    assertEquals(keysFrom(fromRevision), changed);
    assertEquals(keysFrom(1), [...keys, ...changed]);
  }
});

Deno.test("watch: a patient watch outlasts an outage of an hour", () => {
  const electionTicksMin = 10;
  const { watchers } = new TestStore(1 << 20, 100, electionTicksMin);
  const consumer = new Consumer(watchers, { isPatient: true });
  for (let ticks = 0; ticks < 72_000; ticks++) watchers.tick(false);
  const ordinary = new Consumer(watchers, {});
  for (let ticks = 0; ticks < 200; ticks++) watchers.tick(false);
  assertEquals(
    [consumer.canceled?.code, ordinary.canceled?.code],
    [undefined, "NO_LEADER"],
  );
});

/**
 * A store with a tiny cache on a slow disk takes short steps, and gets the same results as its
 * twin, which has everything in memory.
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLessOrEqual,
} from "@std/assert";
import { LIMITS, MIB } from "../../base/limits.ts";
import { allSteps, type Steps } from "../../base/resources/scheduler.ts";
import { STEP_READ_MS, StepTimer } from "../../base/resources/step_timer.ts";
import { INITIAL_WIDTH } from "../../proto/formats/shard_layout.ts";
import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import { KeyLookups } from "../../service/key_lookups.ts";
import { EMPTY_STATE, Store, type WatchEvent } from "../../store.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import type { Request } from "../../store/command.ts";
import { accessesOf } from "../../store/users/footprint.ts";
import { IndexMemory } from "../../store/lsm/memory.ts";
import { SortedPage } from "../../store/lsm/sorted_page.ts";
import { query } from "../../store/operations/read_only_transaction.ts";
import { commandOf } from "../../store/operations/table.ts";
import { STEP_LIMITS } from "../../store/budgets/step_budget.ts";
import { readOf } from "../../store/range.ts";
import { browse } from "../../store/reads/browse.ts";
import { HistoryView } from "../../store/reads/history.ts";
import { scanTenants } from "../../store/reads/tenant_scan.ts";
import { View } from "../../store/reads/view.ts";
import { observe, wrap } from "../costs/counters.ts";
import { FakeRows } from "./fake_rows.ts";
import {
  ALL,
  CURRENT,
  del,
  delRange,
  encodeVersions,
  get,
  indexQuery,
  outcome,
  put,
  transact,
} from "./requests.ts";
import { watchersOf } from "./watches/watchers.ts";

const READ_MS = 5;
/** A step can't end within one search, which reads a few pages of each layer. */
const STEP_READS_MAX = 80;
const KEYS = Array.from({ length: 400 }, (_, at) => `a/${at * 157 % 400}`);
const RECORDS = { start: "a/", end: "a0" };
const INDEX = { prefix: "a/", name: "n", fields: ["n"], unique: true };
const CREATE: Request = { type: "createIndexes", indexes: [INDEX] };
const QUERY = indexQuery(INDEX);
const SCAN = { range: RECORDS, limit: 0, keysOnly: false, reverse: false };
const READS = [
  ...KEYS.map(get),
  { type: "list", ...CURRENT, ...SCAN } as const,
  readOf(RECORDS, { revision: 2 }),
  readOf(RECORDS, { sortTarget: "value", sortOrder: "descend" }),
  QUERY,
];

function putAll(first: number) {
  return transact(...KEYS.map((key, at) => put(key, `{"n":${first + at}}`)));
}

function* applying(store: Store, request: Request) {
  const command = { origin: 1, id: 1, caller: TRUSTED, writeId: null, request };
  const batch = { timeMs: 1, wallTimeMs: 1, commands: [command] };
  const entry = { index: store.appliedIndex + 1, term: 1, batch };
  const [applied] = yield* store.applyInSteps(entry);
  assertEquals(outcome(applied!.result), "ok");
  return [applied, store.state];
}

class Twins {
  readonly fastRows = new FakeRows(new IndexMemory());
  readonly fast = openStore(this.fastRows);
  readonly slow: Store;
  readMs = READ_MS;
  #reads = 0;

  constructor() {
    const sizes = {
      ...new IndexMemory().sizes,
      leafBytes: 100,
      fanout: 16,
      skippedKeysMax: 12,
    };
    const rows = new FakeRows(new IndexMemory(21_000, sizes));
    const timer = rows.pages.timer = new StepTimer(STEP_READ_MS);
    const wait = () => {
      this.#reads++;
      timer.add(this.readMs);
    };
    observe(rows.pages, "read", wait);
    observe(rows, "readVersion", wait);
    wrap(
      rows,
      "readValues",
      (read, [positions]) =>
        positions.map((position, at) =>
          at > 0 && timer.isUp ? undefined : read([position])[0]
        ),
    );
    this.slow = openStore(rows);
  }

  /** Both stores get indexed records, which have two versions each. */
  fill(): this {
    this.apply(putAll(0), CREATE);
    while (this.fast.indexWork.isUnfinished) {
      this.apply({ type: "advanceIndexes" });
    }
    this.apply(putAll(0.5));
    return this;
  }

  apply(...requests: Request[]): void {
    for (const request of requests) {
      this.compare((store) => applying(store, request));
    }
  }

  /** Runs the same work on both stores. Returns the number of steps that the slow store takes. */
  compare(begin: (store: Store) => Steps<unknown>): number {
    const expected = allSteps(begin(this.fast));
    const steps = begin(this.slow);
    for (let count = 1;; count++) {
      this.#reads = 0;
      this.slow.stepBudget.beginStep(STEP_LIMITS.keysPerStep);
      const { done, value } = this.slow.timer.step(() => steps.next());
      if (this.readMs > 0) assertLessOrEqual(this.#reads, STEP_READS_MAX);
      if (!done) continue;
      assertEquals(value, expected);
      return count;
    }
  }
}

function openStore(rows: FakeRows): Store {
  const range = { base: 1, start: 0, end: INITIAL_WIDTH };
  const initialShard = { range, shardsMin: 1 };
  return new Store(rows, { state: EMPTY_STATE, limits: LIMITS, initialShard });
}

const listFrom = (first: number) =>
  put("a/list", JSON.stringify({ n: KEYS.map((_, at) => first + at) }));
const compares = KEYS.map((
  key,
) => ({ key, relation: "equal", version: 2 } as const));
const queried = { ...QUERY, last: "", count: KEYS.length, revision: 1000 };

const COMMANDS: Record<string, Request[]> = {
  "reads in the log": [transact(...READS)],
  "comparisons": [{
    ...putAll(0),
    compares: [...compares, { key: "", relation: "equal", queried }],
  }],
  "a record with many entries": [listFrom(0.25), listFrom(0.75)],
  "a revert": [{ type: "revert", transaction: { ...putAll(0), compares } }],
  "a range delete": [delRange(RECORDS, true)],
  "a dropped index": [{ type: "dropIndex", index: INDEX }],
  "an erased tenant": [{ type: "eraseTenant", tenant: "a" }],
  "trimming": [
    { type: "split", cut: 1, child: 1, group: "g", founders: [] },
    ...Array<Request>(8).fill({ type: "trimShard", shardsMin: 2 }),
  ],
};

for (const [name, requests] of Object.entries(COMMANDS)) {
  Deno.test(`slow disk: short steps and the same state for ${name}`, () => {
    new Twins().fill().apply(...requests);
  });
}

Deno.test("slow disk: a restore pauses within one load", () => {
  const { fastRows: rows } = new Twins().fill();
  const versions = rows.scanVersions(1, Infinity).map(({ position }) =>
    rows.readVersion(position)
  );
  const loads = [versions.splice(0, KEYS.length), versions].map((
    some,
    block,
  ) => ({
    type: "load",
    id: "r",
    block,
    value: encodeVersions(some),
    leases: [],
    messages: [],
  } as const));
  const begin = {
    type: "begin",
    id: "r",
    revision: 1000,
    databases: [],
  } as const;
  const twins = new Twins();
  const counts = [begin, ...loads].map((step) => {
    while (twins.slow.merges.mergeAhead());
    return twins.compare((store) => applying(store, { type: "restore", step }));
  });
  assertGreater(counts.at(-1)!, 10);
});

function* watching(store: Store): Steps<WatchEvent[]> {
  const watchers = watchersOf(store);
  const seen: WatchEvent[] = [];
  watchers.add({
    caller: TRUSTED,
    range: ALL,
    fromRevision: 1,
    withPrevious: true,
    noPuts: false,
    noDeletes: false,
    hasRoom: () => true,
    deliver: (events) => seen.push(...events) > 0,
    cancel: (error) => assert(false, error.message),
  });
  while (watchers.deliverHistory()) yield;
  store.changes.takeEvents();
  yield* applying(store, putAll(2000));
  watchers.publish(store.changes.takeEvents());
  do yield; while (watchers.deliverHistory());
  assertEquals(seen.length, 3 * KEYS.length);
  return seen;
}

const viewOf = (store: Store, revision = 0) =>
  new View(() => store, { revision });

const READERS: Record<string, (store: Store) => Steps<unknown>> = {
  "a transaction, whose pauses don't count as work": (store) =>
    query(transact(...READS), {
      view: viewOf(store),
      ...LIMITS,
      workMax: 20 * KEYS.length,
    }),
  "a count of the past": (store) => viewOf(store, 2).count(RECORDS),
  "the size of an index in the past": (store) => {
    const view = viewOf(store, store.revision - 1);
    return view.indexInfo(view.readyIndex(INDEX));
  },
  "the tree of keys": (store) =>
    browse(viewOf(store, 2), { prefix: "a/", start: "", search: "" }),
  "the records of all tenants": (store) =>
    scanTenants(viewOf(store), { prefix: "", start: "", limit: 0 }),
  "differences": (store) =>
    new HistoryView(() => store, () => null).diffKeys({
      wallMs: 0,
      keys: KEYS,
      fromRevision: 2,
      toRevision: 0,
      bytesMax: Infinity,
    }),
  *"the prediction for a quota"(store) {
    const request = putAll(5000);
    const footprint = commandOf(request).footprint(request);
    return accessesOf(footprint).map(
      yield* store.usage.indexGrowth(footprint)!(),
    );
  },
  *"the lookups for a quota"(store) {
    const stored = new KeyLookups(store, [...KEYS]);
    yield* stored.finish();
    return KEYS.map((key) => [stored.has(key), stored.valueBytesOf(key)]);
  },
  "late and live watchers": watching,
};

Deno.test("slow disk: reads take short steps, and get the same results", async (test) => {
  const twins = new Twins().fill();
  for (const [name, read] of Object.entries(READERS)) {
    await test.step(name, () => assertGreater(twins.compare(read), 10));
  }
});

Deno.test("slow disk: counts in many layers end a step even if no read waits", () => {
  const twins = new Twins().fill();
  twins.readMs = 0;
  const count = {
    key: "a/",
    end: "a0",
    relation: "greater",
    count: 0,
  } as const;
  const request = { ...transact(), compares: Array(900).fill(count) };
  assertGreater(twins.compare((store) => applying(store, request)), 1);
});

Deno.test("slow disk: the check of a unique value pauses among the duplicates that its transaction deletes", () => {
  const twins = new Twins();
  const declared = { ...INDEX, prefix: EVERY_TENANT };
  // With such long keys, the entries fill more leaves than a step may read.
  const duplicates = KEYS.map((key) => put(key.padEnd(20, "-"), '{"n":1}'));
  twins.apply(transact(...duplicates), {
    type: "createIndexes",
    indexes: [declared],
  });
  twins.apply({ type: "advanceIndexes" });
  assertEquals(twins.slow.usage.contents.indexes?.failed, 1);
  const old = { start: "a/", end: "a/new" };
  twins.apply(transact(delRange(old), put("a/new", '{"n":1}')));
});

Deno.test("slow disk: searches that pass deleted keys of megabytes end a step even if no read waits", () => {
  const rows = new FakeRows(new IndexMemory(100 * MIB));
  rows.pages.timer = new StepTimer(STEP_READ_MS);
  const store = openStore(rows);
  const keys = KEYS.slice(0, 4).map((key) => key.padEnd(4 * MIB));
  for (const key of keys) allSteps(applying(store, put(key)));
  // A search passes a deleted key only if its put and its tombstone are in different layers.
  store.merges.flushMemtables();
  while (store.merges.mergeAhead());
  for (const key of keys) allSteps(applying(store, del(key)));
  const indexes = KEYS.slice(0, 8).map((_, at) => ({
    ...INDEX,
    name: `${at}`,
  }));
  const request: Request = { type: "createIndexes", indexes };
  const footprint = commandOf(request).footprint(request);
  const prediction = store.usage.indexGrowth(footprint)!();
  let passedBytes = 0;
  using _spy = observe(
    SortedPage.prototype,
    "keyAt",
    (_, { length }) => passedBytes += length,
  );
  for (const steps of [prediction, applying(store, request)]) {
    const byStep: number[] = [];
    for (let isDone = false; !isDone; byStep.push(passedBytes)) {
      passedBytes = 0;
      store.stepBudget.beginStep(STEP_LIMITS.keysPerStep);
      isDone = store.timer.step(() => steps.next()).done!;
    }
    // A step can't end within one search, so it passes all keys once.
    assertEquals(Math.max(...byStep), keys.join("").length);
  }
});

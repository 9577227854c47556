/**
 * A store with tiny batches must show the same keys and give the same results as a store that
 * deletes all expired keys at once, which `tests/store/model_test.ts` compares with the model.
 */

import {
  assert,
  assertEquals,
  assertLess,
  assertLessOrEqual,
} from "@std/assert";
import * as fc from "fast-check";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import { bookkeepingKey } from "../../../proto/formats/bookkeeping.ts";
import { revertRequest } from "../../../service/grpc/history.ts";
import type { Result, Store, StoreLimits } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import {
  AWAITS_EXPIRY,
  isProvisional,
  POSTPONED,
} from "../../../store/budgets/command_budget.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { readOf } from "../../../store/range.ts";
import { queryIndex } from "../../../store/reads/index_query.ts";
import { View } from "../../../store/reads/view.ts";
import { countDuring } from "../../costs/counters.ts";
import { SEED } from "../../harness/seed.ts";
import { emptyStore } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  atomic,
  del,
  delRange,
  get,
  grant,
  indexQuery,
  list,
  outcome,
  put,
  setUntil,
  transact,
} from "../requests.ts";
import { assertKeyIndex, loadStore } from "../../harness/store.ts";

const EXPIRE = { type: "expire" } as const;
const INDEX = { prefix: "r/", name: "n", fields: ["n"], unique: true };
const CREATE: Request = { type: "createIndexes", indexes: [INDEX] };
const DENO_KV = "denokv/default/";

function keysBelow(prefix: string, length: number): string[] {
  return Array.from({ length }, (_, at) => prefix + at);
}

function expiring(key: string, value = "1", ttlMs = 10) {
  return { ...put(key, value), ttlMs };
}

/** The commit of a transaction that has counted the records of the index. */
function ifRecords(count: number): Request {
  const { range } = indexQuery(INDEX);
  const revision = Number.MAX_SAFE_INTEGER;
  const queried = {
    range,
    reverse: false,
    cursor: "",
    last: "",
    count,
    revision,
  };
  return {
    ...transact(put("sold")),
    compares: [{ key: "", relation: "equal", queried }],
  };
}

function ifKeys(prefix: string, count: number): Request {
  const { start: key, end } = prefixRange(prefix);
  return {
    ...transact(put("sold")),
    compares: [{ key, end, relation: "equal", count }],
  };
}

function succeeded(result: Result): boolean | string {
  return result.type === "transact" ? result.succeeded : outcome(result);
}

/** A store with a clock, which applies each entry in the smallest steps. */
class Site {
  store: Store;
  nowMs = 1;
  isExpiryPaused = false;
  readonly reload: () => void;

  constructor(limits: Partial<StoreLimits> = { expiryBatchWork: 10 }) {
    const { store, rows } = emptyStore(limits);
    this.store = store;
    this.reload = () =>
      this.store = loadStore(rows, this.store.state, { ...LIMITS, ...limits });
  }

  entry(...requests: Request[]): Result[] {
    const { store, nowMs, isExpiryPaused } = this;
    const commands = requests.map((request, id) => ({
      origin: 1,
      id,
      caller: TRUSTED,
      writeId: null,
      request,
    }));
    const batch = {
      timeMs: nowMs,
      wallTimeMs: nowMs,
      isExpiryPaused,
      commands,
    };
    const steps = store.applyInSteps({
      index: store.appliedIndex + 1,
      term: 1,
      batch,
    });
    while (true) {
      store.stepBudget.beginStep(1);
      const { value } = steps.next();
      if (value) return value.map(({ result }) => result);
    }
  }

  /** Repeats a request as its node would. */
  write(request: Request): Result {
    while (true) {
      const result = this.entry(request)[0]!;
      if (!isProvisional(result)) return result;
      if (result === AWAITS_EXPIRY) this.catchUp();
    }
  }

  catchUp(): void {
    while (this.store.expiry.isBehind) this.entry(EXPIRE);
  }

  get view(): View {
    const { untilMs } = this.store.expiry;
    return new View(() => this.store, {
      expired: { untilMs, finalUntilMs: untilMs },
    });
  }

  /** Puts 100 keys below `old/`, and further keys behind them, and lets them all expire. */
  withBacklog(...requests: Request[]): this {
    this.entry(
      ...keysBelow("old/", 100).map((key) => expiring(key)),
      ...requests,
    );
    this.nowMs = 100;
    this.entry();
    return this;
  }
}

/** The two stores have different revisions. */
function withoutRevisions(value: unknown): string {
  return JSON.stringify(
    value,
    (name, one) =>
      /revision|hiddenUntil|message/i.test(name)
        ? undefined
        : typeof one === "bigint"
        ? `${one}`
        : one,
  );
}

function readAll(view: View): string {
  const ranges = [ALL, prefixRange("r/"), prefixRange("k/")];
  return withoutRevisions([
    ranges.map((range) => allSteps(view.count(range))),
    view.newReader().pages({ operation: readOf(ALL, {}), at: view.point })
      .toArray().flat(),
    [false, true].map((countOnly) =>
      allSteps(queryIndex(indexQuery(INDEX, { countOnly }), view, UNMETERED))
    ),
    allSteps(queryIndex(indexQuery(INDEX, { offset: 1 }), view, UNMETERED)),
  ]);
}

const key = fc.constantFrom(
  ...keysBelow("r/", 6),
  ...keysBelow("k/", 6),
  `${DENO_KV}a`,
);
const range = fc.constantFrom("r/", "k/").map(prefixRange);
const ttlMs = fc.integer({ min: 1, max: 6 });
const record = fc.nat(6).map((n) => JSON.stringify({ n }));
const request = fc.oneof<fc.MaybeWeightedArbitrary<Request>[]>(
  {
    weight: 10,
    arbitrary: fc.tuple(key, record, ttlMs).map((all) => expiring(...all)),
  },
  fc.tuple(key, record).map((all) => ({
    ...put(...all),
    returnPrevious: true,
  })),
  key.map(del),
  range.map((range) => delRange(range, true)),
  fc.tuple(key, key).map(([from, to]) =>
    transact({ type: "rename", from, to })
  ),
  fc.tuple(key, ttlMs).map(([key, ttlMs]) =>
    transact(atomic(key, "", { function: "touch", lease: 0n, ttlMs }))
  ),
  fc.tuple(key, key).map(([key, other]) => ({
    ...transact(get(other)),
    compares: [{ key, relation: "equal", version: 0 }],
  })),
  fc.tuple(range, fc.nat(2)).map(([{ start: key, end }, count]) => ({
    ...transact(),
    compares: [{ key, end, relation: "equal", count }],
  })),
  fc.nat(3).map(ifRecords),
  fc.constantFrom<Request[]>(
    EXPIRE,
    transact(list({ limit: 2 })),
    transact(indexQuery(INDEX)),
    transact(indexQuery(INDEX, { countOnly: true })),
    {
      type: "atomicWrite",
      database: "default",
      checks: [{ key: "a", versionstamp: "" }],
      mutations: [],
    },
  ),
);

Deno.test("expiry: no command and no read can tell that keys are deleted late", async () => {
  const round = fc.record({
    afterMs: fc.nat(6),
    reloads: fc.boolean(),
    requests: fc.array(request, { maxLength: 10 }),
  });
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 12 }),
      fc.array(round, { minLength: 4 }),
      (expiryBatchWork, rounds) => {
        const sites = [new Site({ expiryBatchWork }), new Site({})];
        const assertSame = (read: (site: Site) => unknown) =>
          assertEquals(read(sites[0]!), read(sites[1]!));
        for (const site of sites) site.write(CREATE);
        for (const { afterMs, reloads, requests } of rounds) {
          if (reloads) sites[0]!.reload();
          assertSame((site) => {
            site.nowMs += afterMs;
            site.entry();
            const { view } = site;
            const before = readAll(view);
            const results = requests.map((request) =>
              withoutRevisions(site.write(request))
            );
            return [before, results, readAll(view), readAll(site.view)];
          });
        }
        sites[0]!.catchUp();
        assertKeyIndex(sites[0]!.store);
        assertSame(({ store }) => store.usage.metrics.keys);
      },
    ),
    { seed: SEED, numRuns: 100 },
  );
});

Deno.test("expiry: only the first entry and the leader's steps delete a batch", () => {
  const site = new Site().withBacklog();
  assertEquals(site.store.usage.metrics.keys, 91);
  site.entry(del("other"));
  assertEquals(site.store.usage.metrics.keys, 91);
  site.entry(EXPIRE);
  assertEquals(site.store.usage.metrics.keys, 82);
});

Deno.test("expiry: single keys never wait for the backlog, and a range only for its own keys", () => {
  const site = new Site().withBacklog(expiring("few/1"));
  const results = site.entry(
    transact(...keysBelow("old/", 50).map((key) => put(key))),
    delRange(prefixRange("few/")),
    delRange(prefixRange("old/")),
  );
  assertEquals(results.map(isProvisional), [false, false, true]);
  assertEquals(site.store.keys.get("old/49", 0)?.version, 1);
});

/** 1000 records with an index. Unless `hasBacklog` is false, keys on both sides have expired. */
function withRecords({ ttlMs = 0, hasBacklog = true }): Site {
  const site = new Site();
  site.write(CREATE);
  site.entry(
    ...keysBelow("r/", 1000).map((key, n) => {
      const value = JSON.stringify({ n });
      return ttlMs ? expiring(key, value, ttlMs) : put(key, value);
    }),
    ...["a/", "z/"].flatMap((prefix) => keysBelow(prefix, 1000))
      .map((key) => expiring(key)),
  );
  if (hasBacklog) site.nowMs = 100;
  site.entry();
  return site;
}

for (const ttlMs of [0, 600_000]) {
  Deno.test(`expiry: counts outside the backlog neither wait nor pass their keys${ttlMs ? ", which expire later" : ""}`, async () => {
    const site = withRecords({ ttlMs });
    const records = prefixRange("r/");
    const { total } = await countDuring(() => {
      const count = indexQuery(INDEX, { countOnly: true });
      const results = site.entry(
        ifRecords(1000),
        ifKeys("r/", 1000),
        ifRecords(999),
      );
      assertEquals(results.map(succeeded), [true, true, false]);
      assertEquals(allSteps(site.view.count(records)), 1000);
      assertEquals(
        allSteps(queryIndex(count, site.view, UNMETERED)).count,
        1000,
      );
      return Promise.resolve();
    });
    assertLess(total.visits + total.lookups, 100);
    assert(site.store.expiry.isBehind);
  });
}

Deno.test("expiry: a small query passes no records that expire later in the backlog's minute", () => {
  const site = withRecords({ ttlMs: 50_000 });
  const query = transact(indexQuery(INDEX, { equals: ["7"] }), put("sold"));
  const { work } = site.store.state;
  assertEquals(site.entry(query).map(succeeded), [true]);
  assertLess(site.store.state.work - work, 100);
});

Deno.test("expiry: a large query deletes the few expired records of its index, and doesn't wait for others", () => {
  const site = withRecords({ hasBacklog: false });
  site.entry(expiring("r/7", '{"n":7}', 20));
  site.nowMs = 100;
  site.entry();
  const { view } = site;
  assertEquals(site.entry(ifRecords(999)).map(succeeded), [true]);
  assert(site.store.expiry.isBehind);
  // The older view still has the record that the commit has deleted.
  const count = indexQuery(INDEX, { countOnly: true });
  assertEquals(allSteps(queryIndex(count, view, UNMETERED)).count, 999);
});

Deno.test("expiry: a large query waits if more than a batch of its own records have expired", () => {
  const site = withRecords({ ttlMs: 20 });
  assertEquals(site.entry(ifRecords(0)), [AWAITS_EXPIRY]);
  assertEquals(succeeded(site.write(ifRecords(0))), true);
});

Deno.test("expiry: expired records neither keep a unique value nor make a build fail", () => {
  const site = new Site().withBacklog(
    expiring("r/a", '{"n":1}'),
    put("r/b", '{"n":1}'),
    expiring("r/c", '{"n":2}', 150),
  );
  site.entry(CREATE, { type: "advanceIndexes" });
  site.nowMs = 200;
  site.isExpiryPaused = true;
  assertEquals(site.entry(put("r/d", '{"n":2}')).map(outcome), ["DISK_FULL"]);
  site.isExpiryPaused = false;
  assertEquals(
    outcome(site.write({ ...put("r/d", '{"n":2}'), requiredIndexes: [INDEX] })),
    "ok",
  );
  assertEquals(outcome(site.write(put("r/e", '{"n":1}'))), "UNIQUE_VIOLATION");
  assert(site.store.expiry.isBehind);
});

Deno.test("expiry: writes with TTLs shrink the backlog, without any step of the leader", () => {
  const site = new Site().withBacklog();
  for (let round = 0; round < 5; round++, site.nowMs += 10) {
    site.entry(...keysBelow(`new${round}/`, 30).map((key) => expiring(key)));
  }
  assertLessOrEqual(site.store.usage.metrics.keys, 60);
});

Deno.test("expiry: after the clocks are set back, no key returns, and no new key ends early", () => {
  const site = new Site().withBacklog();
  site.nowMs = 2;
  site.entry();
  assertEquals(site.view.get("old/99"), null);
  site.write(expiring("new"));
  assertEquals(allSteps(site.view.count(ALL)), 1);
});

Deno.test("expiry: a key that was written after its deadline doesn't return when the clocks are set back, even after a restart", () => {
  const [running, restarted] = [new Site(), new Site()];
  for (const site of [running, restarted]) {
    site.nowMs = 1000;
    site.entry(setUntil("late", 900));
    assertEquals(site.view.get(`${DENO_KV}late`), null);
    if (site === restarted) site.reload();
    site.nowMs = 500;
    site.entry();
    assertEquals(site.store.usage.metrics.keys, 0);
  }
  assertEquals(restarted.store.state, running.store.state);
});

Deno.test("expiry: without room, keys are hidden, and nothing is written", () => {
  const site = new Site();
  site.isExpiryPaused = true;
  site.withBacklog(grant(1n, 10), put("leased", "v", 1n));
  assertEquals(site.entry(EXPIRE, transact(get("old/1"))).map(outcome), [
    "ok",
    "DISK_FULL",
  ]);
  assertEquals(
    [site.view.get("old/1"), site.store.usage.metrics.keys],
    [null, 101],
  );
  assertEquals(
    [site.store.timers.dueWallMs, site.store.timers.dueLogMs],
    [Infinity, Infinity],
  );
  site.isExpiryPaused = false;
  site.catchUp();
  assertEquals(site.store.usage.metrics.keys, 0);
});

Deno.test("expiry: a revert restores a key whose later value awaits its delete", () => {
  const site = new Site().withBacklog(put("a", "good"), expiring("a", "bad"));
  const to = site.store.keys.get("a", 0)!;
  const from = site.store.keys.get("a", to.modRevision - 1);
  site.write(revertRequest([{ key: "a", from, to }], site.store.revision));
  assertEquals(site.view.get("a")?.value, from!.value);
});

for (const isExpired of [false, true]) {
  Deno.test(`expiry: a large lease that ${isExpired ? "runs out" : "is revoked"} takes nothing more, and ends with its lock`, () => {
    const site = new Site({ expiryBatchWork: 10, derivedBytesMax: 5000 });
    const lock = bookkeepingKey("lock", "a");
    const keys = [lock, ...keysBelow("z", 100)];
    site.entry(
      grant(1n, 10),
      grant(2n, 150),
      ...keys.map((key) => put(key, "v", 1n)),
    );
    site.store.changes.takeEvents();
    if (isExpired) site.nowMs = 100;
    site.entry(...isExpired ? [] : [{ type: "revoke", lease: 1n } as const]);
    const first = site.store.changes.takeEvents();
    assertLess(first.length, 10);
    site.reload();
    const late = site.entry(
      { type: "keepAlive", lease: 1n },
      put("late", "v", 1n),
      grant(1n, 10),
    );
    assertEquals(late.map(outcome), [
      "LEASE_NOT_FOUND",
      "LEASE_NOT_FOUND",
      "LEASE_EXISTS",
    ]);
    site.nowMs = 200;
    site.entry();
    assertEquals(
      site.store.timers.leaseInfo(2n),
      null,
      "A small lease waits behind the large one",
    );
    site.catchUp();
    const events = [...first, ...site.store.changes.takeEvents()];
    assertEquals([events.length, events.at(-1)!.key], [keys.length, lock]);
    assert(events.every((event) => Boolean(event.isExpired) === isExpired));
    assertEquals(site.store.usage.metrics.leases, 0);
  });
}

Deno.test("expiry: a lease ends in one revision or begins with a batch, also if only its index entries don't fit", () => {
  const sizes = new Set<string>();
  for (let length = 5; length < 30; length++) {
    const site = new Site({ expiryBatchWork: 10, derivedBytesMax: 4000 });
    site.write(CREATE);
    site.entry(
      grant(1n, 10),
      ...keysBelow("r/", length).map((key, n) => put(key, `{"n":${n}}`, 1n)),
    );
    site.entry({ type: "revoke", lease: 1n });
    const deleted = length - site.store.keys.count(prefixRange("r/"), 0);
    sizes.add(deleted === length ? "all" : deleted < 5 ? "a batch" : "more");
  }
  assertEquals([...sizes], ["all", "a batch"]);
});

Deno.test("expiry: leases that end together take one revision each, in several entries", () => {
  const site = new Site();
  for (const lease of [1n, 2n, 3n]) {
    site.entry(
      grant(lease, 10),
      ...keysBelow(`${lease}/`, 20).map((key) => put(key, "v", lease)),
    );
  }
  const { revision } = site.store;
  site.nowMs = 100;
  site.entry();
  assertEquals(site.store.usage.metrics.keys, 40);
  site.catchUp();
  assertEquals(
    [site.store.usage.metrics.keys, site.store.revision],
    [0, revision + 3],
  );
});

Deno.test("a full log entry postpones its remaining commands, except for renewals", () => {
  const { store } = emptyStore({ entryWrittenBytesMax: 1000 });
  const writeId = { client: "c", sequence: 1, doneBelow: 1 };
  const { results } = applyEntry(store, [
    grant(1n, 10),
    put("large", "v".repeat(1000)),
    [writeId, put("late")],
    { type: "keepAlive", lease: 1n },
  ]);
  assertEquals(results.map(({ result }) => result === POSTPONED), [
    false,
    false,
    true,
    false,
  ]);
  applyEntry(store, [[writeId, put("late")]]);
  assertEquals(store.keys.get("late", 0)?.version, 1);
});

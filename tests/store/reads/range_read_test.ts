import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import type { Operation } from "../../../proto/generated/kvstore.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { RowRemoval } from "../../../cluster/group/compaction.ts";
import {
  rangeOf,
  type RangeOperation,
  type RangeQuery,
} from "../../../store/range.ts";
import { RangeReader } from "../../../store/reads/range_read.ts";
import type { OperationResult, Store } from "../../../store.ts";
import { observe } from "../../costs/counters.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { READ_ALL, runs, SORTING } from "../arbitrary.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, transact } from "../requests.ts";
import { applyAtOnce, loadStore } from "../../harness/store.ts";

function put(key: string, byte = 0) {
  const value = Uint8Array.of(byte);
  return { type: "put", key, value, lease: 0n, returnPrevious: true } as const;
}

function remove(range = READ_ALL.range) {
  return { type: "delete", range, returnPrevious: true } as const;
}

function apply(store: Store, ...requests: Request[]) {
  return applyEntry(store, requests).results[0]!.result;
}

function queryOf(
  store: Store,
  options: Partial<RangeOperation> = {},
): RangeQuery {
  return {
    operation: { ...READ_ALL, ...options },
    at: store.keys.pointOf(0),
  };
}

function read(store: Store, query: RangeQuery, keysPerStep = 10) {
  const reader = new RangeReader(() => store.keys, keysPerStep);
  const { count, more, pages } = allSteps(reader.select(query));
  return { count, more, entries: [...pages()].flat() };
}

const KEYS = Array.from({ length: 100 }, (_, at) => `k${at + 100}`);

function filled() {
  const made = emptyStore();
  apply(made.store, ...KEYS.map((key) => put(key)));
  made.rows.rowsRead = 0;
  return made;
}

Deno.test("store/range_read: only pages read rows, a few each, all of one revision, even after a snapshot", () => {
  let { store, rows } = filled();
  const expected = read(store, queryOf(store)).entries;
  rows.rowsRead = 0;
  const reader = new RangeReader(() => store.keys, 10);
  const { pages } = allSteps(reader.select(queryOf(store)));
  assertEquals(rows.rowsRead, 0);
  const entries = [];
  for (const page of pages()) {
    assert(rows.rowsRead <= 20, `${rows.rowsRead} rows read in one step`);
    entries.push(...page);
    apply(store, put("k1901"), put("k150", 1), remove(rangeOf("k180")));
    store = loadStore(rows, store.state, TEST_LIMITS);
    rows.rowsRead = 0;
  }
  assertEquals(entries.map(({ key }) => key), KEYS);
  assertEquals(entries, expected);
});

Deno.test("store/range_read: a read of one step searches the index once, unless it has to wait", () => {
  const { store } = filled();
  const results = [false, true].map((waits) => {
    let searches = 0;
    const { keys } = store;
    const scan = keys.scan.bind(keys);
    keys.scan = (...args) => (searches++, scan(...args));
    const reader = new RangeReader(() => keys);
    const { pages } = allSteps(reader.select(queryOf(store)));
    if (waits) reader.forget();
    return { keys: [...pages()].flat().map(({ key }) => key), searches };
  });
  assertEquals(results, [1, 2].map((searches) => ({ keys: KEYS, searches })));
});

Deno.test("store/range_read: a pin keeps a compacted revision until it ends or expires", () => {
  for (const expires of [false, true]) {
    const { store } = filled();
    const query = queryOf(store);
    const removal = new RowRemoval();
    const unpin = removal.pin(store.compactRevision, store.state.timeMs);
    apply(store, remove());
    apply(store, { type: "compact", revision: store.revision, raise: false });
    while (removal.step(store));
    assertEquals(read(store, query).entries.length, KEYS.length);
    if (expires) removal.timeMs = store.timeMs + LIMITS.pinnedHistoryMsMax;
    else unpin();
    while (removal.step(store));
    assertEquals(
      assertThrows(() => read(store, query), DkvError).code,
      "UNREACHABLE",
    );
  }
});

const OPTIONS = fc.record({
  limit: fc.integer({ min: 0, max: 70 }),
  ...SORTING,
  keysOnly: fc.boolean(),
  countOnly: fc.boolean(),
  modRevisionMin: fc.constantFrom(0, 170),
  createRevisionMax: fc.constantFrom(0, 30),
});

Deno.test("store/range_read: neither the number of steps nor the memory for a sort changes the result", async () => {
  const { store } = emptyStore();
  for (let at = 0; at < 200; at++) {
    apply(store, put(`k${at * 37 % 60}`, at * 11 % 7));
  }
  const steps = fc.integer({ min: 1, max: 20 });
  const memory = fc.integer({ min: 300, max: 12_000 });
  const property = fc.property(
    OPTIONS,
    steps,
    memory,
    (options, keysPerStep, sortBytesMax) => {
      const query = queryOf(store, options);
      const expected = read(store, query, 1000);
      using _limits = smallerLimits({ sortBytesMax });
      assertEquals(read(store, query, keysPerStep), expected);
    },
  );
  await fc.assert(property, runs(200));
});

Deno.test("store/range_read: the sorted ranges of a request keep a bounded number of keys", () => {
  using _limits = smallerLimits({ sortBytesMax: 2000 });
  const { store } = filled();
  const reader = new RangeReader(() => store.keys, 10);
  for (const limit of [5, 100, 5, 100, 60]) {
    const query = queryOf(store, {
      sortTarget: "modRevision",
      sortOrder: "descend",
      limit,
    });
    const entries = [...allSteps(reader.select(query)).pages()].flat();
    assertEquals(
      entries.map(({ key }) => key),
      KEYS.toReversed().slice(0, limit),
    );
    assert(reader.sortedKeyBytes <= 2 * LIMITS.sortBytesMax);
  }
});

Deno.test("store/range_read: a sort takes a pass for about every 200,000 keys that it returns", () => {
  // With 1/20,000 of the memory, 100 keys need as many passes as two million keys on a real node.
  using _limits = smallerLimits({ sortBytesMax: LIMITS.sortBytesMax / 20_000 });
  const { store } = emptyStore();
  for (let at = 0; at < 100; at++) {
    apply(store, put(`${100 + at}`.padEnd(40), 1));
  }
  const passesFor = (limit: number) => {
    const query = queryOf(store, {
      sortTarget: "modRevision",
      sortOrder: "descend",
      limit,
    });
    let visited = 0;
    using _spy = observe(
      store.keys,
      "scan",
      (_, part) => visited += part.visited,
    );
    read(store, query, 10);
    return visited / 100;
  };
  // Two more passes find that the keys don't fit into the memory, and measure the response.
  assertEquals([passesFor(5), passesFor(0)], [1, 10 + 2]);
});

Deno.test("store/range_read: deferred reads see the state in the middle of their transaction", async () => {
  const operations: Operation[] = [
    put("k101", 1),
    put("new"),
    remove({ start: "k110", end: "k130" }),
    remove({ start: "k120", end: "k140" }),
    READ_ALL,
    { ...READ_ALL, revision: 50 },
    { ...READ_ALL, sortTarget: "modRevision", sortOrder: "descend", limit: 3 },
  ];
  const property = fc.property(fc.shuffledSubarray(operations), (some) => {
    const { store } = filled();
    const request = transact(...some);
    const now = apply(filled().store, request);
    const command = { origin: 1, id: 1, writeId: null, caller: ANONYMOUS };
    const later = applyAtOnce(store, {
      index: store.appliedIndex + 1,
      term: 1,
      batch: {
        timeMs: 0,
        commands: [{ ...command, request, deferReads: true }],
      },
    }).results[0]!.result;
    apply(store, remove());
    const complete = ({ deferred, ...result }: OperationResult) => {
      const found = read(store, deferred!);
      if (result.type === "range") return { ...result, ...found };
      const { entries } = found;
      return {
        ...result,
        previous: result.type === "put" ? entries[0] ?? null : entries,
      };
    };
    assert(now.type === "transact" && later.type === "transact");
    assertEquals<unknown>(later.results.map(complete), now.results);
  });
  await fc.assert(property, runs(40));
});

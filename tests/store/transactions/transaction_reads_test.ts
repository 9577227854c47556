/** How much the ranges of one transaction may read, since every node reads them in one step. */

import { DkvError } from "../../../base/errors.ts";
import { KIB } from "../../../base/limits.ts";
import { query } from "../../../store/operations/read_only_transaction.ts";
import { assert, assertEquals, assertLess, assertThrows } from "@std/assert";
import type { TransactRequest } from "../../../store/command.ts";
import type { Compare, Operation } from "../../../proto/generated/kvstore.ts";
import type { RangeOperation } from "../../../store/range.ts";
import type { Result, Store, StoreLimits } from "../../../store.ts";
import { ItemArena } from "../../../store/lsm/item_arena.ts";
import { observe } from "../../costs/counters.ts";
import { READ_ALL } from "../arbitrary.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  compact,
  delRange,
  get,
  list,
  outcome,
  put,
  transact,
} from "../requests.ts";
import { View } from "../../../store/reads/view.ts";

/** Checks that a query in steps has the result that the transaction has in the log. */
function readBothWays(
  store: Store,
  request: TransactRequest,
  betweenSteps = () => {},
): Result {
  const expected = applyOne(store, request);
  const run = () => {
    const steps = query(request, {
      ...TEST_LIMITS,
      view: new View(() => store),
    });
    for (;; betweenSteps()) {
      const step = steps.next();
      if (step.done) return step.value;
    }
  };
  if (expected.type !== "error") assertEquals<Result>(run(), expected);
  else assertEquals(assertThrows(run, DkvError).code, expected.code);
  return expected;
}

const keys = Array.from({ length: 20_000 }, (_, at) => `k${at + 10_000}`);

function storeWith(
  keys: readonly string[],
  limits: Partial<StoreLimits> = {},
): Store {
  const { store } = emptyStore(limits);
  applyEntry(store, keys.map((key) => put(key, "\0")));
  return store;
}

/**
 * A hundred reads of this store's keys exceed its limit of bytes. Its limit of work lies between a
 * hundred counts of the past without keys (500,000 units) and with its keys (625,000 units).
 */
function limitedStore(): Store {
  const limits = { responseBytesMax: 1024 * KIB, transactionWorkMax: 562_500 };
  return storeWith(keys.slice(0, 2500), limits);
}

Deno.test("transaction reads: many counts take less work than one read of the keys", () => {
  const { store, rows: { pages } } = emptyStore();
  applyEntry(store, keys.map((key) => put(key, "\0")));
  /** Counts the reads of the memtable's items, and of pages. */
  const workOf = (operations: readonly Operation[]) => {
    let items = 0;
    using _items = observe(ItemArena.prototype, "flagsOf", () => items++);
    pages.share.release();
    pages.pagesRead = 0;
    const result = applyOne(store, transact(...operations));
    assert(result.type === "transact");
    for (const range of result.results) {
      assert(range.type === "range");
      assertEquals(range.count, keys.length);
    }
    return { items, pages: pages.pagesRead };
  };
  const counts = Array<Operation>(100).fill({ ...READ_ALL, countOnly: true });
  assertLess(workOf(counts).items, workOf([READ_ALL]).items);
  store.merges.flushMemtables();
  while (store.merges.mergeAhead());
  assertLess(workOf(counts).pages, workOf([READ_ALL]).pages / 4);
});

Deno.test("transaction reads: what the ranges of a transaction read is limited, even if they return little", () => {
  const store = limitedStore();
  const outcomeOf = (part: Partial<RangeOperation>, count: number) => {
    const reads = Array<Operation>(count).fill({ ...READ_ALL, ...part });
    return outcome(applyOne(store, transact(...reads)));
  };
  const past = store.revision - 1;
  for (
    const operation of [
      { countOnly: true, revision: past },
      { limit: 1, sortTarget: "version", sortOrder: "ascend" },
      { modRevisionMin: past, keysOnly: true },
    ] as const
  ) {
    assertEquals(outcomeOf(operation, 1), "ok");
    assertEquals(outcomeOf(operation, 100), "REQUEST_TOO_LARGE");
  }
});

Deno.test("transaction reads: the limit of a transaction doesn't depend on the rows that a replica has removed", () => {
  const outcomes = [true, false].map((removes) => {
    const store = limitedStore();
    applyEntry(store, [delRange(ALL), put("a"), put("b")]);
    const revision = store.revision - 1;
    applyOne(store, compact(revision));
    while (removes && store.compactor.removeCompacted(10_000));
    const count = { ...READ_ALL, countOnly: true, revision };
    const then = Array.from({ length: 100 }, () => count);
    const request = transact(...then);
    return readBothWays(store, request).type;
  });
  assertEquals(outcomes, ["transact", "transact"]);
});

Deno.test("transaction reads: a query sees one revision, whatever is written between its steps", () => {
  const some = keys.slice(0, 2500);
  const all = { key: "k", end: "l", relation: "equal" } as const;
  const last = get(some.at(-1)!);
  const when = (compare: Compare) => ({
    ...transact(last),
    compares: [compare],
  });
  const operations: Operation[] = [
    list(),
    list({ limit: 2000, reverse: true }),
    list({ limit: 2500, keysOnly: true }),
    { ...READ_ALL, countOnly: true },
    { ...READ_ALL, sortTarget: "modRevision", sortOrder: "descend", limit: 3 },
    { ...READ_ALL, revision: 2502 },
    when({ ...all, version: 1 }),
    when({ ...all, value: new Uint8Array(1) }),
    when({ ...all, relation: "less", modRevision: 2400 }),
    when({ key: "new", relation: "equal", version: 0 }),
  ];
  for (const operation of operations) {
    const store = storeWith(some);
    readBothWays(store, transact(list(), operation, last), () => {
      for (const key of ["new", last.key]) applyOne(store, put(key));
    });
    assert(store.keys.has("new"), "it took several steps");
  }
});

Deno.test("transaction reads: a query goes on after its revision is compacted", () => {
  const store = storeWith(keys.slice(0, 2500));
  const expected = applyOne(store, transact(READ_ALL, READ_ALL));
  const steps = query(transact(READ_ALL, READ_ALL), {
    ...TEST_LIMITS,
    view: new View(() => store),
  });
  let step = steps.next();
  applyOne(store, put("new"));
  applyOne(store, compact(store.revision));
  while (!step.done) step = steps.next();
  assertEquals<Result>(step.value, expected);
});

Deno.test("transaction reads: the values that a write compares are limited in bytes", () => {
  const { store } = emptyStore({ transactionWorkMax: 250 });
  for (const key of "abc") applyOne(store, put(key, "x".repeat(100 * KIB)));
  const value = new Uint8Array(1);
  const outcomes = [[{ end: "c" }], [{ end: "d" }], [{}, {}, {}]].map(
    (ends) => {
      const compares = ends.map((end): Compare => ({
        key: "a",
        ...end,
        relation: "notEqual",
        value,
      }));
      const result = applyOne(store, { ...transact(put("z")), compares });
      return result.type === "error" ? result.code : result.type;
    },
  );
  assertEquals(outcomes, [
    "transact",
    "REQUEST_TOO_LARGE",
    "REQUEST_TOO_LARGE",
  ]);
});

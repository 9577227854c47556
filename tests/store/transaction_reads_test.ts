/** How much the ranges of one transaction may read, since every node reads them in one step. */

import { DkvError } from "../../base/errors.ts";
import { query } from "../../store/query.ts";
import { assert, assertEquals, assertThrows } from "@std/assert";
import type {
  Compare,
  Operation,
  Request,
  TransactRequest,
} from "../../store/command.ts";
import type { RangeOperation } from "../../store/range.ts";
import type { Result, Store } from "../../store.ts";
import { READ_ALL } from "./arbitrary.ts";
import { emptyStore, TEST_LIMITS } from "./fake_rows.ts";
import { applyEntry, transact } from "./requests.ts";
import { put } from "../harness/put_entry.ts";
import { CURRENT } from "./requests.ts";

function apply(store: Store, request: Request): Result {
  return applyEntry(store, [request]).results[0]!.result;
}

/** Checks that a query in steps has the result that the transaction has in the log. */
function readBothWays(
  store: Store,
  request: TransactRequest,
  betweenSteps = () => {},
): Result {
  const expected = apply(store, request);
  const run = () => {
    const steps = query(request, { ...TEST_LIMITS, store: () => store });
    for (;; betweenSteps()) {
      const step = steps.next();
      if (step.done) return step.value;
    }
  };
  if (expected.type !== "error") assertEquals<Result>(run(), expected);
  else assertEquals(assertThrows(run, DkvError).code, expected.code);
  return expected;
}

function storeWith(keys: readonly string[]): Store {
  const { store } = emptyStore();
  applyEntry(store, keys.map(put));
  return store;
}

Deno.test("transaction reads: a transaction with many counts takes no longer than one read", () => {
  const keys = Array.from({ length: 20_000 }, (_, at) => `k${at + 10_000}`);
  const store = storeWith(keys);
  const msOf = (operations: readonly Operation[]) => {
    const startMs = performance.now();
    const result = apply(store, transact(...operations));
    assert(result.type === "transact");
    for (const one of result.results) {
      assert(one.type === "range");
      assertEquals(one.count, keys.length);
    }
    return performance.now() - startMs;
  };
  const count = { ...READ_ALL, countOnly: true };
  const counts = Array.from({ length: 100 }, () => count);
  const readMs = Math.min(...[1, 2, 3].map(() => msOf([READ_ALL])));
  const countsMs = Math.min(...[1, 2, 3].map(() => msOf(counts)));
  assert(countsMs < readMs, `${countsMs} ms, but ${readMs} ms for a read`);
});

Deno.test("transaction reads: what the ranges of a transaction read is limited, even if they return little", () => {
  const keys = Array.from({ length: 20_000 }, (_, at) => `k${at + 10_000}`);
  const store = storeWith(keys);
  const outcome = (operation: Partial<RangeOperation>, count: number) => {
    const then = Array.from(
      { length: count },
      () => ({ ...READ_ALL, ...operation }),
    );
    const request = { type: "transact", compares: [], then, else: [] } as const;
    const result = apply(store, request);
    return result.type === "error" ? result.code : result.type;
  };
  const past = store.revision - 1;
  for (
    const operation of [
      { countOnly: true, revision: past },
      { limit: 1, sortTarget: "version", sortOrder: "ascend" },
      { modRevisionMin: past, keysOnly: true },
    ] as const
  ) {
    assertEquals(outcome(operation, 1), "transact");
    assertEquals(outcome(operation, 100), "REQUEST_TOO_LARGE");
  }
});

Deno.test("transaction reads: the limit of a transaction doesn't depend on the rows that a replica has removed", () => {
  const keys = Array.from({ length: 20_000 }, (_, at) => `k${at + 10_000}`);
  const outcomes = [true, false].map((removes) => {
    const store = storeWith(keys);
    const all = {
      type: "delete",
      range: READ_ALL.range,
      returnPrevious: false,
    } as const;
    for (const request of [all, put("a"), put("b")]) apply(store, request);
    const revision = store.revision - 1;
    apply(store, { type: "compact", revision, raise: false });
    while (removes && store.removeCompacted(10_000));
    const count = { ...READ_ALL, countOnly: true, revision };
    const then = Array.from({ length: 100 }, () => count);
    const request = { type: "transact", compares: [], then, else: [] } as const;
    return readBothWays(store, request).type;
  });
  assertEquals(outcomes, ["transact", "transact"]);
});

Deno.test("transaction reads: a query sees one revision, whatever is written between its steps", () => {
  const keys = Array.from({ length: 2500 }, (_, at) => `k${at + 10_000}`);
  const { range } = READ_ALL;
  const list = {
    type: "list",
    ...CURRENT,
    range,
    limit: 0,
    keysOnly: false,
    reverse: false,
  } as const;
  const all = { key: "k", end: "l", relation: "equal" } as const;
  const get = { type: "get", key: keys.at(-1)!, ...CURRENT } as const;
  const when = (compare: Compare): Operation => ({
    type: "transact",
    compares: [compare],
    then: [get],
    else: [],
  });
  const operations: Operation[] = [
    list,
    { ...list, limit: 2000, reverse: true },
    { ...list, limit: 2500, keysOnly: true },
    { ...READ_ALL, countOnly: true },
    { ...READ_ALL, sortTarget: "modRevision", sortOrder: "descend", limit: 3 },
    { ...READ_ALL, revision: 2502 },
    when({ ...all, version: 1 }),
    when({ ...all, value: new Uint8Array(1) }),
    when({
      ...all,
      relation: "less",
      modRevision: 2400,
    }),
    when({
      key: "new",
      relation: "equal",
      version: 0,
    }),
  ];
  for (const operation of operations) {
    const store = storeWith(keys);
    const then = [list, operation, get];
    readBothWays(
      store,
      { type: "transact", compares: [], then, else: [] },
      () => {
        for (const key of ["new", get.key]) apply(store, put(key));
      },
    );
    assert(store.has("new"), "it took several steps");
  }
});

Deno.test("transaction reads: a query begins again if its revision is compacted", () => {
  const store = storeWith(Array.from({ length: 2500 }, (_, at) => `k${at}`));
  const steps = query({
    type: "transact",
    compares: [],
    then: [READ_ALL, READ_ALL],
    else: [],
  }, { ...TEST_LIMITS, store: () => store });
  let step = steps.next();
  apply(store, put("new"));
  apply(store, { type: "compact", revision: store.revision, raise: false });
  while (!step.done) step = steps.next();
  assertEquals(step.value.revision, store.revision);
});

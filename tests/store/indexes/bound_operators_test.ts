/** The bounds `$gt` and `$lte` in a view and in the log, before and after version 14. */

import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { LIMITS } from "../../../base/limits.ts";
import type { Index, IndexRange } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE, type Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { View } from "../../../store/reads/view.ts";
import { loadStore } from "../../harness/store.ts";
import { runs } from "../arbitrary.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  applyEntry,
  applyOne,
  outcome,
  put,
  raiseVersion,
  transact,
} from "../requests.ts";
import { answerOf, queryOf } from "./index_model.ts";

const INDEX: Index = { prefix: "r/", name: "v", fields: ["v"], unique: false };

/** Values of each type in ascending order, with encodings that begin alike, or end in 0xff. */
const TYPES = [
  ["null"],
  ["false", "true"],
  ["-10", "-1.01", "-1", "-0.9", "0", "1", "1.01", "19.99", "20"],
  ['""', '"\\u0000"', '"\\u0001"', '"a"', '"a\\u0000"', '"a\\u0001"', '"ab"'],
  [-1, 0, 1].map((ms) => `{"$date":{"$numberLong":"${ms}"}}`),
  ["", "/w==", "//8="].map((base64) =>
    `{"$binary":{"base64":"${base64}","subType":"00"}}`
  ),
];
const VALUES = TYPES.flat();

/** Two records for each value, whose keys are the lowest and the highest that can follow it. */
const RECORDS = VALUES.flatMap((_, at) =>
  ["\0", "\xff"].map((first) => ({ key: `r/${first}${at}`, at }))
);

const SETUP: Request[] = [
  { type: "createIndexes", indexes: [INDEX] },
  ...RECORDS.map(({ key, at }) => put(key, `{"v":${VALUES[at]}}`)),
];

function storeAt(clusterVersion: number): Store {
  const store = loadStore(new FakeRows(), EMPTY_STATE, LIMITS);
  raiseVersion(store, clusterVersion);
  applyEntry(store, SETUP);
  return store;
}

function rangeOf(bounds: Pick<IndexRange, "start" | "end">): IndexRange {
  return { index: INDEX, equals: [], ...bounds };
}

/** The keys that a query returns, or the code of its error. */
function keysIn(store: Store, range = rangeOf({})): string[] | string {
  const answer = answerOf(queryOf(range), new View(() => store));
  return typeof answer === "string"
    ? answer
    : answer.entries.map(({ key }) => key);
}

/** A delete, a comparison and a query: all requests with a range that can get into the log. */
function commandsWith(range: IndexRange, count = 0): Request[] {
  const revision = Number.MAX_SAFE_INTEGER;
  const queried = { ...queryOf(range), last: "", count, revision };
  return [
    transact({ type: "query", ...queryOf(range) }),
    {
      ...transact(put("held")),
      compares: [{ key: "", relation: "equal", queried }],
    },
    { type: "deleteMatches", range },
  ];
}

const bound = fc.option(
  fc.record({ at: fc.nat(VALUES.length - 1), hasOperator: fc.boolean() }),
  { nil: undefined, freq: 3 },
);

Deno.test("bounds: a query, a comparison and a delete select the values between them", async () => {
  const typeOf = (at: number) =>
    TYPES.findIndex((values) => values.includes(VALUES[at]!));
  const textOf = (operator: string, at: number) =>
    ` { "${operator}": ${VALUES[at]} } `;
  const property = fc.property(bound, bound, (low, high) => {
    fc.pre(low && high ? low.at <= high.at : (low ?? high) !== undefined);
    const range = rangeOf({
      start: low && (low.hasOperator ? textOf("$gt", low.at) : VALUES[low.at]),
      end: high &&
        (high.hasOperator ? textOf("$lte", high.at) : VALUES[high.at]),
    });
    const isAbove = (at: number) =>
      low === undefined
        ? typeOf(at) === typeOf(high!.at)
        : at > low.at || (at === low.at && !low.hasOperator);
    const isBelow = (at: number) =>
      high === undefined
        ? typeOf(at) === typeOf(low!.at)
        : at < high.at || (at === high.at && high.hasOperator);
    const { inside = [], outside = [] } = Object.groupBy(
      RECORDS,
      ({ at }) => isAbove(at) && isBelow(at) ? "inside" : "outside",
    );
    const store = storeAt(14);
    assertEquals(keysIn(store, range), inside.map(({ key }) => key));
    const { results } = applyEntry(store, commandsWith(range, inside.length));
    assertEquals(results.map(({ result }) => outcome(result)), [
      "ok",
      "ok",
      "ok",
    ]);
    assert(store.keys.get("held", store.revision));
    assertEquals(keysIn(store), outside.map(({ key }) => key));
  });
  await fc.assert(property, runs(200));
});

Deno.test("bounds: the values decide whether a range is inverted, and each operator has its side", () => {
  const store = storeAt(14);
  const codeOf = (start?: string, end?: string) =>
    outcome(applyOne(store, commandsWith(rangeOf({ start, end })).at(-1)!));
  assertEquals(codeOf("true", '{"$lte":false}'), "RANGE_INVERTED");
  assertEquals(codeOf('{"$lte":1}'), "INDEX_INVALID");
  assertEquals(codeOf(undefined, '{"$gt":1}'), "INDEX_INVALID");
  for (const rest of ["}", "1", '1,"$lte":2}', '{"$gt":1}}', "[1]}"]) {
    assertEquals(codeOf(`{"$gt":${rest}`), "INDEX_INVALID", rest);
  }
  assertEquals(keysIn(store).length, RECORDS.length);
});

const NEW_RANGES = [{ start: '{"$gt":0}' }, { end: '{"$lte":1}' }].map(rangeOf);

Deno.test("bounds: before version 14, the store refuses an operator like dkv 0.3.0, as an invalid value", () => {
  const store = storeAt(13);
  const { revision } = store;
  for (const request of NEW_RANGES.flatMap((range) => commandsWith(range))) {
    assertEquals(outcome(applyOne(store, request)), "INDEX_INVALID");
  }
  assertEquals(store.revision, revision);
});

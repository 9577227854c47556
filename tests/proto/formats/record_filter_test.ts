import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import type { ConditionMessage } from "../../../proto/formats/filter_message.ts";
import { GroupTotals } from "../../../proto/formats/group_totals.ts";
import {
  isUnindexable,
  rulesOf,
  tuplesOf,
} from "../../../proto/formats/index_entry.ts";
import { rangesOf } from "../../../proto/formats/index_selection.ts";
import { RecordFilter } from "../../../proto/formats/record_filter.ts";
import "../../harness/seed.ts";

const scalar = fc.constantFrom<unknown>(
  ...[null, true, -1, 1, 2.5, "", "x", { $numberLong: "1" }],
  ...[{ $date: "2026-01-01T00:00:00Z" }, { $numberDouble: "NaN" }],
  ...[
    "\uffff",
    "😀",
    { $numberDecimal: "2.50" },
    { $numberDecimal: "2.5000000000000000001" },
  ],
  ...[
    1e21,
    { $bigint: "1000000000000000000000" },
    { $bigint: "1000000000000000000001" },
  ],
);
const { record } = fc.letrec<Record<"record" | "value", unknown>>((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    scalar,
    tie("record"),
    fc.array(tie("value"), { maxLength: 3, size: "max" }),
  ),
  record: fc.dictionary(fc.constantFrom("a", "b"), tie("value"), {
    maxKeys: 2,
    size: "max",
  }),
}));
const path = fc.constantFrom("a", "a.b", "a.b.a", "a.$date");
const operand = scalar.map((value) => JSON.stringify(value));

function matches(
  json: unknown,
  condition: Omit<ConditionMessage, "isNegated">,
) {
  const filter = new RecordFilter({
    conditions: [{ ...condition, isNegated: false }],
  });
  return filter.matches(filter.fieldsOf(json)!);
}

function tuplesIn(json: unknown, index: Parameters<typeof rulesOf>[0]) {
  const value = new TextEncoder().encode(JSON.stringify(json));
  const options = { rules: [rulesOf(index)], meter: UNMETERED };
  return allSteps(tuplesOf(value, options))[0]!;
}

Deno.test("filter: a value selects the records of a partial index", async () => {
  await fc.assert(
    fc.property(record, path, operand, (json, field, equals) => {
      const tuples = tuplesIn(json, {
        fields: ["c"],
        where: [{ field, equals }],
      });
      assert(!isUnindexable(tuples));
      assertEquals(
        matches(json, { field, anyOf: { equals: [equals] } }),
        tuples.length > 0,
      );
    }),
    { numRuns: 2000 },
  );
});

Deno.test("filter: a bound selects the records in the range of an index", async () => {
  const name = fc.constantFrom("gt", "gte", "lt", "lte");
  await fc.assert(
    fc.property(record, path, name, operand, (json, field, name, bound) => {
      const index = { fields: [field] }, tuples = tuplesIn(json, index);
      if (isUnindexable(tuples)) return;
      const { start, end } = rangesOf({
        equals: [],
        [name.startsWith("g") ? "start" : "end"]: bound,
        excludesStart: name === "gt",
        includesEnd: name === "lte",
      }, index)[0]!;
      assertEquals(
        matches(json, { field, [name]: bound }),
        tuples.some((tuple) => tuple >= start && tuple < end),
      );
    }),
    { numRuns: 2000 },
  );
});

Deno.test("filter: a stored record is undecided if its read may differ", () => {
  const filter = new RecordFilter({
    conditions: ["a", "b.c"].map((field) => (
      { field, anyOf: { equals: ["1"] }, isNegated: false }
    )),
    totals: { of: "n" },
    form: { upgrades: 1, hasDefaults: true },
  });
  const verdictOf = (changes: object) => {
    const json = { $v: 1, a: 1, b: { c: 1 }, n: 1, ...changes };
    const fields = filter.fieldsOf(JSON.parse(JSON.stringify(json)))!;
    const totals = new GroupTotals(filter);
    return totals.addStored(fields) ? totals.groups.length > 0 : undefined;
  };
  assertEquals(verdictOf({}), true);
  assertEquals(verdictOf({ b: null }), false);
  assertEquals(verdictOf({ a: 2, b: {} }), false);
  for (
    const changes of [
      ...[{ $v: undefined, a: 2 }, { $v: 2, a: 2 }, { a: undefined }],
      ...[{ b: {} }, { b: [{ c: 2 }, {}] }, { n: undefined }, { a: "1" }],
    ]
  ) assertEquals(verdictOf(changes), undefined, JSON.stringify(changes));
});

Deno.test("filter: refuses invalid and oversized conditions", () => {
  const valid = { field: "a", gt: "1", isNegated: false };
  const long = JSON.stringify("x".repeat(LIMITS.indexTupleBytesMax));
  const equals = Array(LIMITS.filterValuesMax).fill("1");
  const nested = (levels: number): ConditionMessage =>
    levels === 0 ? valid : {
      field: "",
      isNegated: false,
      either: { filters: [{ conditions: [nested(levels - 1)] }] },
    };
  const cases: [ConditionMessage[], string][] = [
    [[{ ...valid, field: "a..b" }], "must be a path"],
    [[{ ...valid, gt: undefined }], "has no operator"],
    [[{ ...valid, gt: "{}" }], "must be null, a boolean"],
    [[{ ...valid, contains: "1" }], "must be a text"],
    [[{ ...valid, either: { filters: [] } }], "only either"],
    [[{ ...valid, path: { names: ["b"] } }], "a field or a path"],
    [
      [{ field: "", isNegated: false, some: { conditions: [] } }],
      "must be a path",
    ],
    [[nested(LIMITS.filterLevelsMax + 1)], "filterLevelsMax"],
    [[{ ...valid, gt: long }], "indexTupleBytesMax"],
    [[{ ...valid, anyOf: { equals } }], "filterValuesMax"],
    [Array(LIMITS.filterConditionsMax + 1).fill(valid), "filterConditionsMax"],
  ];
  for (const [conditions, text] of cases) {
    assertThrows(() => new RecordFilter({ conditions }), DkvError, text);
  }
});

import { assertEquals, assertLess, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { DkvError } from "../../../base/errors.ts";
import { ExactSum } from "../../../proto/formats/exact_sum.ts";
import type { PlanMessage } from "../../../proto/formats/filter_message.ts";
import {
  GroupTotals,
  totalBytes,
} from "../../../proto/formats/group_totals.ts";
import { parseExactly } from "../../../proto/formats/json_text.ts";
import { RecordFilter } from "../../../proto/formats/record_filter.ts";
import "../../harness/seed.ts";

/** Enough places for the digits of every finite number. */
const PLACES = 400;

/** A decimal text times 10 to the `PLACES`. */
function scaled(text: string): bigint {
  const [mantissa = "", exponent = "0"] = text.split("e");
  const [whole, fraction = ""] = mantissa.split(".");
  const shift = PLACES + Number(exponent) - fraction.length;
  return BigInt(whole + fraction) * 10n ** BigInt(shift);
}

function totalsOf(plan: Partial<PlanMessage>) {
  const filter = new RecordFilter({
    conditions: [],
    totals: { plan: { of: [], groupBy: [], ...plan } },
  });
  const fieldsOf = (text: string) => filter.fieldsOf(parseExactly(text))!;
  return { filter, fieldsOf, totals: new GroupTotals(filter) };
}

Deno.test("totals: a sum has exactly the printed digits of its numbers", async () => {
  const number = fc.oneof(
    fc.double({ noNaN: true, noDefaultInfinity: true }),
    fc.maxSafeInteger(),
    fc.integer().map((cents) => cents / 100),
    fc.constantFrom(999_999_999.999999, Number.MAX_SAFE_INTEGER, 1e-6, 1e23),
  );
  await fc.assert(
    fc.property(fc.array(number), fc.nat(20), (numbers, repeats) => {
      const sum = new ExactSum();
      let expected = 0n;
      for (const number of numbers) {
        for (let at = 0; at < repeats; at++) sum.add(number);
        expected += BigInt(repeats) * scaled(String(number));
      }
      assertEquals(scaled(sum.toText()), expected);
    }),
    { numRuns: 300 },
  );
});

Deno.test("totals: neither the order of the records nor their calls change a result", async () => {
  const value = fc.constantFrom(
    ...["null", "0", "-0", "5", "0.1", "0.125", "1e21", "1e300", "[5,0.2,5]"],
    ...["1000000000000000000000", '{"$numberLong":"5"}', '{"$numberInt":"5"}'],
    ...["5", "5.0", "0.10", "1e-90", "NaN"].map((text) =>
      `{"$numberDecimal":"${text}"}`
    ),
    '{"$numberDouble":"Infinity"}',
    '{"$numberDouble":"-Infinity"}',
  );
  const record = fc.tuple(value, value).map(([n, g]) => `{"n":${n},"g":${g}}`);
  const plan = { of: ["n"], groupBy: [{ field: "g", bounds: [] }] };
  /** Has a node add each call, and the client what the node leaves to it. */
  const resultOf = (calls: readonly string[][]) => {
    const { filter, fieldsOf, totals } = totalsOf(plan);
    for (const records of calls) {
      const node = new GroupTotals(filter);
      const left = records.map(fieldsOf).filter((fields) =>
        !node.addStored(fields)
      );
      totals.join(node.toMessages());
      for (const fields of left) assertEquals(totals.addRead(fields), null);
    }
    return totals.groups.sort((a, b) => a.order < b.order ? -1 : 1)
      .map((
        { values, count, totals },
      ) => [values, count, totals[0]!.result(), totals[0]!.mean()]);
  };
  await fc.assert(
    fc.property(fc.array(fc.array(record, { maxLength: 4 })), (calls) => {
      assertEquals(resultOf(calls), resultOf([calls.flat().reverse()]));
    }),
    { numRuns: 500 },
  );
});

Deno.test("totals: a node leaves the records that would cost too much to the client", () => {
  const wide = totalsOf({ of: ["n"] });
  for (const text of ["1e-9000", "1e9000", "0e-9000", "1".repeat(100)]) {
    const fields = wide.fieldsOf(`{"n":{"$numberDecimal":"${text}"}}`);
    assertEquals(wide.totals.addStored(fields), false, text);
  }
  assertEquals(wide.totals.addStored(wide.fieldsOf('{"n":1e39}')), true);
  assertLess(
    JSON.stringify(wide.totals.toMessages()).length,
    3 * totalBytes(wide.totals.toMessages()[0]!),
  );

  const { totals, fieldsOf } = totalsOf({ each: "a.lines", of: ["a.others"] });
  const recordOf = (length: number) => {
    const array = Array(length).fill(1);
    return fieldsOf(JSON.stringify({ a: { lines: array, others: array } }));
  };
  assertEquals(totals.addStored(recordOf(10)), true);
  assertEquals(totals.addStored(recordOf(300)), false);
  assertEquals(totals.addRead(recordOf(300)), null);
  const [{ count, totals: [total] }] = totals.groups as [
    typeof totals.groups[0],
  ];
  assertEquals([count, total!.result().sum], [310, 10 * 10 + 300 * 300]);
});

Deno.test("totals: a mean divides the exact sum by the numbers that were added", () => {
  const cases = {
    "3 4 null": 3.5,
    "[2,4] [] 6": 4,
    "0.1 0.2 0.3": 0.2,
    "-1 0 0": -1 / 3,
    "1e308 1e308": 1e308,
    '{"$numberLong":"1"} {"$numberDecimal":"0.50"}': 0.75,
    '{"$date":"2027-01-01T00:00:00Z"}': null,
    "null": null,
  };
  for (const [values, mean] of Object.entries(cases)) {
    const { totals, fieldsOf } = totalsOf({ of: ["n"] });
    for (const n of values.split(" ")) totals.addRead(fieldsOf(`{"n":${n}}`));
    assertEquals(totals.groups[0]!.totals[0]!.mean(), mean, values);
  }
});

Deno.test("totals: the limit of groups is divided by the number of sums", () => {
  const groupBy = [{ field: "g", bounds: [] }];
  for (const [sums, max] of [[0, 100_000], [8, 12_500]] as const) {
    const { totals, fieldsOf } = totalsOf({
      of: Array(sums).fill("n"),
      groupBy,
    });
    const g = Array.from({ length: max }, (_, at) => at);
    assertEquals(totals.addRead(fieldsOf(JSON.stringify({ g }))), null);
    assertThrows(
      () => totals.addRead(fieldsOf('{"g":-1}')),
      DkvError,
      `more than ${max} groups`,
    );
  }
});

Deno.test("totals: a node leaves a record with too many groups to the client", () => {
  for (const each of [undefined, "g"]) {
    const { filter, fieldsOf } = totalsOf({
      groupBy: [{ field: "g", bounds: [] }],
      each,
    });
    const node = new GroupTotals(filter, 2);
    assertEquals(node.addStored(fieldsOf('{"g":[1,2,3]}')), false);
    assertEquals(node.groups.length, 0);
    assertEquals(node.addStored(fieldsOf('{"g":[1,2]}')), true);
  }
});

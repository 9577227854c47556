/** Which entries a record has in an index, and how they sort. */

import { assert, assertEquals, assertLess, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import {
  encodeQueryValue,
  hasNull,
  isUnindexable,
  positionOf,
  recordKeyOf,
  rulesOf,
  type Tuples,
  tuplesOf,
} from "../../../proto/formats/index_entry.ts";
import {
  type Filter,
  rangesOf,
} from "../../../proto/formats/index_selection.ts";
import { smallerLimits } from "../../harness/limits.ts";

const bytesOf = (base64: string) =>
  `{"$binary":{"base64":"${base64}","subType":"00"}}`;

/** Values in ascending order. The texts in one row stand for the same value. */
const ASCENDING = [
  ["null"],
  ["false"],
  ["true"],
  ['{"$numberDecimal":"NaN"}', '{"$numberDouble":"NaN"}'],
  ['{"$numberDecimal":"-Infinity"}'],
  ['{"$numberDecimal":"-1E+6144"}'],
  ["-1e300"],
  ["-9007199254740993", '{"$numberLong":"-9007199254740993"}'],
  ["-9007199254740992"],
  ["-10"],
  ["-1.25"],
  ["-1.2"],
  ["-5e-324"],
  ["0", "-0", "0.0", '{"$numberLong":"-0"}'],
  ["5e-324"],
  ["0.1"],
  ["1", "1.0", "1e0", '{"$numberLong":"001"}'],
  ["1.05"],
  ["2", '{"$numberInt":"2"}', '{"$numberDecimal":"0.0200E+2"}'],
  ['{"$numberDecimal":"2.000000000000000000000000000000001"}'],
  ["10"],
  ["9007199254740992"],
  ["9007199254740993"],
  ["1e21", "1000000000000000000000", '{"$bigint":"1000000000000000000000"}'],
  ['{"$numberDecimal":"Infinity"}'],
  ['""'],
  ['"\\u0000"'],
  ['"\\u0000a"'],
  ['"\\u0001"'],
  ['"12345678901234567"'],
  ['"2026-01-01T00:00:00Z"'],
  ['"a"', '"\\u0061"'],
  ['"é"'],
  ['"\\ud800"'],
  ['"\\ud801"'],
  ['"\\uffff"'],
  ['"😀"'],
  ['{"$date":{"$numberLong":"-1"}}'],
  ['{"$date":"1970-01-01T00:00:00Z"}', '{"$date":"1970-01-01T01:00:00+01:00"}'],
  ['{"$date":"2026-01-01T00:00:00.001Z"}'],
  [bytesOf("")],
  [bytesOf("AA==")],
  [bytesOf("AAA=")],
  [bytesOf("/w=="), '{"$binary":"/w==","$type":"0"}'],
  ['{"$binary":"AAAAAAAAAAAAAAAAAAAAAA==","$type":"03"}'],
  [
    '{"$binary":"AAAAAAAAAAAAAAAAAAAAAA==","$type":"04"}',
    '{"$uuid":"00000000-0000-0000-0000-000000000000"}',
  ],
  ['{"$oid":"000000000000000000000001"}'],
];

/** The tuples of a JSON text, or why it is refused. */
function tuplesOfValue(value: Uint8Array, fields: string[]): Tuples {
  const rules = [rulesOf({ fields })];
  return allSteps(tuplesOf(value, { rules, meter: UNMETERED }))[0]!;
}

function tuplesIn(
  json: string,
  ...fields: string[]
): readonly string[] | string {
  const tuples = tuplesOfValue(new TextEncoder().encode(json), fields);
  return isUnindexable(tuples) ? tuples.reason : tuples;
}

function tuple(...values: unknown[]): string {
  return values.map((value) => encodeQueryValue(JSON.stringify(value))).join(
    "",
  );
}

Deno.test("index entries: sort by their values, whatever key follows", () => {
  const index = { prefix: "p/", fields: ["first", "n"] };
  let previous = "";
  for (const texts of ASCENDING) {
    const encoded = tuple(1) + encodeQueryValue(texts[0]!);
    for (const text of texts) {
      const json = `{"first":1,"n":${text}}`;
      assertEquals(tuplesIn(json, ...index.fields), [encoded], text);
    }
    assertLess(previous, encoded, texts[0]);
    assertEquals(hasNull(encoded), texts[0] === "null");
    for (const key of ["p/", "p/\0N", "p/\xff\xff"]) {
      previous = positionOf(encoded, key, index.prefix);
      assertEquals(recordKeyOf(previous, index), key);
    }
  }
});

Deno.test("index entries: a descending field sorts the other way, whatever follows", () => {
  const index = { prefix: "p/", fields: ["n..desc", "last"] };
  let previous = "";
  for (const [text] of ASCENDING.toReversed()) {
    for (const last of ["false", ASCENDING.at(-1)![0]]) {
      const [encoded] = tuplesIn(
        `{"n":${text},"last":${last}}`,
        ...index.fields,
      );
      assertEquals(hasNull(encoded!), text === "null");
      for (const key of ["p/", "p/\0N", "p/\xff\xff"]) {
        const position = positionOf(encoded!, key, index.prefix);
        assertLess(previous, position, text);
        assertEquals(recordKeyOf(position, index), key);
        previous = position;
      }
    }
  }
  const all = tuplesIn(`{"n":[${ASCENDING.flat()}]}`, "n..desc");
  assertEquals(all, [...new Set(all)].sort());
  assertEquals(all.length, ASCENDING.length);
});

Deno.test("index entries: bounds select the same values in both directions", () => {
  const texts = ASCENDING.map(([text]) => text!);
  const selectorFor = (field: string) => {
    const positions = texts.map((text) => tuplesIn(`{"n":${text}}`, field)[0]!);
    return (filter: Omit<Filter, "equals">) => {
      const { start, end } = rangesOf(
        { equals: [], ...filter },
        { fields: [field] },
      )[0]!;
      return ["", "\xff\xff"].flatMap((key) =>
        texts.filter((_, at) =>
          positions[at] + key >= start && positions[at] + key < end
        )
      );
    };
  };
  const [upwards, downwards] = [selectorFor("n"), selectorFor("n..desc")];
  const check = (filter: Omit<Filter, "equals">) =>
    assertEquals(downwards(filter), upwards(filter), JSON.stringify(filter));
  for (const [at, start] of texts.entries()) {
    if (start.startsWith('"')) check({ startsWith: start });
    for (const excludesStart of [false, true]) {
      check({ start, excludesStart });
      check({ end: start, includesEnd: excludesStart });
      for (const end of texts.slice(at, at + 4)) {
        check({ start, excludesStart, end });
        check({ start, excludesStart, end, includesEnd: true });
      }
    }
  }
});

Deno.test("index entries: any two numbers sort by their size", async () => {
  const number = fc.double({ noNaN: true, min: -1e308, max: 1e308 });
  await fc.assert(
    fc.property(number, number, (a, b) => tuple(a) < tuple(b) === a < b),
  );
});

Deno.test("index entries: missing fields, arrays, and values that aren't JSON objects", () => {
  for (const json of ["", "7", "[{}]", '{"a":1']) {
    assertEquals(tuplesIn(json, "a"), [], json);
  }
  for (const json of ["{}", '{"a":null}', '{"a":[]}']) {
    assertEquals(tuplesIn(json, "a"), [tuple(null)], json);
  }
  assertEquals(tuplesOfValue(Uint8Array.of(0x7b, 0xff), ["a"]), []);
  assertEquals(tuplesIn('{"a":"text"}', "a.length"), [tuple(null)]);
  assertEquals(tuplesIn("{}", "constructor"), [tuple(null)]);
  assertEquals(tuplesIn('{"a":{"$bigint":"1"}}', "a.$bigint"), [tuple(null)]);
  assertEquals(tuplesIn('\ufeff {"a":1}', "a", "b"), [tuple(1, null)]);
  assertEquals(
    tuplesIn('{"a":[{"b":[3,1]},{},[{"b":3}]],"c":"x"}', "a.b", "c"),
    [tuple(null, "x"), tuple(1, "x"), tuple(3, "x")],
  );
  assertEquals(tuplesIn('{"a":1,"b":[]}', "a", "b"), [tuple(1, null)]);
  const deep = `{"a":${"[".repeat(50_000)}1234567890123456${
    "]".repeat(50_000)
  }}`;
  assertEquals(tuplesIn(deep, "a"), [tuple(1234567890123456)]);
});

Deno.test("index entries: a refusal names the field", () => {
  const numbers = (length: number) => Array.from({ length }, (_, at) => at);
  const { indexEntriesPerRecordMax, indexTupleBytesMax } = LIMITS;
  for (
    const [record, reason] of [
      [{ a: {} }, '"a" is an object'],
      [{ a: [1, { $date: "2026-01-01T00:00:00" }] }, '"a" is an object'],
      [{ a: [1], b: [] }, '"a" and "b" are both arrays'],
      [{ a: numbers(indexEntriesPerRecordMax + 1) }, '"a" has more than'],
      [{ a: "x".repeat(indexTupleBytesMax) }, '"a", "b" take'],
    ] as const
  ) {
    const found = tuplesIn(JSON.stringify(record), "a", "b");
    assert(typeof found === "string" && found.includes(reason), reason);
  }
  const most = { a: numbers(indexEntriesPerRecordMax) };
  assertEquals(
    tuplesIn(JSON.stringify(most), "a").length,
    indexEntriesPerRecordMax,
  );
});

Deno.test("index entries: a range with one bound stays within the type of that bound", () => {
  const values = [null, true, { $numberDouble: "NaN" }, 1, 2, 3, "a"];
  const select = (bounds: { start?: string; end?: string }) => {
    const range = rangesOf(
      { equals: ['"k"'], ...bounds },
      { fields: ["a", "b"] },
    )[0]!;
    return ["j", "k", "kk"].flatMap((first) =>
      values.filter((value) => {
        const position = tuple(first, value) + "\xff";
        return position >= range.start && position < range.end;
      })
    );
  };
  assertEquals(select({}), values);
  assertEquals(select({ start: "2" }), [2, 3]);
  assertEquals(select({ end: "2" }), [1]);
  assertEquals(select({ start: "3", end: '"b"' }), [3, "a"]);
  assertThrows(() => select({ start: "2", end: "1" }), DkvError, "before its");
  assertThrows(() => select({ start: "[1]" }), DkvError, "Extended JSON");
  assertThrows(
    () => rangesOf({ equals: ["1", "2"] }, { fields: ["a"] }),
    DkvError,
  );
});

Deno.test("index entries: a record with too many parts is refused, but text has no parts", () => {
  using _limits = smallerLimits({ storedJsonPartsMax: 4 });
  const isRefused = (other: unknown) => {
    const value = new TextEncoder().encode(JSON.stringify({ a: 1, other }));
    return isUnindexable(
      tuplesOfValue(value, ["a"]),
    );
  };
  assertEquals([[{}], [{}, 1], '",,,{{{[[['].map(isRefused), [
    false,
    true,
    false,
  ]);
});

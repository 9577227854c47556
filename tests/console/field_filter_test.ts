/** Which records the console's filter finds. */

import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { conditionsOf } from "../../cli/record_filter.ts";
import {
  COMPARISONS,
  conditionOf,
  type FieldFilter,
  filterWord,
} from "../../console/field_filter.ts";
import { parseExactly } from "../../proto/formats/json_text.ts";
import { RecordFilter } from "../../proto/formats/record_filter.ts";

const LONG = "x".repeat(100_000);
const RECORDS = {
  number: '{"a":25.0}',
  text: '{"a":"25"}',
  big: '{"a":9007199254740993}',
  decimal: '{"a":{"$numberDecimal":"19.99"}}',
  date: '{"a":{"$date":"2026-01-15T10:00:00.000Z"}}',
  array: '{"a":[{"b":"in"},7,"red"]}',
  nested: '{"a":{"b":"in"}}',
  long: `{"a":"${LONG}!"}`,
  empty: '{"a":[]}',
  missing: "{}",
};

Deno.test("field_filter: it compares values of one type, also in arrays and nested objects", () => {
  const found = (
    field: string,
    comparison: FieldFilter["comparison"],
    word: string,
  ) => {
    const conditions = [conditionOf({ field, comparison, word })];
    const filter = new RecordFilter({ conditions });
    const matches = (json: string) =>
      filter.matches(filter.fieldsOf(parseExactly(json))!);
    return Object.entries(RECORDS)
      .filter(([, json]) => matches(json))
      .map(([name]) => name).join();
  };
  assertEquals(found("a", "equals", "25"), "number");
  assertEquals(found("a", "equals", '"25"'), "text");
  assertEquals(found("a", "equals", "9007199254740993"), "big");
  assertEquals(found("a", "equals", "9007199254740992"), "");
  assertEquals(found("a", "equals", "red"), "array");
  assertEquals(found("a", "equals", "null"), "empty,missing");
  assertEquals(found("a.b", "equals", "in"), "array,nested");
  assertEquals(found("a", "is at most", "19.99"), "decimal,array");
  assertEquals(found("a", "is at least", "25"), "number,big");
  assertEquals(found("a", "is at least", "2026-01-15T10:00:00Z"), "date");
  assertEquals(found("a", "contains", "5"), "text");
  assertEquals(found("a", "contains", '"5"'), "text");
  assertEquals(found("a", "contains", "X!"), "long");
  assertEquals(found("constructor", "equals", "null").split(",").length, 10);
  assertThrows(() => found("a", "equals", "{}"), DkvError);
  assertEquals(found(" a ", "equals", "25"), "number");
  assertEquals(found('"a "', "equals", "25"), "");
});

Deno.test("field_filter: the command has the same condition", () => {
  for (const field of ["a.b ", '"a "', "x=y", "größe"]) {
    for (const word of ["25", '"25"', "on hold ", "", "2026-01-15T10:00:00Z"]) {
      for (const comparison of COMPARISONS) {
        const filter = { field, comparison, word };
        assertEquals(conditionsOf([filterWord(filter)]), [conditionOf(filter)]);
      }
    }
  }
});

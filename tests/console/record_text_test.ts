/** The cells of the console's table of records. */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { cellOf, fieldsOf } from "../../console/record_text.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
} from "../../proto/formats/extended_json.ts";
import { typedValueJson } from "../../proto/formats/index_text.ts";

Deno.test("console: a record is split into the JSON of its fields", async () => {
  const records = fc.dictionary(
    fc.string(),
    fc.jsonValue({ depthSize: "large" }),
  );
  await fc.assert(fc.property(records, fc.nat(2), (record, indent) => {
    const json = JSON.stringify(record, null, indent);
    const fields = fieldsOf(toLatin1(new TextEncoder().encode(json)))!;
    assertEquals(
      Array.from(fields, ([name, part]) => [name, JSON.parse(part)]),
      Object.entries(JSON.parse(json)),
    );
  }));
  for (const other of ["", "[1]", "7", '{"a":', '{"a":"\xff"}']) {
    assertEquals(fieldsOf(other), null);
  }
});

Deno.test("console: a cell is exact and readable", () => {
  const deep = `${'{"$a":'.repeat(1000)}1${"}".repeat(1000)}`;
  const cells = {
    "1234567890123456789": "1234567890123456789",
    '[99999999999999.99,{"a":1.0e3}]': "[99999999999999.99, {a: 1.0e3}]",
    '"Z\\u00fcrich"': "Zürich",
    '"25"': '"25"',
    '"null"': '"null"',
    '""': '""',
    '{"$numberDecimal": "1.10"}': "1.10",
    '[{"$numberLong":"9007199254740993"}]': "[9007199254740993]",
    '{"$oid":"5ca4bbcea2dd94ee58162a68"}': "5ca4bbcea2dd94ee58162a68",
    '{"$date":{"$numberLong":"-1"}}': "1969-12-31T23:59:59.999Z",
    '{"$date":"soon"}': '{$date: "soon"}',
    '{"$binary":{"base64":"AQI=","subType":"00"}}': "2 bytes",
    '{"$binary":{"base64":"c//SZESzTGmQ6OfR38A11A==","subType":"04"}}':
      "73ffd264-44b3-4c69-90e8-e7d1dfc035d4",
    [deep]: "{$a: {$a: {$a: {…}}}}",
  };
  for (const [json, text] of Object.entries(cells)) {
    assertEquals(cellOf(json).text, text);
  }
});

Deno.test("console: a date, or a text like a date, is typed as its cell shows it", async () => {
  await fc.assert(fc.property(fc.date({ noInvalidDate: true }), (date) => {
    const whole = new Date(date.getTime() - date.getTime() % 1000);
    for (
      const value of [
        date,
        whole,
        date.toJSON(),
        whole.toJSON(),
        "2026-02-30T10:00:00Z",
        "May 1",
      ]
    ) {
      const { text } = cellOf(encodeExtendedJson(value));
      assertEquals(decodeExtendedJson(typedValueJson(text)), value);
    }
  }));
});

/** JSON objects become records with their own text, in any layout. */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { jsonRecords } from "../../../cli/import/json_records.ts";
import "../../harness/seed.ts";
import { assertRefused, recordsOf } from "./reading.ts";

const USERS = jsonRecords({ prefix: "user/", key: "id" });

Deno.test("json_records: lines, arrays and indented objects give the same records", async () => {
  const texts = fc.string({ unit: fc.constantFrom(...'{}[]",\\\n\r ü') });
  const values = fc.array(
    fc.oneof(fc.jsonValue({ depthSize: "large" }), texts),
    { maxLength: 4 },
  );
  await fc.assert(fc.property(values, async (values) => {
    const rows = values.map((value, id) => ({ id, value }));
    for (
      const text of [
        rows.map((row) => JSON.stringify(row)).join("\n"),
        rows.map((row) => JSON.stringify(row, null, 2)).join("\n"),
        JSON.stringify(rows),
        `\ufeff${JSON.stringify(rows, null, "\t")}`.replaceAll("\n", "\r\n"),
      ]
    ) {
      const records = await recordsOf(USERS, text, { sizes: [5, 1000] });
      assertEquals(
        records.map((record) => JSON.parse(record.replace(/^\S+ \S+/, ""))),
        JSON.parse(JSON.stringify(rows)),
      );
    }
  }));
});

Deno.test("json_records: a record keeps its digits and its Extended JSON", async () => {
  const uuid = "00112233-4455-6677-8899-aabbccddeeff";
  for (
    const [id, key] of [
      ['"ann"', "ann"],
      ["9007199254740993", "9007199254740993"],
      ['{"$numberInt":"7"}', "7"],
      ['{"$numberLong":"9007199254740993"}', "9007199254740993"],
      ['{"$oid":"0123456789abcdef01234567"}', "0123456789abcdef01234567"],
      [`{"$uuid":"${uuid}"}`, uuid],
      [
        '{"$binary":{"base64":"ABEiM0RVZneImaq7zN3u/w==","subType":"04"}}',
        uuid,
      ],
    ]
  ) {
    const text = `{"id":${id}, "price":19.90,"at":{"$date":0},"revision":3}`;
    assertEquals(await recordsOf(USERS, text), [`1 user/${key} ${text}`]);
  }
});

Deno.test("json_records: skipping lines keeps the array open, and passes a broken line", async () => {
  const options = { skipped: 2 };
  for (
    const text of [
      '[\n{"id":1},{"id":2},\n{"id":3}]',
      'A title\n{"id":1,\n{"id":3}',
    ]
  ) assertEquals(await recordsOf(USERS, text, options), ['3 user/3 {"id":3}']);
});

Deno.test("json_records: an error names the line and the cause", () =>
  assertRefused(USERS, [
    ['{"id":1}\n\n{"Id":2}', /^3: has no field id/],
    ['{"id":1,"id":2}', /^1: has the field "id" twice/],
    ['{"id":1,"a":[{"$date":"2026-11-31T00:00:00Z"}]}', /^1: a \$date is not/],
    ['{"id":""}', /^1: id is empty/],
    ['{"id":null}', /^1: id can't be a key/],
    ['{"id":1.5}', /^1: id can't be a key/],
    ['{"id":"\\ud800"}', /^1: id contains a lone surrogate/],
    ['{"id":1\n{"id":2}', /^1: not JSON/],
    ['[{"id":1},\n{"id":"2},\n{"id":3}]', /^2: not JSON/],
    ['\n[{"id":1},\n{"id":2}', /^2: the array is truncated/],
    ["[1,2]", /^1: not a JSON object/],
    ["id,name\n1,Ann", /^1: not a JSON object.*--csv/],
  ]));

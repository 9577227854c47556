/** JSON objects become records with their own text, in any layout. */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import {
  type JsonOptions,
  jsonRecords,
} from "../../../cli/import/json_records.ts";
import "../../harness/seed.ts";
import { assertRefused, recordsOf } from "./reading.ts";

function json(options: Partial<JsonOptions> = {}) {
  return jsonRecords({ prefix: "user/", key: "id", ...options });
}

const USERS = json();

Deno.test("json_records: lines, arrays and indented objects give the same records", async () => {
  const texts = fc.string({ unit: fc.constantFrom(...'{}[]",\\\n\r ü') });
  const values = fc.array(
    fc.oneof(
      fc.jsonValue({
        depthSize: "large",
        stringUnit: fc.constantFrom(...'{}[]":,\\a.'),
      }),
      texts,
    ),
    { minLength: 1, maxLength: 4 },
  );
  await fc.assert(fc.property(values, async (values) => {
    const rows = values.map((value, id) => ({ id, value }));
    for (
      const text of [
        rows.map((row) => JSON.stringify(row)).join("\n"),
        rows.map((row) => JSON.stringify(row, null, 2)).join("\n"),
        rows.map((row) => JSON.stringify(row, null, 1).replace("{\n", "{"))
          .join("\n"),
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
    const page = { next: ["]"], data: { items: rows }, items: [{ id: "no" }] };
    for (const indent of [0, 1]) {
      const text = JSON.stringify(page, null, indent).replace("{\n", "{");
      const records = await recordsOf(json({ array: "data.items" }), text, {
        sizes: [5],
      });
      assertEquals(
        records.map((record) => JSON.parse(record.replace(/^\S+ \S+/, ""))),
        JSON.parse(JSON.stringify(rows)),
      );
    }
  }));
});

Deno.test("json_records: an empty array is a table without records", async () => {
  assertEquals(await recordsOf(USERS, "[]\n"), []);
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
    ["\n", /^1: the input is empty/],
    ['[{"id":1},{"id":2,},{"id":3}]', /^1: not JSON.* \(record 2\)$/],
    ['{"id":1}{"Id":2}', /^1: has no field id.* \(record 2\)$/],
    [
      '{"n":[1],"a":{"the rows":[\n{"id":1},\n{"id":2}]}}',
      /^1: has no field id.*--array 'a.the rows'$/,
    ],
    ["[1,2]", /^1: not a JSON object/],
    ["id,name\n1,Ann", /^1: not a JSON object.*--csv/],
  ]));

Deno.test("json_records: names stay as they are, and an option reaches those with dots", async () => {
  const record = (net: string) =>
    `{"id":1,"ann@example.com":{".env":1,"":2},"p.net":${net},"p":{"net":${net}}}`;
  assertEquals(await recordsOf(USERS, record('"1"')), [
    `1 user/1 ${record('"1"')}`,
  ]);
  assertEquals(await recordsOf(json({ number: ["p.net"] }), record('"1"')), [
    `1 user/1 ${record("1")}`,
  ]);
});

Deno.test("json_records: a word for null replaces values, but no name and no part of a value", async () => {
  const format = json({ null: ["NaN", "-999", "é"], number: ["n"] });
  const kept = '"NaN":{"$numberDouble":"NaN"},"t":"NaN!","o":{ }';
  const text = `{"id":1,"n":"NaN","l":[-999,{"a":"\\u00e9"}],${kept}}`;
  assertEquals(await recordsOf(format, text), [
    `1 user/1 {"id":1,"n":null,"l":[null,{"a":null}],${kept}}`,
  ]);
  await assertRefused(format, [
    ['{"id":"NaN"}', /^1: id is a word of --null/],
    ['{"id":1,"n":"NA"}', /^1: n is not a plain number.*--null TEXT/],
    [
      `{"id":1,"a":${"[".repeat(200)}"NaN"${"]".repeat(200)}}`,
      /^1: a field is more than 100/,
    ],
  ]);
});

Deno.test("json_records: an option gives a field its type", async () => {
  const typed = json({ number: ["n,o.n"], boolean: ["b"], date: ["at"] });
  const date = '{"$date":"2026-12-25T00:00:00Z"}';
  const [record] = await recordsOf(
    typed,
    `{"id":1,"n":"19.90","o":[{"n":"1"},{"n":2.0},{}],"b":["t",0,true,null],"at":["2026-12-25T01:00:00+01:00",${date}]}`,
  );
  const { at, ...others } = JSON.parse(record!.replace(/^\S+ \S+/, ""));
  assertEquals(others, {
    id: 1,
    n: 19.9,
    o: [{ n: 1 }, { n: 2 }, {}],
    b: [true, false, true, null],
  });
  assertEquals(Date.parse(at[0].$date), Date.parse(at[1].$date));
  await assertRefused(json({ date: ["at"] }), [
    ['{"id":1,"at":1798156800}', /^1: at is not a day/],
    [
      '{"id":1,"At":"2026-12-25"}',
      /^1: no record has a value for at, which --date names/,
    ],
  ]);
});

Deno.test("json_records: without a key, records are numbered, unless the file may be something else", async () => {
  const numbered = json({ key: undefined });
  assertEquals(await recordsOf(numbered, '{"a":1}\n{"a":1}', { skipped: 1 }), [
    '2 user/2 {"a":1}',
  ]);
  await assertRefused(numbered, [
    ['{"data":[{"a":1}]}', /^1: the file has only one object.*--array data$/],
    [
      '{"key":"a","value":"b"}\n{}',
      /^1: this is the line of an export.*--old-prefix/,
    ],
  ]);
});

Deno.test("json_records: each object must have the named array, and must end", () =>
  assertRefused(json({ array: "data" }), [
    ['{"data":[]}\n{"error":"busy"}', /^2: has no array data/],
    ['{"data":[{"id":1}],\n"next', /^2: the JSON is truncated/],
    [
      '{"n":1,\n"data":[\n{"id":1},\n{}]}',
      /^4: has no field id.* \(record 2\)$/,
    ],
  ]));

Deno.test("json_records: text between the objects with the named array is refused", () =>
  assertRefused(json({ array: "data" }), [
    ['{"data":[{"id":1}]}\nBad Gateway\n{"data":[]}', /^2: .*outside/],
    ['{"data":[{"id":1}]}\n\n"busy"', /^3: .*outside/],
    ['{"data":[{"id":1}]}}', /^1: .*outside/],
  ]));

Deno.test("json_records: the path of the array may be written with escapes", async () => {
  const text = String.raw`{"donn\u00e9es":{"a\/b":[{"id":1}]}}`;
  const array = "données.a/b";
  assertEquals(
    await recordsOf(json({ array }), text),
    await recordsOf(json(), '{"id":1}'),
  );
  await assertRefused(json(), [[text, /--array '?données\.a\/b'?$/]]);
});

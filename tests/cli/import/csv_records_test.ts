/** The rows of a CSV file become records, however a spreadsheet has saved them. */

import { assertEquals, assertLess } from "@std/assert";
import * as fc from "fast-check";
import { MIB } from "../../../base/limits.ts";
import { BUILT_IN_ZONES } from "../../../base/time/built_in_zones.ts";
import "../../harness/seed.ts";
import {
  type CsvOptions,
  csvRecords,
} from "../../../cli/import/csv_records.ts";
import { readText } from "../../../cli/text_input.ts";
import { assertRefused, chunksOf, recordsOf } from "./reading.ts";

function csv(options: Partial<CsvOptions> = {}) {
  return csvRecords({ prefix: "u/", key: "id", ...options });
}

/** The JSON of the cells of a column `v`. */
async function converted(options: Partial<CsvOptions>, cells: string[]) {
  const rows = cells.map((cell, at) => `${at};${cell}`);
  const records = await recordsOf(csv(options), `id;v\n${rows.join("\n")}`);
  return records.map((record) => record.match(/"v":(.*)}$/)![1]);
}

Deno.test("csv_records: every dialect gives the same texts", async () => {
  const rows = [
    ["zip", "id", "name"],
    ["0150", "ann", '"Berg, ""Å""; A."'],
    ["", "bob", '" Bob "'],
  ];
  for (const delimiter of [",", ";", "\t", ", ", " ; "]) {
    for (const end of ["\n", "\r\n", "\r"]) {
      const [header, ann, bob] = rows.map((row) => row.join(delimiter));
      const empty = delimiter.repeat(2);
      const lines = ["", empty, header, ann, "", empty, " ", bob, ""];
      assertEquals(await recordsOf(csv(), `\ufeff${lines.join(end)}`), [
        '4 u/ann {"zip":"0150","id":"ann","name":"Berg, \\"Å\\"; A."}',
        '8 u/bob {"zip":null,"id":"bob","name":" Bob "}',
      ]);
    }
  }
});

Deno.test("csv_records: the import takes the delimiter from Excel's sep= line, and the header from the next line", async () => {
  for (const delimiter of [",", ";", "\t", "|"]) {
    for (const first of [`sep=${delimiter}`, `"sep=${delimiter}"`]) {
      for (const end of ["\n", "\r\n", "\r"]) {
        const rows = [first, `id${delimiter}v`, `1${delimiter}a`];
        for (const options of [{}, { key: undefined }, { "header-line": 2 }]) {
          assertEquals(
            await recordsOf(csv(options), `\ufeff${rows.join(end)}`),
            ['3 u/1 {"id":"1","v":"a"}'],
          );
        }
      }
    }
  }
  const numbered = csv({ key: undefined });
  assertEquals(await recordsOf(numbered, "sep=;\na;b,c\n1;2"), [
    '3 u/1 {"a":"1","b,c":"2"}',
  ]);
  assertEquals(await recordsOf(numbered, "sep=;b\n1;2"), [
    '2 u/1 {"sep=":"1","b":"2"}',
  ]);
  await assertRefused(csv(), [[
    "sep=;\nid,v\n1,a",
    /^2: the header has no col/,
  ]]);
});

Deno.test("csv_records: cells keep their spaces and lines, and rows their numbers", async () => {
  const text = 'id,__proto__,\r\n1,"a\r\n\r\nb",\r\n2, c ,\r\n';
  const second = '5 u/2 {"id":"2","__proto__":" c "}';
  assertEquals(await recordsOf(csv(), text), [
    '2 u/1 {"id":"1","__proto__":"a\\r\\n\\r\\nb"}',
    second,
  ]);
  assertEquals(await recordsOf(csv(), text, { skipped: 2 }), [second]);
});

Deno.test("csv_records: a key of two columns doesn't make them one column", async () => {
  const key = "user,team";
  await assertRefused(csv({ key }), [
    [
      "user,team\n1,2",
      /^1: the header has no column user,team.*leave out --key/,
    ],
  ]);
  assertEquals(await recordsOf(csv({ key }), '"user,team"\n1'), [
    '2 u/1 {"user,team":"1"}',
  ]);
});

Deno.test("csv_records: a short row may be part of the table", async () => {
  await assertRefused(csv(), [["id,a,b\n1,2\n3,4,5", /add their delimiters/]]);
});

Deno.test("csv_records: a file that is longer than its sample is read to the end", async () => {
  const rows = Array.from(
    { length: 3000 },
    (_, at) => `${at};${"ü".repeat(99)}`,
  );
  const text = `id;v\r\n${rows.join("\r\n")}`;
  const records = await recordsOf(csv(), text, { sizes: [4099] });
  assertEquals(records.length, 3000);
  assertEquals(
    records.at(-1),
    `3001 u/2999 {"id":"2999","v":"${"ü".repeat(99)}"}`,
  );
});

Deno.test("csv_records: an option gives a column its type", async () => {
  assertEquals(
    await converted({ number: ["v"] }, [
      ...["9007199254740993", " +019.90 ", "-.5", "1E+3", "0.125", ""],
    ]),
    ["9007199254740993", "19.90", "-0.5", "1E+3", "0.125", "null"],
  );
  const numbers = { number: ["id,v"] };
  assertEquals(await converted({ ...numbers, decimal: "comma" }, ["1,234"]), [
    "1.234",
  ]);
  assertEquals(await converted({ ...numbers, decimal: "point" }, ["1.234"]), [
    "1.234",
  ]);
  assertEquals(
    await converted({ boolean: ["v"] }, ["TRUE", "f", "1", "No", ""]),
    ["true", "false", "true", "false", "null"],
  );
  const [day, time] = await converted({ date: ["v"] }, [
    "2026-12-25",
    "2026-12-25 01:00:00+01",
  ]);
  assertEquals(day, time);
  assertEquals(Date.parse(JSON.parse(day!).$date), Date.UTC(2026, 11, 25));
});

Deno.test("csv_records: a cell that could be read in two ways is refused", async () => {
  await assertRefused(csv({ number: ["v"] }), [
    ["id;v\n1;19,99", /^2: v has a comma.*--decimal comma/],
    ['id,v\n1,"1,000"', /^2: v has a comma/],
    ["id,v\n1,19,99", /^2: the row has 3 cells.*decimal comma/],
    ["id;v\n1;1.234", /^2: v has a point that may separate thousands/],
    ["id;v\n1;1.234,5", /^2: v has a comma.*pass --decimal comma\./],
    ["id;v\n1;1,234.5", /^2: v has a comma.*pass --decimal point\./],
    ["id;v\n1;5 €", /^2: v is not a plain number/],
    ["id;v\n1;1e999", /^2: v is too large/],
    ["id;V\n1;1", /^1: the header has no column v, which --number names/],
  ]);
  await assertRefused(csv({ number: ["v"], decimal: "comma" }), [
    ["id;v\n1;1.23", /^2: v doesn't fit --decimal comma, but --decimal point/],
  ]);
  await assertRefused(csv({ boolean: ["v"] }), [[
    "id,v\n1,x",
    /^2: v is not true/,
  ]]);
  await assertRefused(csv({ date: ["v"] }), [
    ["id,v\n1,04/03/2031", /^2: v doesn't show the order.*--date-order/],
    ["id,v\n1,2031-03-04 10:15", /^2: v is not a day.*with its zone.*--zone/],
    ["id,v\n1,2031-11-31", /^2: v is a time that doesn't exist/],
  ]);
  await assertRefused(csv({ date: ["v"], number: ["v"] }), [
    ["id,v\n", /^1: both --number and --date name v/],
  ]);
});

Deno.test("csv_records: a table of another shape is refused", () =>
  assertRefused(csv(), [
    ["\nGuests 2026\n\nid,v\n1,a", /^2: the header has no column id.*title/],
    [" \n", /^1: the input is empty/],
    ["id,v,v\n", /^1: the header has the column v twice/],
    ["id,\n1,a", /^2: the header has no name for column 2/],
    ["id,v\n1,a\nid,v\n2,b", /^3: the row repeats the header/],
    [
      "id,v\n1,a\n\n(1 row)",
      /^4: the row has 1 cell, but the header has 2\..*--last-line.*--header-line/,
    ],
    [
      "id,v\n1,2\nTotal,2\n",
      /^3: the last row seems to have totals.*--last-line 2/,
    ],
    ["id,v\n,a", /^2: id is empty/],
    ["id,v\n1 ,a", /^2: id begins or ends with a space/],
    ['id,v\n\n1,"5" disk"', /^3: a double quote is misplaced.*--unquoted/],
    ['id,v\n1,"a\n2,"b"', /^2: a double quote is misplaced/],
    ['v,id\r\n\r\n"a""" b,1', /^3: a double quote is misplaced/],
    ['id,v\n1, "a"', /^2: a cell has a double quote/],
    ['id,v\n1,27" wide', /^2: a cell has a double quote.*--relax-quotes/],
    [`id,v\n1${",".repeat(70_000)}`, /^2: the row has more than 65536 cells/],
    ["id,a.b,a\n", /^1: the names "a.b" and "a" collide/],
    ["id,No.,No\n", /^1: the names "No." and "No" collide/],
    ['id,v\n1,"a\n2,b\n', /^2: a cell begins with a double quote/],
  ]));

Deno.test("csv_records: relaxed quotes don't join rows", () =>
  assertRefused(csv({ "relax-quotes": true }), [
    ['id,v\n1,"a\n2,"b"', /^2: a double quote is misplaced/],
    ['id,v\n1, "a"', /^2: a double quote is misplaced/],
  ]));

Deno.test("csv_records: a word for null counts in a typed column, even with quotes", async () => {
  const options = { number: ["v"], null: ["n/a"] };
  assertEquals(await converted(options, ['"n/a"', '"1"']), ["null", "1"]);
});

Deno.test("csv_records: a refused amount names the option for its unit", async () => {
  await assertRefused(csv({ number: ["v"] }), [[
    "id,v\n1,$5",
    /^2: v .*--unit '\$'/,
  ]]);
  assertEquals(await converted({ number: ["v"], unit: ["$"] }, ["$5"]), ["5"]);
  await assertRefused(csv({ number: ["v"], unit: ["$"] }), [
    ["id,v\n1,$-", /^2: v is not a plain number\. If the file .*--null/],
    ["id,v\n1,€5", /^2: v .*--unit/],
  ]);
});

Deno.test("csv_records: an empty cell leaves an optional field out", async () => {
  const format = csv({ optional: ["a,p.b"], null: ["NA"] });
  assertEquals(await recordsOf(format, 'id,a,p.b,c\n1,,,\n2,"",NA,'), [
    '2 u/1 {"id":"1","c":null}',
    '3 u/2 {"id":"2","a":"","p":{"b":null},"c":null}',
  ]);
  const typed = csv({ optional: ["a"], number: ["a"] });
  assertEquals(await recordsOf(typed, 'id,a\n1,""'), ['2 u/1 {"id":"1"}']);
  await assertRefused(format, [[
    "id,a\n",
    /no column p.b, which --optional names/,
  ]]);
});

Deno.test("csv_records: a table arrives as psql has written it", async () => {
  const cell = fc.option(fc.string({ unit: fc.constantFrom(...'",;\r\n aü') }));
  const written = (cell: string | null) =>
    cell === null
      ? ""
      : /^$|^ |[",\r\n]/.test(cell)
      ? `"${cell.replaceAll('"', '""')}"`
      : cell;
  await fc.assert(fc.property(fc.array(fc.tuple(cell, cell)), async (rows) => {
    const lines = rows.map(([a, b], at) => `${written(a)},${at},${written(b)}`);
    const records = await recordsOf(csv(), ["a,id,b", ...lines].join("\r\n"), {
      sizes: [7],
    });
    assertEquals(
      records.map((record) => JSON.parse(record.replace(/^\S+ \S+/, ""))),
      rows.map(([a, b], at) => ({ a, id: `${at}`, b })),
    );
  }));
});

Deno.test("csv_records: tables arrive as people publish them", async () => {
  const numbered = { key: undefined };
  const tables: [Partial<CsvOptions>, string, string][] = [
    [{}, ",id\nFiat,a", '2 u/a {"_row":"Fiat","id":"a"}'],
    [{ key: "_row" }, '"","v"\n"1",NA', '2 u/1 {"_row":"1","v":"NA"}'],
    [{}, ",id\n,a", '2 u/a {"id":"a"}'],
    [
      { null: ["NA"] },
      'id,NA,v\na,NA,"NA"',
      '2 u/a {"id":"a","NA":null,"v":"NA"}',
    ],
    [
      { "relax-quotes": true },
      'id\tv\n"a"\t27" wide',
      '2 u/a {"id":"a","v":"27\\" wide"}',
    ],
    [
      { unquoted: true },
      'id\tv\na\t"Al" B',
      '2 u/a {"id":"a","v":"\\"Al\\" B"}',
    ],
    [
      { "header-line": 3 },
      '"Guests" of "May\r\n\r\nid|v\r\na|b',
      '4 u/a {"id":"a","v":"b"}',
    ],
    [
      { number: ["p.net"] },
      "p.net,id,p.tax,No.\n1,a,2,3",
      '2 u/a {"p":{"net":1,"tax":"2"},"id":"a","No":"3"}',
    ],
    [numbered, 'a;"b,c"\n1,5;2', '2 u/1 {"a":"1,5","b,c":"2"}'],
    [
      { "last-line": 2 },
      'id\nTotal\nSource: x,y\n"a" b',
      '2 u/Total {"id":"Total"}',
    ],
    [
      { "header-line": 5 },
      'a\n\n\nb\nv,id\n\n"""A"" b",a',
      '7 u/a {"v":"\\"A\\" b","id":"a"}',
    ],
    [numbered, "email\na@b", '2 u/1 {"email":"a@b"}'],
    [
      { ...numbered, delimiter: "semicolon" },
      "a;b,c\n1;2",
      '2 u/1 {"a":"1","b,c":"2"}',
    ],
  ];
  for (const [options, text, record] of tables) {
    assertEquals(await recordsOf(csv(options), text), [record]);
  }
});

Deno.test("csv_records: without a key, rows keep their numbers when others are skipped, and no delimiter is guessed", async () => {
  const numbered = csv({ key: undefined });
  assertEquals(await recordsOf(numbered, "a,b\n1,2\n\n1,2", { skipped: 2 }), [
    '4 u/2 {"a":"1","b":"2"}',
  ]);
  await assertRefused(numbered, [
    ["a;b,c\n1;2,3", /^1: the header doesn't show what separates.*--delimiter/],
    ["a b\n1 2", /^1: the header doesn't show what separates/],
    ["Guests\na;b\n1;2", /^2: the row has 2 cells.*--header-line/],
    [
      "Guests,\na,b\n1,2",
      /^2: the header has no name for column 2.*--header-line/,
    ],
  ]);
});

Deno.test("csv_records: days and times without a zone are in the named zone", async () => {
  const inZone = (name: string) => ({
    date: ["v"],
    zone: BUILT_IN_ZONES.find(name)!,
  });
  const times = [
    ["Europe/Berlin", "2026-07-01 10:15", "2026-07-01T08:15Z"],
    ["Europe/Berlin", "2026-12-25T10:15:30.5", "2026-12-25T09:15:30.500Z"],
    ["Europe/Berlin", "2026-12-25", "2026-12-24T23:00Z"],
    ["Europe/Berlin", "2026-12-25 10:15:00 UTC", "2026-12-25T10:15Z"],
    ["America/Sao_Paulo", "2018-11-04", "2018-11-04T03:00Z"],
  ] as const;
  for (const [zone, cell, time] of times) {
    const [json] = await converted(inZone(zone), [cell]);
    assertEquals(Date.parse(JSON.parse(json!).$date), Date.parse(time), cell);
  }
  await assertRefused(csv(inZone("Europe/Berlin")), [
    [
      "id,v\n1,2026-03-29 02:30",
      /^2: v is a time that the clocks of --zone skip/,
    ],
    [
      "id,v\n1,2026-10-25 02:30",
      /^2: v is a time that the clocks of --zone show twice/,
    ],
  ]);
});

Deno.test("csv_records: a long header doesn't make all records of a piece at once", async () => {
  const text = `id,${"n".repeat(100_000)}\n${"1,\n".repeat(100)}`;
  for await (const { length } of csv()(readText(chunksOf(text, MIB)), 0)) {
    assertLess(length * 100_000, 2 * MIB);
  }
});

Deno.test("csv_records: in a single column, an empty text and a written null are rows", async () => {
  const format = csv({ key: undefined, null: ["NA"] });
  assertEquals(await recordsOf(format, 'note\na\n\n \nNA\n""\n'), [
    '2 u/1 {"note":"a"}',
    '5 u/2 {"note":null}',
    '6 u/3 {"note":""}',
  ]);
});

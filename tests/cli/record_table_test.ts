/** A table of records imports again with equal values, and has no formula. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { parse } from "csv-parse/sync";
import * as fc from "fast-check";
import { CommandError } from "../../cli/exit.ts";
import { fieldsOfEntry } from "../../cli/field_values.ts";
import { csvRecords } from "../../cli/import/csv_records.ts";
import { printCsv } from "../../cli/record_table.ts";
import { Output } from "../../cli/terminal.ts";
import type { Entry } from "../../client/calls/result.ts";
import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";
import "../harness/seed.ts";
import { recordsOf } from "./import/reading.ts";

/** The CSV of records with the keys `t/-0`, `t/-1`, …, which look like formulas. */
async function csvOf(valuesOfPass: () => readonly string[]) {
  const chunks: Uint8Array[] = [];
  const out = new Output({
    isTerminal: () => false,
    write: (bytes) =>
      Promise.resolve(chunks[chunks.push(bytes.slice()) - 1]!.length),
  });
  const entries = {
    async *[Symbol.asyncIterator]() {
      for (const [at, value] of valuesOfPass().entries()) {
        const keyBytes = Buffer.from(`t/-${at}`);
        yield { keyBytes, value: Buffer.from(value) } as unknown as Entry;
      }
    },
  };
  const { flags } = await printCsv(out, {
    entries,
    fields: undefined,
    prefix: "t/",
  });
  await out.flush();
  return { csv: Buffer.concat(chunks).toString(), flags };
}

Deno.test("record_table: the printed options import equal values, and no cell is a formula", async () => {
  const text = fc.string({ unit: fc.constantFrom(...`=+-@' ",;|\t\r\n7ü`) });
  const kinds: fc.Arbitrary<unknown>[] = [
    text,
    fc.constantFrom("' =a", "' ' -a", "'=a", "\0", "\ud800", "a", "null"),
    fc.double({ noNaN: true, noDefaultInfinity: true }),
    fc.boolean(),
    fc.date({ noInvalidDate: true }),
    fc.oneof(text, fc.integer(), fc.bigInt({ min: 0n, max: 2n ** 62n })),
    fc.array(text),
  ];
  const tables = fc.tuple(...[0, 1].map(() => fc.constantFrom(...kinds)))
    .chain(([a, b]) =>
      fc.array(
        fc.record(
          { a: fc.option(a!), "=b;": fc.option(b!) },
          { requiredKeys: [] },
        ),
        {
          minLength: 1,
        },
      )
    );
  await fc.assert(fc.property(tables, async (records) => {
    const values = records.map((record) => encodeExtendedJson(record));
    const { csv, flags } = await csvOf(() => values);
    for (const cell of parse(csv).flat()) {
      if (Number.isNaN(Number(cell))) assertMatch(cell, /^(?!\s*[=+\-@])/);
    }
    const types: Record<string, string[]> = {};
    for (
      const [, type, names] of flags.matchAll(
        /--(number|boolean|date|parse|optional|null)[ =]([^ ']+)/g,
      )
    ) (types[type!] ??= []).push(names!);
    const format = csvRecords({ prefix: "t/", key: "__key__", ...types });
    const imported = await recordsOf(format, csv, { sizes: [1000] });
    // The columns decide the order of the fields.
    const fieldsOf = (json: string) =>
      fieldsOfEntry({ value: Buffer.from(json) } as unknown as Entry);
    assertEquals(
      imported.map((record) => {
        const [, key, json] = record.match(/^\d+ (\S+) (.*)/s)!;
        return [key, fieldsOf(json!)];
      }),
      values.map((value, at) => [`t/-${at}`, fieldsOf(value)]),
    );
  }));
});

Deno.test("record_table: null is a word only in a column that also has a missing field", async () => {
  const values = ['{"a":null,"b":"null","c":null}', '{"a":"x","d":1}'];
  assertEquals(await csvOf(() => values), {
    csv: `__key__,a,b,c,d\n' -0,,"null",null,\n' -1,x,,,1\n`,
    flags: "--csv --key __key__ --number d --optional b,c,d --null null",
  });
});

Deno.test("record_table: the apostrophes of other files stay", async () => {
  const format = csvRecords({ prefix: "t/" });
  assertEquals(await recordsOf(format, "a,b\n'+' adds,'=1"), [
    `2 t/1 {"a":"'+' adds","b":"'=1"}`,
  ]);
});

Deno.test("record_table: a table that would import other values is refused", async () => {
  const passes = ['{"a":1}', '{"a":"1"}'];
  const shrinking = ['{"a":1}', "{}"];
  const cases: [() => string[], string][] = [
    [() => [passes.shift()!], "other fields or types meanwhile"],
    [() => [shrinking.shift()!], "other fields or types meanwhile"],
    [() => ['{"a@b.c":1}'], "can't be a column"],
  ];
  for (const [values, message] of cases) {
    await assertRejects(() => csvOf(values), CommandError, message);
  }
});

import { assertEquals, assertLess } from "@std/assert";
import { parseExactly } from "../../proto/formats/json_text.ts";
import { dateMsOf, PickedDate } from "../../proto/formats/sortable_value.ts";
import {
  bytesOfColumns,
  columnsNamed,
  type FieldColumns,
  FieldReader,
  FieldWriter,
  ROW_KINDS,
  ROWS_MAX,
} from "../../store/field_columns.ts";
import { forEachSeed } from "../harness/seed.ts";
import { Random } from "../sim/random.ts";
import { bytes } from "./requests.ts";

const NAMES = ["a", "b"];

function columnsOf(writer: FieldWriter, texts: readonly string[]) {
  writer.begin(NAMES, texts.length);
  for (const [row, text] of texts.entries()) writer.pick(row, bytes(text));
  return writer.finish();
}

function rowsOf(fields: FieldColumns): unknown[] {
  const reader = new FieldReader(fields);
  return Array.from(
    fields.kinds,
    (kind, row) => kind === ROW_KINDS.picked ? [...reader.fieldsAt(row)] : kind,
  );
}

function randomValue(random: Random): string {
  const n = random.below(random.pick([3, 1000]));
  return random.pick([
    `${n}`,
    `-${n}.5`,
    `"${"x".repeat(n)}"`,
    `[${n},null]`,
    "null",
    `{"$date":"${new Date(n * 1e10 - 1e12).toISOString()}"}`,
    '{"$date":"no date"}',
    `{"$day":${n}}`,
  ]);
}

function expectedOf(text: string, names: readonly string[]): unknown {
  if (text === "text") return ROW_KINDS.noRecord;
  if (text === "{") return ROW_KINDS.unreadable;
  const record = parseExactly(text) as Record<string, unknown>;
  return names.map((name) => {
    const ms = dateMsOf(record[name]);
    return Number.isNaN(ms) ? record[name] : new PickedDate(ms);
  });
}

Deno.test("field columns: rows and their copies have the values of the records", () => {
  const writer = new FieldWriter(), reversed = NAMES.toReversed();
  forEachSeed([1, 2, 3], (seed) => {
    const random = new Random(seed);
    const texts = Array.from({ length: ROWS_MAX }, (_, row) =>
      random.pick([
        `{"a":${randomValue(random)},"b":${row}}`,
        `{"b":${randomValue(random)},"a":${randomValue(random)}}`,
        `{"b":${row}}`,
        ...seed === 1 ? [] : [random.pick(["text", "{"])],
      ]));
    const picked = columnsOf(writer, texts);
    const fields = columnsNamed(picked, reversed);
    writer.begin(reversed, ROWS_MAX);
    for (const row of texts.keys()) {
      writer.copy(ROWS_MAX - 1 - row, { fields, row });
    }
    assertEquals(
      rowsOf(writer.finish()).reverse(),
      texts.map((text) => expectedOf(text, reversed)),
    );
    assertEquals(rowsOf(picked), texts.map((text) => expectedOf(text, NAMES)));
  });
});

Deno.test("field columns: a repeated value takes its memory once", () => {
  const texts = Array(ROWS_MAX).fill(`{"a":"${"x".repeat(1000)}"}`);
  assertLess(bytesOfColumns(columnsOf(new FieldWriter(), texts)), 4000);
});

/**
 * Prints records as a table, for the flags `--fields` and `--csv` of `list` and `index query`.
 *
 * CSV has no types: `7` may be a number or a text. So each column gets one type, which the import
 * must be told. If its values have several types, each cell is JSON. Only the last record shows
 * that, so the records are read twice, which needs no memory for them.
 *
 * An empty cell is null, or in a column of `--optional`, a missing field. A column that has both
 * needs a word for null.
 *
 * @module
 */

import { decodeTextFile, escaped } from "../base/encoding/text.ts";
import { bytesField, type Entry } from "../client/calls/result.ts";
import { namesOf } from "../proto/formats/field_path.ts";
import { dateText } from "../proto/formats/index_text.ts";
import { unwrap } from "../proto/formats/json_wrappers.ts";
import { cellOfText, KEY_COLUMN, NULL_WORD, quotedCell } from "./csv_cells.ts";
import { shownKey } from "./denokv_text.ts";
import { CommandError } from "./exit.ts";
import { type Fields, fieldsOfEntry, jsonAt } from "./field_values.ts";
import type { Invocation } from "./invocation.ts";
import { type Output, shellWord } from "./terminal.ts";

export const TABLE_DETAILS =
  `--fields prints only these fields, such as name,address.city. --csv prints a table for a spreadsheet, with the columns of --fields, or else with all fields and with ${KEY_COLUMN}, the key without its prefix. It also prints the options with which dkv import reads the table again. A text that a spreadsheet would run as a formula gets an apostrophe and a space, which the import removes.`;

/** Besides `text`, these are the names of the flags with which `dkv import` reads a column. */
type ColumnType = "text" | "number" | "boolean" | "date" | "parse";
interface Column {
  /** Null for a column without values. */
  type: ColumnType | null;
  hasNull: boolean;
  /** True if a record lacks the field. */
  isOptional: boolean;
}
/** The columns in their order. */
type Columns = Map<string, Column>;
/** The JSON of a record's cells, by their columns; undefined for a missing field. */
type Row = ReadonlyMap<string, string | undefined>;

/** As many as a spreadsheet has. */
const COLUMNS_MAX = 16_384;
const encoder = new TextEncoder();

export interface Table {
  /** For CSV, it must be able to start over. */
  readonly entries: AsyncIterable<Entry>;
  /** The paths of the columns; undefined for all fields. */
  readonly fields: readonly string[] | undefined;
  /** What all keys begin with. */
  readonly prefix?: string | undefined;
}

/** @throws {UsageError} for the flags that ask for another output than `--csv`. */
export function refuseBesideCsv(cli: Pick<Invocation, "refuse">): void {
  cli.refuse(["json", "keys-only"], "can't be combined with --csv");
}

/** Prints each key with the JSON of some fields, and returns the number of records. */
export async function printFields(
  cli: Pick<Invocation, "out" | "isJson">,
  { entries, fields = [] }: Table,
): Promise<number> {
  const paths = fields.filter((field) => field !== KEY_COLUMN);
  let count = 0;
  for await (const entry of entries) {
    if (count++ === 0 && cli.out.isTerminal && !cli.isJson) {
      await cli.out.line(["KEY", ...paths].join("\t"));
    }
    const record = recordOf(entry);
    const cells = paths.map((path) =>
      withoutLayout(jsonAt(record, namesOf(path)) ?? "null")
    );
    const key = JSON.stringify(bytesField("key", entry.keyBytes)).slice(1, -1);
    const members = cells.map((json, at) =>
      `${JSON.stringify(paths[at])}:${json}`
    );
    await cli.out.line(
      cli.isJson
        ? `{${key},"fields":{${members.join()}}}`
        : [shownKey(entry.keyBytes), ...cells].join("\t"),
    );
  }
  return count;
}

/** Prints the header and the rows. Returns their number, and the flags for `dkv import`. */
export async function printCsv(
  out: Output,
  table: Table,
): Promise<{ count: number; flags: string }> {
  const print = (cells: readonly string[]) =>
    out.isTerminal
      ? out.line(escaped(cells.join()))
      : out.write(encoder.encode(`${cells.join()}\n`));
  const columns: Columns = new Map(
    (table.fields ?? [KEY_COLUMN]).map((name) => [name, newColumn(false)]),
  );
  let isFirst = true;
  for await (const entry of table.entries) {
    widen(columns, { row: rowOf(entry, table), isFirst });
    isFirst = false;
  }
  await print([...columns.keys()].map(cellOfText));
  let count = 0;
  for await (const entry of table.entries) {
    const row = rowOf(entry, table);
    if (widen(columns, { row, isFirst: false })) {
      throw new CommandError(
        `${
          shownKey(entry.keyBytes)
        } has got other fields or types meanwhile, so the table is incomplete. Repeat the command, perhaps with --revision`,
      );
    }
    await print(
      Array.from(columns, ([name, column]) => cellOf(row.get(name), column)),
    );
    count++;
  }
  return { count, flags: flagsOf(columns) };
}

function recordOf(entry: Entry): Fields {
  const fields = fieldsOfEntry(entry);
  if (fields !== null) return fields;
  throw new CommandError(
    `${
      shownKey(entry.keyBytes)
    } isn't a JSON object, so it has no fields. Select only records, with a prefix or --filter`,
  );
}

function rowOf(entry: Entry, { fields, prefix = "" }: Table): Row {
  const record = recordOf(entry);
  const keyJson = () => JSON.stringify(keyCellOf(entry, prefix));
  if (fields !== undefined) {
    return new Map(fields.map((path) => [
      path,
      path === KEY_COLUMN ? keyJson() : jsonAt(record, namesOf(path)),
    ]));
  }
  for (const name of record.keys()) {
    // An import would nest or rename such a column.
    if (/^[^.\0]+$/.test(name) && name !== KEY_COLUMN) continue;
    throw new CommandError(
      `${shownKey(entry.keyBytes)} has the field ${
        JSON.stringify(name)
      }, which can't be a column. Name the others with --fields, or use dkv export`,
    );
  }
  return new Map(record).set(KEY_COLUMN, keyJson());
}

/** The key after the last separator of the prefix, since an import's prefix must end in one. */
function keyCellOf({ keyBytes }: Entry, prefix: string): string {
  const key = decodeTextFile(keyBytes);
  const folder = prefix.match(/^.*[/:]/s)?.[0] ?? "";
  if (key !== null) {
    return key.startsWith(folder) ? key.slice(folder.length) : key;
  }
  throw new CommandError(
    `The key ${
      shownKey(keyBytes)
    } isn't text. Name the columns with --fields, or use dkv export`,
  );
}

function newColumn(isOptional: boolean): Column {
  return { type: null, hasNull: false, isOptional };
}

/** Makes the columns fit a row. Returns true if that has changed them. */
function widen(
  columns: Columns,
  { row, isFirst }: { row: Row; isFirst: boolean },
): boolean {
  for (const name of row.keys()) {
    if (!columns.has(name)) columns.set(name, newColumn(!isFirst));
  }
  let hasChanged = false;
  for (const [name, column] of columns) {
    const json = row.get(name), old = column.type;
    if (json === undefined || json === "null") {
      const trait = json === undefined ? "isOptional" : "hasNull";
      hasChanged ||= !column[trait];
      column[trait] = true;
    } else {
      const own = typeOf(json);
      column.type = old === null || old === own ? own : "parse";
      hasChanged ||= column.type !== old;
    }
  }
  if (columns.size <= COLUMNS_MAX) return hasChanged;
  throw new CommandError(
    `The records have more than ${COLUMNS_MAX} different fields. Name the columns with --fields`,
  );
}

function typeOf(json: string): ColumnType {
  const value: unknown = JSON.parse(json);
  if (typeof value === "boolean") return "boolean";
  if (Number.isFinite(value)) return "number";
  if (unwrap(value) instanceof Date) return "date";
  // A text file can't have these characters, except as escapes.
  const isText = typeof value === "string" && value.isWellFormed() &&
    !value.includes("\0");
  return isText ? "text" : "parse";
}

function cellOf(
  json: string | undefined,
  { type, isOptional }: Column,
): string {
  if (json === undefined) return "";
  if (json === "null") return isOptional ? NULL_WORD : "";
  if (type === "text") return cellOfText(JSON.parse(json));
  if (type === "date") {
    return cellOfText(dateText(unwrap(JSON.parse(json)) as Date));
  }
  return quotedCell(withoutLayout(json));
}

/** No string of valid JSON has a tab or a line break, so this only removes indentation. */
function withoutLayout(json: string): string {
  return json.replace(/[\t\r\n]\s*/g, "");
}

/** The options of `dkv import` that give the cells their types again. */
function flagsOf(columns: Columns): string {
  const names = [...columns.keys()], isPlain = /^\w[\w.-]*$/;
  const naming = (flag: string, test: (column: Column) => boolean) => {
    const own = names.filter((name) => test(columns.get(name)!));
    const plain = own.filter((name) => isPlain.test(name));
    return [
      ...plain.length > 0 ? [`--${flag} ${plain.join()}`] : [],
      ...own.filter((name) => !isPlain.test(name))
        .map((name) => shellWord(`--${flag}=${name}`)),
    ];
  };
  const hasWord = columns.values()
    .some(({ isOptional, hasNull }) => isOptional && hasNull);
  return [
    "--csv",
    ...columns.has(KEY_COLUMN) ? [`--key ${KEY_COLUMN}`] : [],
    ...names.every((name) => isPlain.test(name)) ? [] : ["--delimiter comma"],
    ...["number", "boolean", "date", "parse"].flatMap((flag) =>
      naming(flag, ({ type }) => type === flag)
    ),
    ...naming("optional", ({ isOptional }) => isOptional),
    ...hasWord ? [`--null ${NULL_WORD}`] : [],
  ].join(" ");
}

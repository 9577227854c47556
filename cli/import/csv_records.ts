/**
 * Imports the rows of a CSV file as records, with a field for each column of the header.
 *
 * @module
 */

import { counted } from "../../base/encoding/text.ts";
import { MIB } from "../../base/limits.ts";
import { KEY_COLUMN, withoutGuard } from "../csv_cells.ts";
import { CommandError } from "../exit.ts";
import { atLine, LineError } from "../text_input.ts";
import {
  type Dialect,
  namesOf,
  ROW_NAME,
  TITLE_ADVICE,
} from "./csv_dialect.ts";
import { type Cell, readRows, type Row, type RowOptions } from "./csv_rows.ts";
import { nestedObject } from "./field_paths.ts";
import {
  type Format,
  type ImportedRecord,
  keyOfRow,
  type KeyRule,
  utf8Of,
} from "./format.ts";
import {
  type Converter,
  convertersOf,
  namesIn,
  type TypeOptions,
} from "./typed_values.ts";

export interface CsvOptions extends KeyRule, RowOptions, TypeOptions {
  /** The columns in which an empty cell is a missing field. Elsewhere it is null, as in psql. */
  readonly optional?: readonly string[];
}

/**
 * The records are yielded as soon as they have this size. Each record repeats the names of the
 * header, so a small piece of a file can make very many bytes.
 */
const BATCH_BYTES = MIB;
/**
 * Marks the places of the cells while a {@linkcode Template} is made. No name can be mistaken for
 * it, because JSON writes this character as an escape.
 */
const MARK = "\0";
const TEMPLATES_MAX = 64;
const TOTALS = /^(grand )?(totals?|sum):?$/i;

/**
 * The reader of a CSV file. It leaves out the records that begin in the first `skipped` lines, but
 * still counts them, so that numbered rows keep their numbers.
 */
export function csvRecords(options: CsvOptions): Format {
  return async function* (pieces, skipped) {
    let table: Table | undefined;
    let number = 0;
    let last: Row | undefined;
    for await (const { dialect, rows } of readRows(pieces, options)) {
      const records: ImportedRecord[] = [];
      let bytes = 0;
      for (const row of rows) {
        if (table === undefined) {
          table = atLine(row.line, () => new Table(row, { options, dialect }));
          continue;
        }
        number++;
        last = row;
        if (row.line <= skipped) continue;
        const record = atLine(row.line, () => table!.recordOf(row, number));
        records.push(record);
        if ((bytes += record.value.length) < BATCH_BYTES) continue;
        yield records.splice(0);
        bytes = 0;
      }
      yield records;
    }
    if (last && options["last-line"] === undefined) refuseTotals(last);
  };
}

/** A spreadsheet's row of totals would pass for a record, and double every sum. */
function refuseTotals({ line, cells }: Row): void {
  if (!TOTALS.test(cells.find((cell) => cell?.trim())?.trim() ?? "")) return;
  throw new LineError(
    line,
    `the last row seems to have totals. Pass --last-line ${
      line - 1
    } to leave it out, or --last-line ${line} to import it`,
  );
}

/** The columns of a file. Its methods throw a `CommandError`, to which the caller adds the line. */
class Table {
  readonly #rule: KeyRule;
  readonly #header: Row["cells"];
  /** Empty for a column without a name. */
  readonly #names: readonly string[];
  /** Undefined for a column of texts. */
  readonly #converters: readonly (Converter | undefined)[];
  /** The positions of the columns without a name. */
  readonly #unnamed: readonly number[];
  /** The positions of the columns of `--optional`. */
  readonly #optional: readonly number[];
  /** The position of the column of the key; -1 if the rows are numbered. */
  readonly #keyAt: number;
  /**
   * True if the first column has no name, and so becomes the field {@linkcode ROW_NAME}. A row
   * whose first cell is empty lacks that field, as in a spreadsheet whose table begins in the
   * second column.
   */
  readonly #hasRowNames: boolean;
  /** By the positions of the columns that they leave out. */
  readonly #templates = new Map<string, Template>();

  constructor(
    { cells }: Row,
    { options, dialect }: { options: CsvOptions; dialect: Dialect },
  ) {
    const names = this.#names = namesOf(cells);
    const seen = new Set<string>();
    for (const name of names.filter((name) => name !== "")) {
      if (seen.has(name)) {
        throw new CommandError(
          `the header has the column ${name} twice. Rename one of them`,
        );
      }
      seen.add(name);
    }
    if (seen.has(KEY_COLUMN) && options.key === undefined) {
      throw new CommandError(
        `the column ${KEY_COLUMN} has the keys. Pass --key ${KEY_COLUMN}`,
      );
    }
    // Spreadsheets write semicolons in the countries that have a decimal comma. There, `1.234` may
    // mean 1234, so a column of numbers refuses such a cell unless `--decimal` is given.
    const mayHaveThousands = !dialect.delimiter.includes(",");
    const converters = convertersOf(options, { names: seen, mayHaveThousands });
    const optional = namesIn(options.optional ?? [], seen);
    const named = [
      ...Array.from(converters, ([name, { type }]) => [name, type] as const),
      ...optional.map((name) => [name, "optional"] as const),
    ];
    for (const [name, flag] of named) {
      if (seen.has(name)) continue;
      throw new CommandError(
        `the header has no column ${name}, which --${flag} names. ${TITLE_ADVICE}`,
      );
    }
    this.#rule = options;
    this.#header = cells;
    this.#converters = names.map((name) => converters.get(name));
    this.#unnamed = names.flatMap((name, at) => name === "" ? [at] : []);
    this.#keyAt = options.key === undefined ? -1 : names.indexOf(options.key);
    this.#optional = optional.map((name) => names.indexOf(name));
    this.#hasRowNames = !cells[0] && names[0] === ROW_NAME;
    // Names that collide are a mistake of the header, not of a row.
    this.#templateWithout([]);
  }

  /** @param number The position of the row among the records, from 1. */
  recordOf({ line, cells }: Row, number: number): ImportedRecord {
    this.#checkShape(cells);
    // Only a column of texts tells `""` from an empty cell.
    const missing = this.#optional.filter((at) =>
      cells[at] === undefined ||
      (this.#converters[at] && cells[at]?.trim() === "")
    );
    if (this.#hasRowNames && !cells[0]?.trim()) missing.push(0);
    let json = "";
    for (const part of this.#templateWithout(missing)) {
      json += typeof part === "string" ? part : this.#jsonOf(cells[part], part);
    }
    const id = this.#keyAt < 0
      ? `${number}`
      : withoutGuard(cells[this.#keyAt] ?? "");
    const key = keyOfRow(id, this.#rule);
    // Nobody would see such a space in the key, and no program would find the record.
    if (id !== id.trim()) {
      throw new CommandError(`${this.#rule.key} begins or ends with a space`);
    }
    return { line, key, value: utf8Of(json, "the row") };
  }

  #templateWithout(columns: readonly number[]): Template {
    const id = columns.join();
    let template = this.#templates.get(id);
    if (template === undefined) {
      const names = [...this.#names];
      for (const at of columns) names[at] = "";
      if (this.#templates.size >= TEMPLATES_MAX) this.#templates.clear();
      this.#templates.set(id, template = templateOf(names));
    }
    return template;
  }

  #checkShape(cells: Row["cells"]): void {
    const { length } = this.#names;
    if (cells.length !== length) {
      const advice = cells.length > length
        ? ". A cell needs double quotes if it contains the delimiter, for example as a decimal comma"
        : ". If rows leave out their last empty cells, add their delimiters. If notes are below the table, pass --last-line N";
      const count = counted(cells.length, "cell");
      throw new CommandError(
        `the row has ${count}, but the header has ${length}${advice}. ${TITLE_ADVICE}`,
      );
    }
    if (this.#header.every((name, at) => name === cells[at])) {
      throw new CommandError("the row repeats the header");
    }
    const at = this.#unnamed.find((at) => cells[at]?.trim());
    if (at === undefined) return;
    throw new CommandError(
      `the header has no name for column ${at + 1}. ${TITLE_ADVICE}`,
    );
  }

  #jsonOf(cell: Cell, at: number): string {
    if (typeof cell !== "string") return "null";
    const text = withoutGuard(cell);
    return this.#converters[at]?.jsonOf(text) ?? JSON.stringify(text);
  }
}

/**
 * The JSON of a record, as texts and the positions of the cells between them. It is made from the
 * header, so that a row only has to fill in its cells.
 */
type Template = readonly (string | number)[];

function templateOf(names: readonly string[]): Template {
  const entries = names.map((name, at) => [name, MARK + at + MARK] as const);
  const fields = entries.filter(([name]) => name !== "" && name !== KEY_COLUMN);
  return nestedObject(fields).split(MARK)
    .map((part, at) => at % 2 === 0 ? part : Number(part));
}

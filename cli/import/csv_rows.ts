/**
 * Splits a CSV file (RFC 4180) into rows for `csv_records.ts`, with the package csv-parse. This
 * module adds the exact line of each row, for errors and for resuming an import.
 *
 * @module
 */

import { CsvError, type InfoField, Parser } from "csv-parse";
import { countLineEnds } from "../../base/encoding/text.ts";
import { KIB } from "../../base/limits.ts";
import { CommandError } from "../exit.ts";
import { LineError } from "../text_input.ts";
import {
  type CsvForm,
  type Dialect,
  dialectOf,
  withoutTitle,
  withSeparatorLine,
} from "./csv_dialect.ts";

/** Undefined for an empty cell without quotes, and null for a word of `--null`. */
export type Cell = string | null | undefined;

export interface Row {
  /** The line in which the row begins. */
  readonly line: number;
  readonly cells: readonly Cell[];
}

export interface RowOptions extends CsvForm {
  /** Texts that mean null in a cell without quotes, such as R's `NA`. */
  readonly null?: readonly string[];
  /** The import ignores the rows that begin after this line. */
  readonly "last-line"?: number | undefined;
}

/** The header must end within this many characters. */
const HEAD_CHARACTERS_MAX = 256 * KIB;
/** Four times the columns of a spreadsheet. csv-parse's limit on a row counts no empty cells. */
const CELLS_MAX = 65_536;

/**
 * `relax_quotes` also accepts text after a closing quote, and puts the opening quote back. So a
 * forgotten quote would join two rows into such a cell.
 */
const JOINED = /^".*[\r\n]/s;
/** After padding, a quote may have been meant to open the cell. */
const PADDED = /^\s+"/;

const UNQUOTED_ADVICE = "If the file doesn't quote its cells, pass --unquoted";
const MISPLACED_QUOTE =
  `a double quote is misplaced. Write a quoted cell that contains one as "5"" disk". ${UNQUOTED_ADVICE}`;
/** dkv's words for the mistakes that csv-parse finds. Its own messages quote the cells. */
const CAUSES: Readonly<Record<string, string>> = {
  CSV_QUOTE_NOT_CLOSED:
    `a cell begins with a double quote that nothing closes. ${UNQUOTED_ADVICE}`,
  INVALID_OPENING_QUOTE:
    `a cell has a double quote, but doesn't begin with one. If the quote is text, as in 27" wide, pass --relax-quotes`,
  CSV_MAX_RECORD_SIZE: "the row is longer than any value that can be stored",
};

/**
 * Yields the rows that end in each piece of text, beginning with the header, and without the empty
 * rows.
 *
 * @throws {LineError} if the header doesn't fit the options, or a row isn't CSV.
 */
export async function* readRows(
  pieces: AsyncIterable<string>,
  options: RowOptions,
): AsyncGenerator<{ dialect: Dialect; rows: Row[] }, void, undefined> {
  let parser: RowParser | undefined;
  let head = "";
  const start = () => {
    const form = withSeparatorLine(head, options);
    parser = new RowParser(dialectOf(head, form), form);
    return parser.add(withoutTitle(head, form));
  };
  for await (const piece of pieces) {
    if (parser !== undefined) yield await parser.add(piece);
    else if ((head += piece).length > HEAD_CHARACTERS_MAX) yield await start();
  }
  if (parser === undefined) yield await start();
  yield await parser!.add(null);
}

/** Gives pieces of text to csv-parse, and numbers the rows. */
class RowParser {
  readonly #dialect: Dialect;
  readonly #nulls: readonly string[];
  readonly #lastLine: number;
  readonly #parser: Parser;
  #rows: Row[] = [];
  /** The width of the header; 0 before it. */
  #columns = 0;
  /** True if the last cell had quotes or a text, even a text that stands for null. */
  #isCellWritten = false;
  /** The lines before the current row, without the empty lines that csv-parse has counted. */
  #earlierLines: number;

  constructor(dialect: Dialect, options: RowOptions) {
    this.#dialect = dialect;
    this.#nulls = options.null ?? [];
    this.#lastLine = options["last-line"] ?? Infinity;
    this.#earlierLines = (options["header-line"] ?? 1) - 1;
    this.#parser = new Parser({
      ...dialect,
      cast: (text, info) => this.#cellOf(text, info),
      // Without a result, the row stays out of the stream's buffer.
      on_record: (cells) => void this.#take(cells),
    });
    // The callbacks of `write` and `end` get the same error.
    this.#parser.on("error", () => {});
  }

  /** Parses the next piece, or the end of the file for null. */
  async add(piece: string | null): Promise<{ dialect: Dialect; rows: Row[] }> {
    const error = await new Promise<unknown>((resolve) => {
      if (this.#isPastEnd) resolve(null);
      else if (piece === null) this.#parser.end(resolve as () => void);
      else this.#parser.write(piece, resolve);
    }).then((error) => this.#isPastEnd ? null : error);
    if (error instanceof CsvError) {
      throw new LineError(this.#line, CAUSES[error.code] ?? MISPLACED_QUOTE);
    }
    if (error instanceof CommandError) {
      throw new LineError(this.#line, error.message);
    }
    if (error) throw error;
    return { dialect: this.#dialect, rows: this.#rows.splice(0) };
  }

  /** Where the current row begins. The count of csv-parse takes CRLF in a cell for two lines. */
  get #line(): number {
    return 1 + this.#earlierLines + this.#parser.info.empty_lines;
  }

  /**
   * True after `--last-line`. The option `to_line` of csv-parse would use its wrong count of lines.
   */
  get #isPastEnd(): boolean {
    return this.#line > this.#lastLine;
  }

  #cellOf(text: string, { quoting, index }: InfoField): Cell {
    if (index >= CELLS_MAX) {
      throw new CommandError(`the row has more than ${CELLS_MAX} cells`);
    }
    const { relax_quotes, quote } = this.#dialect;
    if (relax_quotes && quote && (quoting ? JOINED : PADDED).test(text)) {
      throw new CommandError(MISPLACED_QUOTE);
    }
    this.#isCellWritten = quoting || text.trim() !== "";
    if (quoting) return text;
    if (text === "") return undefined;
    return this.#columns > 0 && this.#nulls.includes(text) ? null : text;
  }

  #take(cells: Row["cells"]): void {
    // A single column has no delimiters, so `""` is how psql and pandas keep a row from being
    // empty.
    const isRow = cells.some((cell) => cell?.trim()) ||
      (this.#columns === 1 && this.#isCellWritten);
    if (!this.#isPastEnd && isRow) {
      this.#rows.push({ line: this.#line, cells });
      this.#columns ||= cells.length;
    }
    this.#earlierLines += 1 + countLineEnds(cells.join());
  }
}

/**
 * Finds out for `dkv import` how a CSV file is written, from its header: the first row that isn't
 * empty. With `--key`, the delimiter is the character that gives the header a column of that name.
 * Otherwise, it is the only possible delimiter that occurs in the header. If the header has spaces
 * around its names, the spaces around all cells are padding.
 *
 * @module
 */

import { CsvError, type Options, parse } from "csv-parse/sync";
import {
  countLineEnds,
  LINE_END,
  shortened,
} from "../../base/encoding/text.ts";
import { LIMITS } from "../../base/limits.ts";
import { withoutGuard } from "../csv_cells.ts";
import { LineError } from "../text_input.ts";
import { DELIMITERS } from "./flags.ts";
import { EMPTY_INPUT, NUMBERING_ADVICE } from "./format.ts";

/** What the user has said about the form of a file, by the names of the flags in `flags.ts`. */
export interface CsvForm {
  readonly key?: string | undefined;
  readonly delimiter?: keyof typeof DELIMITERS | undefined;
  readonly "header-line"?: number | undefined;
  readonly unquoted?: boolean;
  readonly "relax-quotes"?: boolean;
}

/** The options of csv-parse for one file. */
export interface Dialect extends Options {
  /**
   * A table with one column doesn't show its delimiter, so this lists all delimiters. The import
   * then refuses a row with a second cell, instead of reading the row as one text.
   */
  readonly delimiter: string[];
}

/** The field for a first column without a name, in which pandas and R write the names of rows. */
export const ROW_NAME = "_row";
export const TITLE_ADVICE =
  "If a title is above the header, pass --header-line N";

const OPTIONS = {
  record_delimiter: ["\r\n", "\n", "\r"],
  skip_empty_lines: true,
  // Spreadsheets save empty rows of any width. The caller checks the width of the other rows.
  relax_column_count: true,
  max_record_size: LIMITS.commandBytesMax,
} satisfies Options;
/**
 * A header of one such name is surely one column: it has no character that could be a delimiter.
 */
const PLAIN_NAME = /^[\p{L}\p{N}_.-]+$/u;
/** Some programs write a line such as `sep=;` above the header, to tell Excel the delimiter. */
const SEPARATOR_LINE = /^("?)sep=(?<separator>.)\1[\r\n]/;

/**
 * If the file begins with a `sep=` line, `--delimiter` defaults to the delimiter in that line, and
 * `--header-line` defaults to 2.
 */
export function withSeparatorLine<Form extends CsvForm>(
  head: string,
  form: Form,
): Form {
  const separator = head.match(SEPARATOR_LINE)?.groups?.separator;
  const [name] = Object.entries(DELIMITERS)
    .find(([, delimiter]) => delimiter === separator) ?? [];
  if (name === undefined) return form;
  const { delimiter = name, "header-line": line = 2 } = form;
  return { ...form, delimiter, "header-line": line };
}

/**
 * The names of the columns, from the cells of the header. A column without a name gets the empty
 * string, except the first, which gets {@linkcode ROW_NAME}.
 */
export function namesOf(
  cells: readonly (string | null | undefined)[],
): string[] {
  return cells.map((cell, at) =>
    withoutGuard(cell ?? "") ||
    (at === 0 && !cells.includes(ROW_NAME) ? ROW_NAME : "")
  );
}

/**
 * @param head The beginning of the file, with its title.
 * @throws {LineError} if the header doesn't show the delimiter, or lacks the column of the key.
 */
export function dialectOf(head: string, form: CsvForm): Dialect {
  if (head.trim() === "") throw new LineError(1, EMPTY_INPUT);
  const { key, delimiter: given, "header-line": firstLine = 1 } = form;
  const base = { ...OPTIONS, quote: form.unquoted ? null : '"' };
  const table = withoutTitle(head, form);
  // With a wrong delimiter, the quotes of a correct header are misplaced.
  const header = (options: Options) =>
    headerOf(table, { ...base, trim: true, relax_quotes: true, ...options });
  const all = given ? [DELIMITERS[given]] : Object.values(DELIMITERS);
  const delimiter = key === undefined
    ? delimitersWithoutKey(all, header)
    : delimiterForKey(key, { all, header });
  if (delimiter.length === 0) throw headerError(table, { key, firstLine });
  const trim = header({ delimiter }).join() !==
    header({ delimiter, trim: false }).join();
  return { ...base, delimiter, trim, relax_quotes: !!form["relax-quotes"] };
}

/**
 * The text from `--header-line` on. The option `from_line` of csv-parse would parse the title, too,
 * and refuse its quotes.
 */
export function withoutTitle(head: string, form: CsvForm): string {
  const { "header-line": line = 1 } = form;
  if (line === 1) return head;
  const [end] = head.matchAll(LINE_END).drop(line - 2);
  return end ? head.slice(end.index + end[0].length) : "";
}

/** The first delimiter with which the header has the column of the key, or none. */
function delimiterForKey(
  key: string,
  { all, header }: {
    all: string[];
    header: (options: Options) => readonly string[];
  },
): string[] {
  // If any delimiter divides the header, only such a delimiter counts. With tabs, the header
  // `user,team` would be one column, and `--key user,team` would name it.
  const isDivided = header({ delimiter: all }).length > 1;
  return all.filter((delimiter) => {
    const names = header({ delimiter });
    return names.includes(key) && (names.length > 1 || !isDivided);
  }).slice(0, 1);
}

/**
 * The delimiters of a file without `--key`: the only one that divides the header, or all of them
 * for a single column. None if the header is ambiguous.
 */
function delimitersWithoutKey(
  all: string[],
  header: (options: Options) => readonly string[],
): string[] {
  // Without strict quotes, a delimiter within the quotes of a name would count, too.
  for (const relax_quotes of [false, true]) {
    const found = all.filter((delimiter) =>
      header({ delimiter, relax_quotes }).length > 1
    );
    if (found.length > 0) return found.length === 1 ? found : [];
  }
  const [name] = header({ delimiter: all });
  return name && (all.length === 1 || PLAIN_NAME.test(name)) ? all : [];
}

/** The names in the first row that isn't empty; none if that row isn't CSV with these options. */
function headerOf(head: string, options: Options): readonly string[] {
  const first = { skip_records_with_empty_values: true, to: 1 };
  try {
    return namesOf(parse(head, { ...options, ...first })[0] ?? []);
  } catch (error) {
    if (error instanceof CsvError) return [];
    throw error;
  }
}

function headerError(
  table: string,
  { key, firstLine }: { key: string | undefined; firstLine: number },
): LineError {
  const [, above = "", header = ""] = table.match(/^([\s,;]*)(.*)/) ?? [];
  const shown = JSON.stringify(shortened(header, 100));
  const cause = key === undefined
    ? `the header doesn't show what separates the cells: ${shown}. Pass --delimiter with ${
      Object.keys(DELIMITERS).join(", ")
    }`
    : `the header has no column ${key}, which --key names: ${shown}. The first row must name the columns, with commas, semicolons, tabs or | between them. ${NUMBERING_ADVICE}`;
  return new LineError(
    firstLine + countLineEnds(above),
    `${cause}. ${TITLE_ADVICE}`,
  );
}

/**
 * The flags of `dkv import`. Every command loads this module, and only an import loads the others
 * in its folder.
 *
 * @module
 */

import {
  choice,
  invalid,
  number,
  repeated,
  text,
  toggle,
  valued,
} from "../flags.ts";
import type { Invocation } from "../invocation.ts";
import { PATIENT_FLAGS } from "../transfer.ts";

/** What can separate the cells of a CSV file, by the words of `--delimiter`. */
export const DELIMITERS = {
  comma: ",",
  semicolon: ";",
  tab: "\t",
  pipe: "|",
} as const;

/** The flags that decide which keys and values a file becomes. */
export const READING_FLAGS = {
  prefix: valued("P", "start keys with P, which ends in / or :", String),
  key: text("FIELD", "FIELD completes each key; default: 1, 2, 3, …"),
  array: text("PATH", "the records are this array in a JSON object"),
  number: repeated("A,B", "fields that have numbers"),
  boolean: repeated("A,B", "fields that have true and false"),
  date: repeated("A,B", "fields that have days or times"),
  parse: repeated("A,B", "fields that have JSON, such as arrays"),
  decimal: choice("MARK", "point or comma; the other may separate thousands", [
    "point",
    "comma",
  ]),
  unit: repeated("TEXT", "a currency or unit beside numbers, such as EUR"),
  "date-order": choice(
    "ORDER",
    "dmy, mdy or ymd, for days such as 04/03/2026",
    [
      "dmy",
      "mdy",
      "ymd",
    ],
  ),
  "first-year": number("a year with two digits is N or later", {
    min: 1000,
    max: 9900,
  }),
  zone: text("NAME", "zone of days and times without one, such as UTC"),
  null: repeated("TEXT", "a value that means null, such as NA"),
  encoding: valued("NAME", "such as windows-1252; default: utf-8", encodingOf),
  csv: toggle("the file is CSV, with a header"),
  delimiter: choice(
    "NAME",
    "CSV: comma, semicolon, tab or pipe",
    Object.keys(DELIMITERS) as (keyof typeof DELIMITERS)[],
  ),
  "header-line": number("CSV: the header is in line N, below a title", {
    min: 1,
  }),
  "last-line": number("CSV: the table ends in line N, above notes", { min: 1 }),
  optional: repeated("A,B", "CSV: an empty cell leaves these fields out"),
  unquoted: toggle("CSV: double quotes are ordinary characters"),
  "relax-quotes": toggle("CSV: a cell without quotes may contain one"),
  partial: toggle("allow an --old-prefix that doesn't end in / or :"),
  "old-prefix": valued("P", "move an export's keys from P to --prefix", String),
};

export const IMPORT_FLAGS = {
  ...READING_FLAGS,
  resume: toggle("continue an interrupted import"),
  "skip-lines": number("skip the records in the first N lines"),
  unverified: toggle("accept an export that you have edited"),
  ...PATIENT_FLAGS,
};

export type ImportInvocation = Invocation<typeof IMPORT_FLAGS>;

/** The standard name of an encoding that `TextDecoder` knows. */
function encodingOf(label: string, flag: string): string {
  try {
    return new TextDecoder(label).encoding;
  } catch {
    throw invalid(flag, "an encoding such as windows-1252 or utf-16le", label);
  }
}

/**
 * The flags with which `list`, `count` and `index query` have the nodes filter and add up records.
 *
 * @module
 */

import {
  listStored,
  type StoredScanOptions,
  totalStored,
} from "../client/admin/stored_scan.ts";
import type { Entry } from "../client/calls/result.ts";
import type { Client, Totals } from "../client/client.ts";
import { encodeExtendedJson } from "../proto/formats/extended_json.ts";
import { namesOf } from "../proto/formats/field_path.ts";
import {
  type ConditionMessage,
  pathsOf,
} from "../proto/formats/filter_message.ts";
import {
  dateForLocalTime,
  typedCondition,
  typedFields,
} from "../proto/formats/index_text.ts";
import { UsageError } from "./exit.ts";
import { KEY_COLUMN } from "./csv_cells.ts";
import { checkFields } from "./field_values.ts";
import { type Flag, repeated, text } from "./flags.ts";
import type { Invocation } from "./invocation.ts";
import { note, oneLine, shellWord, table } from "./terminal.ts";

export const FILTER_FLAG = {
  filter: repeated("TEST", "only the records that pass, such as 'age>=18'"),
  some: text("ARRAY", "one element must pass all tests within this array"),
};

export const TOTALS_FLAGS = {
  of: repeated("FIELD", "also print a field's sum, minimum, maximum and mean"),
  "group-by": repeated("FIELD", "print a line for each value of a field"),
  each: text("ARRAY", "test and count each element of an array by itself"),
};

/**
 * A flag with paths of fields, such as `city,address.zip`. It may be repeated, or
 * `--words a --words b` would leave out `a`.
 */
export function paths(about: string): Flag<string[] | undefined> {
  const parse = (texts: readonly string[]) =>
    texts.length > 0 ? texts.flatMap(typedFields) : undefined;
  return { placeholder: "A,B", about, parse };
}

export const FILTER_DETAILS =
  `--filter has the nodes test a field of each JSON object, as it is stored: status=open, status!=open, 'age>=18' (also >, < and <=), or title~printer for a part of a text, ignoring case. Repeat it for more tests. A text needs double quotes there, unless it is one plain word; a date is written as 2026-12-25T10:15:00Z; null also finds the records that lack the field, but a field that no record has is an error. Two fields within one array, such as lines.sku and lines.count, need --some lines; without it, each test on one field may be passed by another element.`;

/** Splits a test such as `age>=18` into its field, its operator and its value. */
const TEST = /^\s*("(?:[^"\\]|\\.)+"|[^\s=!<>~]+)\s*(!=|>=|<=|[=<>~])(.+)$/s;
const OPERANDS = {
  ">": "gt",
  ">=": "gte",
  "<": "lt",
  "<=": "lte",
  "~": "contains",
} as const;

/**
 * The conditions for the values of `--filter` and `--some`. `some` names an array. The tests on
 * fields within that array become one condition, which a single element must pass.
 *
 * @throws {UsageError} for a test that can't be read with certainty.
 */
export function conditionsOf(
  words: readonly string[],
  some?: string,
): ConditionMessage[] {
  const all = words.map(conditionOf);
  if (some === undefined) return all;
  const within = all.filter(({ field }) => field.startsWith(`${some}.`));
  if (within.length === 0) {
    throw new UsageError(
      `--some ${some} needs a --filter on a field within that array, such as ${some}.name=ann`,
    );
  }
  const conditions = within.map((condition) => (
    { ...condition, field: condition.field.slice(some.length + 1) }
  ));
  const path = { names: namesOf(some) };
  return all.filter((condition) => !within.includes(condition))
    .concat({ field: "", path, some: { conditions }, isNegated: false });
}

function conditionOf(word: string): ConditionMessage {
  const [, left, operator = "", right] = TEST.exec(word) ?? [];
  const typed = left && typedCondition(`${left}=${right}`);
  const local = right?.trim() ?? "", date = dateForLocalTime(local);
  if (date !== undefined) {
    const [asDate, asText] = [date, `"${local}"`]
      .map((value) => shellWord(left + operator + value));
    throw new UsageError(
      `Cannot read --filter ${word}, because a date needs a time and its zone. For dates, write ${asDate}; for texts, ${asText}`,
    );
  }
  const quoted = JSON.stringify(right?.trim());
  if (!typed && left && typedCondition(`${left}=${quoted}`)) {
    throw new UsageError(
      `Cannot read --filter ${word}, because its value is no number, no date such as 2026-12-25T10:15:00Z, and no plain word. For a text, write ${
        shellWord(left + operator + quoted)
      }`,
    );
  }
  if (!typed) {
    throw new UsageError(
      `Cannot read --filter ${word}. Write a field, one of = != > >= < <= ~, and a value, such as 'age>=18', 'at<2026-12-25T10:15:00Z' or 'status="on hold"'`,
    );
  }
  const { field, equals } = typed, isNegated = operator === "!=";
  if (operator === "=" || isNegated) {
    return { field, anyOf: { equals: [equals] }, isNegated };
  }
  // A part of a text is a text, also if it consists of digits.
  const isBarePart = operator === "~" && !equals.startsWith('"');
  const operand = isBarePart ? JSON.stringify(right!.trim()) : equals;
  const name = OPERANDS[operator as keyof typeof OPERANDS];
  return { field, [name]: operand, isNegated };
}

/** What `list` or `index query` prints. */
interface Selection extends StoredScanOptions {
  /** The paths of `--fields`. */
  readonly fields?: readonly string[] | undefined;
  /** Reads the keys without a scan, which is possible if nothing has to be tested. */
  readonly unfiltered: () => AsyncIterable<Entry>;
}

/**
 * The matching records. Each iteration reads them anew. At the end of the first, a note says if a
 * tested field only had values of another type, such as texts where the test has a number.
 *
 * @throws {CommandError} for a field that no record has.
 */
export async function selectRecords(
  client: Client,
  { fields = [], unfiltered, ...given }: Selection,
): Promise<AsyncIterable<Entry>> {
  const isScan = given.conditions.length > 0 ||
    ("search" in given.records && given.records.search !== undefined);
  const named = fields.filter((field) => field !== KEY_COLUMN);
  const scan = isScan || named.length > 0
    ? await checkedScan(client, { ...given, fields: named })
    : given;
  let passes = 0;
  const matches = () =>
    listStored(client, passes++ === 0 ? { ...scan, onOtherTypes } : scan);
  const read = isScan ? matches : unfiltered;
  return { [Symbol.asyncIterator]: () => read()[Symbol.asyncIterator]() };
}

/** The scan with its whole index. @throws {CommandError} for a field that no record has. */
async function checkedScan(
  client: Client,
  { fields, ...given }: StoredScanOptions & { fields: readonly string[] },
): Promise<StoredScanOptions> {
  const scan = { ...given, records: await recordsOf(client, given) };
  const paths = scan.conditions.flatMap(pathsOf).concat(fields.map(namesOf));
  await checkFields(client, { ...scan, paths });
  return scan;
}

/**
 * The records to scan. If the user has given only the name of an index, this looks up its fields.
 * The scan needs them to refuse a misleading total or test (`client/indexes/selected_paths.ts`): a
 * query for one `lines.sku` selects whole orders, so `--of lines.cents` would add all their lines.
 */
async function recordsOf(
  client: Client,
  { records, allowStale = false }: StoredScanOptions,
): Promise<StoredScanOptions["records"]> {
  if (!("index" in records)) return records;
  const { prefix, name, fields, words } = records.index;
  if (fields ?? words) return records;
  const found = await client.indexes.list({ prefix, name, allowStale });
  // Otherwise, the scan fails, and says why.
  return found.length === 1 ? { ...records, index: found[0]! } : records;
}

/** True if a count needs a scan. */
export function hasTotals(
  { flags }: Invocation<typeof FILTER_FLAG & typeof TOTALS_FLAGS>,
): boolean {
  return flags.filter.length + flags.of.length + flags["group-by"].length > 0 ||
    flags.each !== undefined;
}

/**
 * Prints the number of matches, or with `--of` or `--group-by`, a line for each group. A repeated
 * flag gives arrays in JSON, and in the table, a column for each of its fields. Returns false if
 * nothing matches.
 */
export async function printTotals(
  cli: Invocation<typeof TOTALS_FLAGS>,
  { client, ...scan }: StoredScanOptions & { readonly client: Client },
): Promise<boolean> {
  const { of, "group-by": groupBy, each } = cli.flags;
  const fields = [...of, ...groupBy].concat(each ?? []);
  const optionOf = (fields: readonly string[]) =>
    fields.length > 1 ? fields : fields[0];
  const totals = await totalStored(client, {
    ...await checkedScan(client, { ...scan, fields }),
    of: optionOf(of),
    groupBy: optionOf(groupBy),
    each,
    onOtherTypes,
  });
  if (totals.length === 0) note("dkv: no record matches");
  else await printGroups(cli, totals);
  return totals.some(({ count }) => count > 0);
}

async function printGroups(
  cli: Invocation<typeof TOTALS_FLAGS>,
  totals: readonly Totals<unknown, unknown>[],
): Promise<void> {
  const { of, "group-by": groupBy } = cli.flags;
  const names = [
    ...groupBy.length === 0 ? [] : ["group"] as const,
    "count",
    ...of.length === 0 ? [] : ["sum", "min", "max", "mean"] as const,
  ] as const;
  if (cli.isJson || names.length === 1) {
    for (const total of totals) {
      const fields = Object.fromEntries(
        names.map((name) => [name, total[name]]),
      );
      await cli.print(JSON.parse(encodeExtendedJson(fields)), `${total.count}`);
    }
    return;
  }
  const headings = names.flatMap((name) => {
    const fields = name === "count" ? [] : name === "group" ? groupBy : of;
    const heading = name.toUpperCase();
    return fields.length > 1
      ? fields.map((field) => `${heading}(${oneLine(field)})`)
      : heading;
  });
  const rows = totals.map((total) =>
    names.flatMap((name) => total[name]).map(cellOf)
  );
  await cli.out.line(table(headings, rows).join("\n"));
}

function onOtherTypes(sentence: string): void {
  note(`dkv: ${oneLine(sentence)}`);
}

function cellOf(value: unknown): string {
  const isNumeric = typeof value === "number" || typeof value === "bigint";
  return isNumeric ? `${value}` : oneLine(encodeExtendedJson(value));
}

/**
 * What the reports of all benchmarks share: statistics, tables, the description of the machine, and
 * the generated sections of benchmarks.md.
 *
 * @module
 */

import { existsSync } from "node:fs";
import * as os from "node:os";
import { closedLoop } from "../../cli/load.ts";
import { forTerminal, table } from "../../cli/terminal.ts";
import { ROOT, tempDir } from "../../tests/harness/needs.ts";
import { outcomeOf } from "../../tests/harness/outcome.ts";
import { chartOf } from "./chart.ts";

/** The cells of a row by heading. */
export type Cells = Readonly<Record<string, string | number>>;
/** The rows of each table by title. Tables without rows aren't shown. */
export type Tables = Readonly<Record<string, readonly Cells[]>>;

/** Returns NaN if there are no values. */
export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  return (sorted[sorted.length >> 1]! + sorted[(sorted.length - 1) >> 1]!) / 2;
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, one) => total + one, 0);
}

/**
 * Returns a ratio for each round in which both systems were measured. Comparing within a round
 * cancels out changes in the speed of the machine between rounds.
 */
export function pairRatios(
  ours: readonly (number | null)[] = [],
  theirs: readonly (number | null)[] = [],
): number[] {
  return ours.map((our, round) => (our ?? NaN) / (theirs[round] ?? NaN))
    .filter(Number.isFinite);
}

/** Formats a number with up to three significant digits: `21,400`, `3.4`, `0.058`; `-` for NaN. */
export function numberText(value: number): string {
  if (Number.isNaN(value)) return "-";
  const maximumSignificantDigits = value < 1 ? 2 : 3;
  return value.toLocaleString("en-US", { maximumSignificantDigits });
}

/** The median and the range: `0.9 (0.8 to 1.1)`. */
export function spreadText(values: readonly number[]): string {
  const [min, max] = [Math.min(...values), Math.max(...values)];
  const range = min < max ? ` (${numberText(min)} to ${numberText(max)})` : "";
  return numberText(median(values)) + range;
}

export function printTables(tables: Tables): void {
  for (const { title, headings, rows } of textsOf(tables)) {
    console.log(
      ["", title, "", ...table(headings, rows).map(forTerminal)].join("\n"),
    );
  }
}

function markdownTables(tables: Tables): string[] {
  return textsOf(tables).map(({ title, headings, rows }) => {
    const rule = headings.map((_, at) => at === 0 ? "---" : "---:");
    const lines = [headings, rule, ...rows].map((row) => row.join(" | "));
    return `**${title}**\n\n${lines.map((line) => `| ${line} |`).join("\n")}`;
  });
}

function textsOf(tables: Tables) {
  const textOf = (cell: string | number) =>
    typeof cell === "number" ? numberText(cell) : cell;
  return Object.entries(tables).map(([title, rows]) => ({
    title,
    headings: Object.keys(rows[0] ?? {}),
    rows: rows.map((row) => Object.values(row).map(textOf)),
  })).filter(({ headings }) => headings.length > 1);
}

/**
 * Describes the date and the machine. No durable put can be faster than the sync that this
 * measures.
 */
export async function describeConditions(): Promise<string> {
  await using dir = await tempDir();
  using file = await Deno.create(`${dir.path}/sync`);
  const bytes = new Uint8Array(4096).fill(120);
  const sync = () => file.write(bytes).then(() => file.syncData());
  const { p50Ms, p99Ms } = await closedLoop(sync, { inFlight: 1, count: 100 });
  const facts = [
    new Date().toISOString().slice(0, 10),
    os.cpus()[0]?.model.trim() ?? "unknown",
    `${os.cpus().length} cores`,
    `${Math.round(os.totalmem() / 2 ** 30)} GiB`,
    `${Deno.build.os} ${os.release()}`,
    `Deno ${Deno.version.deno}`,
  ];
  return `${facts.join(", ")}; a sync of 4 KiB takes ${numberText(p50Ms)} ms ` +
    `(p99 ${numberText(p99Ms)} ms).`;
}

/** Prints tables below the date, the machine and the `notes`, and returns that first line. */
export async function print(
  tables: Tables,
  notes: readonly string[] = [],
): Promise<string> {
  const conditions = [await describeConditions(), ...notes].join(" ");
  console.log(conditions);
  printTables(tables);
  return conditions;
}

/**
 * Writes tables and the conditions of their run into benchmarks.md, between `<!-- name -->` and
 * `<!-- end of name -->`, and draws its chart again. `out` is the directory of that file, relative
 * to the checkout. Does nothing if the directory has no benchmarks.md.
 */
export async function saveSection(
  out: string,
  { name, conditions, tables }: {
    name: string;
    conditions: string;
    tables: Tables;
  },
): Promise<void> {
  const page = `${out}/benchmarks.md`;
  if (!existsSync(ROOT + page)) return;
  const text = (await Deno.readTextFile(ROOT + page)).replace(
    new RegExp(`(?<=<!-- ${name} -->).*(?=<!-- end of ${name} -->)`, "s"),
    () => ["", ...markdownTables(tables), conditions, ""].join("\n\n"),
  );
  await Deno.writeTextFile(ROOT + page, text);
  await Deno.writeTextFile(`${ROOT}${out}/benchmarks.svg`, chartOf(text));
  await outcomeOf(["fmt", "--quiet", page]);
  console.log(`written: ${page}`);
}

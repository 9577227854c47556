/**
 * What the reports of all benchmarks share: statistics, tables, the description of the machine, and
 * files.
 *
 * @module
 */

import { existsSync } from "node:fs";
import * as os from "node:os";
import { closedLoop } from "../../cli/load.ts";
import { forTerminal, table } from "../../cli/terminal.ts";
import { ROOT, tempDir } from "../../tests/harness/needs.ts";
import { outcomeOf } from "../../tests/harness/outcome.ts";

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

/** Bounds on the median of a ratio. */
export interface Bounds {
  readonly atLeast?: number | undefined;
  readonly atMost?: number;
}

/** The cells that compare the ratios of all rounds with their target. */
export function targetCells(ratios: number[], { atLeast, atMost }: Bounds) {
  if (!atLeast && !atMost) return { target: "-", met: "-" };
  const ratio = median(ratios);
  const isMet = ratio >= (atLeast ?? 0) && ratio <= (atMost ?? Infinity);
  const target = atLeast ? `at least ${atLeast}` : `at most ${atMost}`;
  return { target, met: isMet ? "yes" : "NO" };
}

export function printTables(tables: Tables): void {
  for (const { title, headings, rows } of textsOf(tables)) {
    console.log(
      ["", title, "", ...table(headings, rows).map(forTerminal)].join("\n"),
    );
  }
}

export function markdownTables(tables: Tables): string[] {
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

/** Writes and formats files, given as text by name. `out` is relative to the checkout. */
export async function save(out: string, files: Record<string, string>) {
  await Deno.mkdir(`${ROOT}${out}`, { recursive: true });
  for (const [name, text] of Object.entries(files)) {
    await Deno.writeTextFile(`${ROOT}${out}/${name}`, text);
    await outcomeOf(["fmt", "--quiet", `${out}/${name}`]);
    console.log(`written: ${out}/${name}`);
  }
}

/** Prints tables with the conditions of the run, and saves them as a section of README.md. */
export async function publish(
  out: string,
  { name, notes, tables }: {
    name: string;
    notes: readonly string[];
    tables: Tables;
  },
): Promise<void> {
  const text = [await describeConditions(), ...notes].join(" ");
  console.log(text);
  printTables(tables);
  await saveSection(out, {
    name,
    paragraphs: [text, ...markdownTables(tables)],
  });
}

/**
 * Replaces the text between `<!-- name -->` and `<!-- end of name -->`, if `out` has such a
 * README.md.
 */
export async function saveSection(
  out: string,
  { name, paragraphs }: { name: string; paragraphs: readonly string[] },
): Promise<void> {
  const path = `${ROOT}${out}/README.md`;
  if (!existsSync(path)) return;
  const text = (await Deno.readTextFile(path)).replace(
    new RegExp(`(?<=<!-- ${name} -->).*(?=<!-- end of ${name} -->)`, "s"),
    () => ["", ...paragraphs, ""].join("\n\n"),
  );
  await save(out, { "README.md": text });
}

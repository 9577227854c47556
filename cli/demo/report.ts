/**
 * Prints the demo: headings, tables, a bar chart of writes over time, and verified results.
 *
 * @module
 */

import { bold, cyan, dim, green, red, yellow } from "@std/fmt/colors";

/** A result differs from what dkv guarantees. */
export class VerificationError extends Error {
  override name = "VerificationError";
}

/** The text of a table cell, and optionally its color. */
export type Cell = string | {
  readonly text: string;
  readonly paint: (text: string) => string;
};

const BARS = "▁▂▃▄▅▆▇█";
/** Fits a terminal of 80 columns. */
const BARS_MAX = 72;

/** Prints the steps of a demo and counts them. */
export class Report {
  #steps = 0;

  /** The number of steps so far. */
  get steps(): number {
    return this.#steps;
  }

  title(text: string, rest: string): void {
    console.log(`\n${bold(text)}${dim(rest)}\n`);
  }

  step(text: string): void {
    this.#steps++;
    console.log(`\n${bold(cyan(String(this.#steps)))}  ${bold(text)}\n`);
  }

  note(text: string): void {
    console.log(`   ${dim(text)}`);
  }

  /**
   * Prints a verified statement.
   *
   * @param actual what was found instead, for the error.
   * @throws {VerificationError} if `condition` is false, which ends the demo.
   */
  verify(condition: boolean, text: string, actual: string): void {
    if (!condition) throw new VerificationError(`${text}: ${actual}`);
    console.log(`   ${green("✓")} ${text}`);
  }

  failed(text: string): void {
    console.log(`\n   ${red("✗")} ${text}`);
  }

  table(headings: readonly string[], rows: readonly (readonly Cell[])[]): void {
    const widths = headings.map((heading, at) =>
      Math.max(width(heading), ...rows.map((row) => width(textOf(row[at]))))
    );
    const pad = (text: string, at: number) =>
      text + " ".repeat(Math.max(0, (widths[at] ?? 0) - width(text)));
    const line = (cells: readonly Cell[]) =>
      cells.map((cell, at) => {
        const last = at === cells.length - 1;
        const text = last ? textOf(cell) : pad(textOf(cell), at);
        return typeof cell === "string" || text === ""
          ? text
          : cell.paint(text);
      }).join("  ").trimEnd();
    console.log(
      `   ${line(headings.map((text) => ({ text, paint: dim })))}`,
    );
    for (const row of rows) console.log(`   ${line(row)}`);
    console.log();
  }

  /** Draws how many writes were acknowledged in each interval, and marks the one of `markMs`. */
  bars(
    timesMs: readonly number[],
    { endMs, markMs, mark }: { endMs: number; markMs: number; mark: string },
  ): void {
    // The smallest multiple of 50 ms with which the chart fits.
    const intervalMs = Math.ceil(endMs / BARS_MAX / 50) * 50;
    const counts = new Array<number>(Math.ceil(endMs / intervalMs)).fill(0);
    for (const timeMs of timesMs) {
      const at = Math.floor(timeMs / intervalMs);
      if (at < counts.length) counts[at] = (counts[at] ?? 0) + 1;
    }
    const most = Math.max(1, ...counts);
    const text = counts.map((count) =>
      count === 0
        ? dim("·")
        : green(BARS[Math.ceil(count / most * BARS.length) - 1] ?? "█")
    ).join("");
    const column = Math.min(counts.length - 1, Math.floor(markMs / intervalMs));
    this.note(`acknowledged writes per ${intervalMs} ms, at most ${most}`);
    console.log(`   ${text}`);
    console.log(`   ${" ".repeat(column)}${yellow(`↑ ${mark}`)}\n`);
  }

  done(text: string, rest: string): void {
    console.log(`\n${bold(green("✓"))} ${bold(text)}${dim(rest)}\n`);
  }
}

/** `0.84 s`. */
export function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(2)} s`;
}

/** A check mark, or the wrong value in red. */
export function tick(isRight: boolean, actual: string): Cell {
  return isRight ? { text: "✓", paint: green } : { text: actual, paint: red };
}

function textOf(cell: Cell | undefined): string {
  if (cell === undefined) return "";
  return typeof cell === "string" ? cell : cell.text;
}

function width(text: string): number {
  return [...text].length;
}

/**
 * Prints the output of `dkv demo`: headings, tables, a bar chart of writes over time, and verified
 * results.
 *
 * @module
 */

import type { NodeStatus } from "../../client/client.ts";
import {
  bold,
  cyan,
  dim,
  forTerminal,
  green,
  table,
  yellow,
} from "../terminal.ts";

/** A call failed, or its result differs from what dkv guarantees. */
export class StepFailed extends Error {}

const BARS = "▁▂▃▄▅▆▇█";
/** Fits a terminal of 80 columns. */
const BARS_MAX = 72;

/** The number of steps so far. */
export let stepCount = 0;

export function print(text: string): void {
  console.log(forTerminal(text));
}

/** Prints the heading of the next step. */
export function printStep(text: string): void {
  print(`\n${bold(`${cyan(String(++stepCount))}  ${text}`)}\n`);
}

export function printNote(text: string): void {
  print(`   ${dim(text)}`);
}

export function printTable(headings: string[], rows: string[][]): void {
  print(`   ${table(headings, rows).join("\n   ")}\n`);
}

/**
 * Prints a verified statement.
 *
 * @param actual what was found instead, for the error.
 * @throws {StepFailed} if `holds` is false, which ends the demo.
 */
export function verify(holds: boolean, text: string, actual: string): void {
  if (!holds) throw new StepFailed(`wrong result: ${text}: ${actual}`);
  print(`   ${green("✓")} ${text}`);
}

/** Prints a table of the nodes. Returns true if all of them have the same state. */
export function printStates(statuses: readonly NodeStatus[]): boolean {
  const isSame = ({ stateHash }: NodeStatus) =>
    stateHash === statuses[0]?.stateHash;
  printTable(
    ["NODE", "ROLE", "TERM", "APPLIED INDEX", "REVISION", "KEYS", "STATE HASH"],
    statuses.map((status) => [
      bold(status.nodeId),
      (status.role === "leader" ? green : dim)(status.role),
      ...[status.term, status.appliedIndex, status.revision, status.keys].map(
        String,
      ),
      (isSame(status) ? green : yellow)(status.stateHash),
    ]),
  );
  return statuses.every(isSame);
}

/** Draws how many writes were acknowledged in each interval, and marks the interval of `markMs`. */
export function printBars(
  timesMs: readonly number[],
  { endMs, markMs, mark }: { endMs: number; markMs: number; mark: string },
): void {
  // The smallest multiple of 50 ms with which the chart fits.
  const intervalMs = Math.ceil(endMs / BARS_MAX / 50) * 50;
  const columnOf = (timeMs: number) => Math.floor(timeMs / intervalMs);
  const counts = Array.from(
    { length: Math.ceil(endMs / intervalMs) },
    (_, at) => timesMs.filter((timeMs) => columnOf(timeMs) === at).length,
  );
  const most = Math.max(1, ...counts);
  const bars = counts.map((count) => {
    const bar = BARS[Math.ceil(count / most * BARS.length) - 1];
    return bar === undefined ? dim("·") : green(bar);
  });
  printNote(`acknowledged writes per ${intervalMs} ms, at most ${most}`);
  print(`   ${bars.join("")}`);
  print(`   ${" ".repeat(columnOf(markMs))}${yellow(`↑ ${mark}`)}\n`);
}

/** Formats a duration: `0.84 s`. */
export function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(2)} s`;
}

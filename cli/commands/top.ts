/**
 * The command that shows where the load of the cluster comes from.
 *
 * @module
 */

import { escaped, formatCount, listed } from "../../base/text.ts";
import {
  Admin,
  type BusyClient,
  type BusyKey,
  type SlowOperation,
  type Top,
} from "../../client/admin.ts";
import { bytesField } from "../../client/calls/result.ts";
import { isOutage } from "../../client/transport/retry.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect } from "../connection.ts";
import { shownKey } from "../denokv_text.ts";
import { toggle } from "../flags.ts";
import {
  CLEAR_SCREEN,
  dim,
  isDumbTerminal,
  note,
  oneLine,
  type Output,
  red,
  StopSignals,
  table,
  terminalRows,
  yellow,
} from "../terminal.ts";

const REFRESH_MS = 1000;
/** The lines of a table besides its rows: the heading, and the time or an empty line above it. */
const TABLE_FRAME_LINES = 2;

export const top = command({
  about: "show the busiest keys and the slowest requests",
  details: [
    "It covers the last 20 seconds of all nodes and databases, as far as you may read the keys. Under load, the numbers are estimated from samples.",
    "Administrators also see the users and addresses that send the most requests.",
    "In a terminal, it refreshes every second until Ctrl-C. In a pipe, or with --json, it prints once.",
  ],
  examples: ["dkv top --once"],
  flags: { once: toggle("print once, also in a terminal"), ...CLIENT_FLAGS },
  async run(cli) {
    await using client = await connect(cli);
    const query = (signal?: AbortSignal) => new Admin(client).top({ signal });
    const hasScreen = cli.out.isTerminal && !isDumbTerminal();
    if (hasScreen && !cli.flags.once && !cli.isJson) {
      return await refresh(cli.out, query);
    }
    const response = await query();
    const { keys, prefixes, slowest, clients, missingNodes } = response;
    if (missingNodes.length > 0) note(`dkv: ${missingText(missingNodes)}`);
    await cli.print({
      keys: keys.map(jsonOf),
      prefixes: prefixes.map(jsonOf),
      slowest: slowest.map(jsonOf),
      clients,
      missingNodes,
    }, joined(tablesOf(response)));
  },
});

/** Redraws the screen until Ctrl-C. During an outage, it shows the error and goes on. */
async function refresh(
  out: Output,
  query: (signal: AbortSignal) => Promise<Top>,
): Promise<void> {
  using stop = new StopSignals();
  while (stop.received === null) {
    const screen = await query(stop.abortSignal).then(screenOf, (error) => {
      if (stop.received !== null) return null;
      if (!isOutage(error)) throw error;
      return red(oneLine(error.message));
    });
    if (screen === null) return;
    await out.write(CLEAR_SCREEN);
    await out.line(`${dim(new Date().toTimeString().slice(0, 8))}  ${screen}`);
    await out.flush();
    await stop.sleep(REFRESH_MS);
  }
}

/** Cuts the tables to the height of the terminal, or the busiest keys would scroll out of sight. */
function screenOf(response: Top): string {
  const { missingNodes } = response;
  const warning = missingNodes.length > 0
    ? yellow(missingText(missingNodes))
    : "";
  const height = terminalRows() - 1; // The cursor takes the last line.
  const tablesMax = Math.max(1, Math.floor(height / (TABLE_FRAME_LINES + 1)));
  const tables = tablesOf(response).slice(0, tablesMax);
  const rowsMax = Math.max(
    1,
    Math.floor(height / tables.length) - TABLE_FRAME_LINES,
  );
  const cut = tables.map((lines) => lines.slice(0, 1 + rowsMax));
  return `${warning}\n${joined(cut)}`;
}

function missingText(nodeIds: readonly string[]): string {
  return `The requests of ${listed(nodeIds)} are missing`;
}

/** The lines of each table. */
function tablesOf({ keys, prefixes, slowest, clients }: Top): string[][] {
  const tables = [
    table(["READS", "WRITES", "DATABASE", "KEY"], keys.map(busyRow)),
    table(["READS", "WRITES", "DATABASE", "PREFIX"], prefixes.map(busyRow)),
    table(["SLOWEST", "REQUEST", "DATABASE", "KEY"], slowest.map(slowRow)),
  ];
  if (clients.length === 0) return tables;
  const headings = ["READS", "WRITES", "DATABASE", "ADDRESS", "USER"];
  return [...tables, table(headings, clients.map(clientRow))];
}

function joined(tables: readonly string[][]): string {
  return tables.map((lines) => lines.join("\n")).join("\n\n");
}

function clientRow(client: BusyClient): string[] {
  const { reads, writes, database, address, user } = client;
  return [
    ...[reads, writes].map(formatCount),
    database,
    address,
    escaped(user),
  ];
}

function busyRow({ reads, writes, database, key }: BusyKey): string[] {
  return [formatCount(reads), formatCount(writes), database, shownKey(key)];
}

function slowRow(request: SlowOperation): string[] {
  const { durationUs, operation, database, key } = request;
  const duration = `${(durationUs / 1000).toFixed(1)} ms`;
  return [duration, operation, database, shownKey(key)];
}

function jsonOf({ key, ...fields }: BusyKey | SlowOperation): object {
  return { ...bytesField("key", key), ...fields };
}

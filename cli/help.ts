/**
 * The help texts, made from the definitions of the commands.
 *
 * @module
 */

import type { Command, Commands } from "./command.ts";
import type { Flags } from "./flags.ts";
import { bold, dim } from "./terminal.ts";

/**
 * Matches as many words as fit in 80 columns, and the space after them, if the rest of the text is
 * longer than that.
 */
const LONG_LINE_REGEXP = /(?=.{81})(.{1,80}) /g;

/** The commands, grouped under the titles that the help shows. */
type Groups = Readonly<Record<string, Commands>>;

/** The text of `dkv help`, which fits a screen of 24 lines and 80 columns. */
export function generalHelp(groups: Groups): string {
  const rows = Object.entries(groups).map(([title, commands]) =>
    `${bold(title.padEnd(16))}${Object.keys(commands).join("  ")}`
  );
  return `${bold("dkv")}: a distributed key-value store

Usage: dkv COMMAND [OPTIONS]
       dkv [OPTIONS]           opens a shell, in a terminal

${rows.join("\n")}

Connect with --endpoints HOST:PORT,… --database NAME --user NAME --certs DIR

${bold("dkv COMMAND --help")} shows options and examples.
${
  bold(
    "dkv help --all",
  )
} describes all commands, environment variables and exit codes.`;
}

/** The text of `dkv help --all`. */
export function fullHelp(groups: Groups): string {
  const rows = Object.entries(groups).flatMap(([title, commands]) => [
    `${title}:`,
    ...Object.entries(commands).map(([name, { about }]) =>
      `  ${name.padEnd(16)} ${about}`
    ),
    "",
  ]);
  return `${rows.join("\n")}
Environment variables:
  DKV_ENDPOINTS  nodes to connect to; default: 127.0.0.1, ports 50051 to 50053
  DKV_DATABASE   database to use; default: default
  DKV_USER, DKV_PASSWORD      user to log in as
  DKV_CLUSTER_ID the id of the only cluster to use
  DKV_CA, DKV_CERT, DKV_KEY   files for encrypted connections
  DKV_HISTORY    the history of the shell; default: ~/.dkv_history
  NO_COLOR       turns colors off

Exit codes:
  0    success
  1    not found, or a condition did not hold; dkv node: the node failed
  2    wrong usage
  3    no node could be reached
  4    another error
  5    dkv status: a database refuses writes, data differs, or --wait timed out;
       dkv verify: a node doesn't respond
  129  stopped by the loss of its terminal (SIGHUP) before it finished
  130  stopped by Ctrl-C before it finished
  143  stopped by SIGTERM before it finished
  lock exits with the exit code of the command that it runs.`;
}

/** The text of `dkv COMMAND --help`. */
export function commandHelp(name: string, command: Command): string {
  const { usage = [""], about, details = [], flags, examples = [] } = command;
  const forms = usage.map((form) => `${bold(`dkv ${name}`)} ${form}`.trimEnd());
  const parts = [
    `${about[0]?.toUpperCase()}${about.slice(1)}.`,
    `Usage: ${forms.join("\n       ")}`,
    ...details.map(wrapped),
    `Options:\n${flagRows(flags)}`,
  ];
  if (examples.length > 0) {
    parts.push(
      `Examples:\n${examples.map((line) => `  ${dim(line)}`).join("\n")}`,
    );
  }
  return parts.join("\n\n");
}

function flagRows(flags: Flags): string {
  return Object.entries(flags).map(([name, { placeholder = "", about }]) =>
    `  ${`--${name} ${placeholder}`.trimEnd().padEnd(24)} ${about}`
  ).join("\n");
}

function wrapped(text: string): string {
  if (text.startsWith(" ")) return text;
  return text.replace(LONG_LINE_REGEXP, "$1\n");
}

/**
 * The interactive shell, modeled on redis-cli. Its commands share their connections. While a
 * command runs, the terminal is in its normal mode, so the command gets Ctrl-C and passwords as it
 * does outside of the shell.
 *
 * @module
 */

import process from "node:process";
import { createInterface } from "node:readline";
import { callbackify } from "node:util";
import { escaped } from "../base/encoding/text.ts";
import { lookUp, unquote } from "./arguments.ts";
import type { Commands } from "./command.ts";
import { connect, ConnectError, databaseOf } from "./connection.ts";
import { EXIT, UsageError } from "./exit.ts";
import { targetOf, typedAhead } from "./identity.ts";
import type { Invocation, Shell } from "./invocation.ts";
import { report, runCommandLine } from "./run.ts";
import { HISTORY_LINES_MAX, ShellHistory } from "./shell_history.ts";
import { note, readVariable, StoppedError, StopSignals } from "./terminal.ts";

/** Tab offers at most this many keys. */
const KEYS_MAX = 100;
/** A word: a quoted text, also after `--flag=`, or anything up to the next whitespace. */
const WORD_REGEXP = /(?:--[\w-]+=)?(?:"(?:[^"\\]|\\.)*"|'[^']*')(?!\S)|\S+/gs;

/** Runs commands until `exit` or Ctrl-D. A cluster that can't be reached doesn't end the shell. */
export async function runShell(
  cli: Invocation,
  commands: Commands,
): Promise<void> {
  const shell: Shell = cli.shell = { flags: cli.given, clients: new Map() };
  await connect(cli).catch((error) => {
    if (!(error instanceof ConnectError)) throw error;
    report(error, "");
  });
  note("Type help for the commands, Tab to complete, and exit to leave");
  const history = openHistory(commands);
  const lines = openPrompt(cli, { commands, history });
  // The line editor adds every line to its own list, even a pasted password. So the shell
  // overwrites that list with the lines that the history has accepted.
  let recalled: string[] = [];
  const recall = () => recalled.splice(0, Infinity, ...history.lines);
  lines.on("history", (list: string[]) => {
    recalled = list;
    recall();
  });
  let isOpen = true;
  lines.on("close", () => isOpen = false);
  lines.on("line", (line) => typedAhead.push(line));
  using stop = new StopSignals();
  stop.onSignal((signal) => {
    if (signal !== "SIGINT") lines.close();
    // Ctrl-C interrupts a command by closing its connections. But a command that catches signals
    // itself still needs its connection, for example to release a lock.
    if (StopSignals.active > 1 || shell.running === undefined) return;
    shell.running.abort(new StoppedError(signal));
    disconnect(shell);
  });
  lines.prompt();
  // The lines come from `typedAhead`, which the prompt for a password shares (`identity.ts`).
  for await (const _ of lines) {
    // A command may have taken a pasted line as its password, so fewer lines may be left.
    const line = typedAhead.shift();
    if (line === undefined) continue;
    history.add(line);
    recall();
    if (/^\s*(exit|quit)\s*$/i.test(line)) break;
    // Lines that were pasted before Ctrl-D still run.
    if (isOpen) lines.pause();
    process.stdin.setRawMode(false);
    await runLine(line, { shell, commands });
    process.stdin.setRawMode(isOpen);
    // If several lines were pasted, the prompt appears only after the last.
    if (typedAhead.length === 0 && isOpen) lines.prompt();
  }
  if (isOpen) lines.close();
  else note("");
}

async function runLine(
  line: string,
  { shell, commands }: { shell: Shell; commands: Commands },
): Promise<void> {
  shell.running = new AbortController();
  try {
    const words = wordsOf(line);
    const code = words.length && await runCommandLine(words, commands, shell);
    // After an error, drop the connections. The next command then connects again, and either finds
    // the current nodes or reports why no node responds.
    if (code >= EXIT.unreachable || shell.isOutdated) disconnect(shell);
    shell.isOutdated = false;
  } catch (error) {
    report(error, "");
  }
  shell.running = undefined;
}

/** Closes the connections, which fails the calls of a running command. */
function disconnect({ clients }: Shell): void {
  for (const client of clients.values()) void client.close();
  clients.clear();
}

function openHistory(commands: Commands): ShellHistory {
  const home = readVariable("HOME");
  const path = readVariable("DKV_HISTORY") ?? (home && `${home}/.dkv_history`);
  return new ShellHistory(path, commands);
}

/** The line editor. Its arrow keys recall the lines of `history`. */
function openPrompt(
  cli: Invocation,
  { commands, history }: { commands: Commands; history: ShellHistory },
) {
  const database = databaseOf(cli);
  const lines = createInterface({
    input: process.stdin,
    output: process.stdout,
    prompt: `${targetOf(cli).addresses[0]}${database ? `/${database}` : ""}> `,
    history: [...history.lines],
    historySize: HISTORY_LINES_MAX,
    // This uses `node:readline` with a callback. In Deno 2.9.3, `node:readline/promises` throws
    // when it completes a quoted word.
    completer: callbackify((line: string) => complete(line, { cli, commands })),
  });
  // At the prompt, Ctrl-C discards the line, as Ctrl-E and Ctrl-U do.
  return lines.on("SIGINT", () => {
    for (const name of ["e", "u"]) lines.write(null, { ctrl: true, name });
  });
}

/**
 * Splits a line into words. Quotes only count around a whole word, so JSON without spaces needs
 * none. A leading `dkv` is dropped, so that examples can be pasted.
 */
function wordsOf(line: string): string[] {
  const words = Array.from(line.matchAll(WORD_REGEXP), ([word]) => {
    const [, flag = "", rest = ""] = word.match(/^(--[\w-]+=)?(.*)$/s) ?? [];
    if (!rest.startsWith("'")) return flag + unquote(rest);
    if (/^'[^']*'$/.test(rest)) return flag + rest.slice(1, -1);
    throw new UsageError(`${rest} has an unclosed quote`);
  });
  return words[0] === "dkv" ? words.slice(1) : words;
}

/** The candidates for the last word of a line, and that word. */
async function complete(
  line: string,
  { cli, commands }: { cli: Invocation; commands: Commands },
): Promise<[string[], string]> {
  const [, before = "", word = ""] = line.match(/^(.*?)((?<!\S)"[^"]*|\S*)$/)!;
  const [name = "", ...rest] = before.trim().split(/\s+/);
  const { flags = {}, actions } = lookUp(commands, name) ?? {};
  const names = name === ""
    ? [...Object.keys(commands), "exit"]
    : word.startsWith("-")
    ? Object.keys(flags).map((flag) => `--${flag}`)
    : rest.length === 0 && actions;
  if (names) return [names.filter((name) => name.startsWith(word)), word];
  // Without a cluster, or without permission to list, there is nothing to offer.
  const keys = await keysStarting(cli, word.replace(/^"/, "")).catch(() => []);
  const needsQuotes = [word, ...keys].some((text) => /^["']|\s/.test(text));
  return [needsQuotes ? keys.map((key) => JSON.stringify(key)) : keys, word];
}

/**
 * The first keys with a prefix, and also the last key. Tab completes up to the common prefix of the
 * candidates, which would be too long if only the first keys were offered.
 */
async function keysStarting(cli: Invocation, prefix: string) {
  const client = await connect(cli);
  const list = (limit: number, reverse: boolean) =>
    Array.fromAsync(
      client.list({ prefix, partial: true, limit, reverse, keysOnly: true }),
      ({ key }) => key,
    );
  const keys = new Set([
    ...await list(KEYS_MAX, false),
    ...await list(1, true),
  ]);
  // Stored control characters must not reach the terminal.
  return [...keys].filter((key) => escaped(key) === key);
}

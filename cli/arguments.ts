/**
 * Splits the command line of `dkv` into its command, words and flags, for `run.ts`.
 *
 * ```text
 *   dkv lock jobs/nightly --ttl 30s -- backup --all
 *       ──── ──────────── ─────────    ────────────
 *       name  positionals   given      afterDashes
 * ```
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { listed } from "../base/encoding/text.ts";
import { UsageError } from "./exit.ts";
import { type Flags, invalid, type ValuesOf, variableOf } from "./flags.ts";
import { readVariable } from "./terminal.ts";

/**
 * The values of the flags that were given, as text, by the name of the flag. A repeated flag has
 * several values.
 */
export type GivenFlags = ReadonlyMap<string, readonly string[]>;

/** What the parser must know about a command. */
export interface CommandSyntax {
  readonly flags: Flags;
  /** Other names that run the command. */
  readonly aliases?: readonly string[];
  /** Names that other tools use for the command. An error suggests the command for each of them. */
  readonly synonyms?: readonly string[];
}

/** A command line whose command and flags exist. */
export interface Arguments {
  /** The name of the command; `shell` if none was given. */
  readonly name: string;
  /** The arguments that aren't flags, without the command. */
  readonly positionals: readonly string[];
  /** The arguments after `--`; null if the command line has no `--`. */
  readonly afterDashes: readonly string[] | null;
  readonly given: GivenFlags;
}

/** A word of the command line, and the names that are valid in its place. */
interface Typo {
  readonly word: string;
  readonly names: readonly string[];
  /** What the user must type before a name, such as `--`. Default: nothing. */
  readonly prefix?: string;
}

/** The command line has a command or a flag that doesn't exist. */
export class UnknownNameError extends UsageError {
  readonly #typo: Typo;

  constructor(message: string, typo: Typo) {
    super(message);
    this.#typo = typo;
  }

  /** Adds the closest name to the message, if a name is close and the packages can be loaded. */
  async addSuggestion(): Promise<void> {
    const { word, names, prefix = "" } = this.#typo;
    // The launcher must run without packages, to explain why their download has failed.
    const typos = await import("./typos.ts").catch(() => null);
    const meant = typos?.closestName(word, names);
    if (meant) this.message += `; did you mean ${prefix}${meant}?`;
  }
}

/** @throws {UsageError} if the command or a flag doesn't exist. */
export function parseArguments(
  args: readonly string[],
  commands: Readonly<Record<string, CommandSyntax>>,
): Arguments {
  const line = taskArgs(args);
  const dashes = line.indexOf("--");
  const before = dashes < 0 ? line : line.slice(0, dashes);
  const afterDashes = dashes < 0 ? null : line.slice(dashes + 1);
  // The first word that is neither a flag nor a flag's value is the command. Flags may come before
  // it, and which flags take a value depends on the command. So this first pass uses the flags of
  // all commands.
  const all = Object.values(commands).map(({ flags }) => flags);
  const [word = "shell"] = split(before, Object.assign({}, ...all)).words;
  const name = resolveAlias(word, commands);
  const { flags } = commandNamed(name, commands);
  const { words, given, unknown: [wrong] } = split(before, flags);
  if (wrong === undefined) {
    return { name, positionals: words.slice(1), afterDashes, given };
  }
  const previous = before[before.indexOf(wrong) - 1];
  const error = unknownFlagError(wrong, { name, flags, previous });
  throw Object.assign(error, { command: name });
}

/**
 * Drops a leading `--`. `deno task node -- --id node1` passes these two dashes on to the program.
 */
export function taskArgs(args: readonly string[]): readonly string[] {
  return args[0] === "--" ? args.slice(1) : args;
}

/** The name of the command that has `word` as an alias; `word` itself if there is none. */
export function resolveAlias(
  word: string,
  commands: Readonly<Record<string, CommandSyntax>>,
): string {
  return Object.keys(commands)
    .find((name) => commands[name]?.aliases?.includes(word)) ?? word;
}

/** @throws {UsageError} if the command doesn't exist. */
export function commandNamed<Command extends CommandSyntax>(
  name: string,
  commands: Readonly<Record<string, Command>>,
): Command {
  const found = lookUp(commands, resolveAlias(name, commands));
  if (found !== undefined) return found;
  const names = Object.keys(commands);
  const word =
    names.find((known) => commands[known]?.synonyms?.includes(name)) ?? name;
  throw new UnknownNameError(`Unknown command ${name}`, { word, names });
}

function split(args: readonly string[], flags: Flags) {
  const names = Object.keys(flags);
  const valued = names.filter((name) => flags[name]?.placeholder !== undefined);
  // `parseArgs` doesn't take an empty argument or `-` as the value of the flag before it. So
  // `--file -` is rewritten to `--file=-`.
  const joined: string[] = [];
  for (const arg of args) {
    const isValue = /^-?$/.test(arg) &&
      valued.some((name) => joined.at(-1) === `--${name}`);
    joined.push(isValue ? `${joined.pop()}=${arg}` : arg);
  }
  const unknown: string[] = [];
  const parsed = parseArgs(joined, {
    string: ["_", ...valued],
    collect: valued,
    boolean: names.filter((name) => !valued.includes(name)),
    alias: { help: "h" },
    unknown(arg) {
      const isFlag = /^-./s.test(arg);
      if (isFlag) unknown.push(arg);
      return !isFlag;
    },
  });
  const given = new Map<string, string[]>();
  for (const name of names) {
    const texts = [parsed[name] || []].flat().map(String);
    if (texts.length > 0) given.set(name, texts);
  }
  return { words: parsed._.map(String), given, unknown };
}

/**
 * The names of the arguments in a form such as `ID [ADDRESS] [--undo]`. A name in brackets is
 * optional.
 */
export function namesIn(form: string): string[] {
  return form.replace(/\[?--.*/, "").match(/\S+/g) ?? [];
}

/** True if there is one word for each name, apart from optional names. */
export function fits(words: readonly string[], names: readonly string[]) {
  const required = names.filter((name) => !name.startsWith("["));
  return words.length >= required.length && words.length <= names.length;
}

/** Describes the arguments for an error message: `KEY and an optional NUMBER`. */
export function namesText(names: readonly string[]): string {
  const text = listed(names).replace(/\[(.*?)]+/g, "an optional $1");
  return text || "no arguments";
}

/** @throws {UsageError} if the value of a flag is invalid. */
export function parseFlags<F extends Flags>(
  flags: F,
  given: GivenFlags,
): ValuesOf<F> {
  const values = Object.entries(flags).map((
    [name, flag],
  ) => [name, flag.parse(given.get(name) ?? [], `--${name}`)]);
  return Object.fromEntries(values);
}

/**
 * Adds the flags that weren't given on the command line, but whose environment variables are set.
 * An empty variable counts as unset.
 *
 * @throws {UsageError} if the variable of a flag without a value is neither true nor false.
 */
export function withVariables(
  given: GivenFlags,
  flags: Flags,
  read = readVariable,
): GivenFlags {
  const all = new Map(given);
  for (const [name, { placeholder }] of Object.entries(flags)) {
    const text = read(variableOf(name));
    if (!text || given.has(name)) continue;
    if (placeholder !== undefined) all.set(name, [text]);
    else if (/^(true|1)$/i.test(text)) all.set(name, ["true"]);
    else if (!/^(false|0)$/i.test(text)) {
      throw invalid(variableOf(name), "true or false", text);
    }
  }
  return all;
}

/** @throws {UsageError} if the word starts with a double quote, but isn't a JSON string. */
export function unquote(word: string): string {
  try {
    return word.startsWith('"') ? JSON.parse(word) : word;
  } catch {
    throw new UsageError(`${word} is not a JSON string`);
  }
}

/** Looks up user input in a table, ignoring inherited properties such as `constructor`. */
export function lookUp<Value>(
  table: Readonly<Record<string, Value>>,
  name: string,
): Value | undefined {
  return Object.hasOwn(table, name) ? table[name] : undefined;
}

/** `previous` is the argument before the unknown flag. */
function unknownFlagError(
  given: string,
  { name, flags, previous = "" }: {
    name: string;
    flags: Flags;
    previous: string | undefined;
  },
): UsageError {
  const shown = given.replace(/=.*/s, "");
  const word = shown.replace(/^-+/, "");
  const lacksValue = previous.startsWith("--") &&
    lookUp(flags, previous.slice(2))?.placeholder !== undefined;
  if (lacksValue && !given.startsWith("--")) {
    return new UsageError(
      `Unknown option ${shown}; for a value that starts with a dash, write ${previous}=${given}`,
    );
  }
  if (/^-[0-9.]/.test(given)) {
    return new UsageError(
      `Unknown option ${shown}; write -- before a value that starts with a dash`,
    );
  }
  if (name === "incr" && word === "by") {
    return new UsageError(
      "incr has no option --by; write dkv incr KEY 3, or dkv incr KEY -- -3",
    );
  }
  const error = name === "shell" ? "Unknown option" : `${name} has no option`;
  const names = Object.keys(flags);
  return new UnknownNameError(`${error} ${shown}`, {
    word,
    names,
    prefix: "--",
  });
}

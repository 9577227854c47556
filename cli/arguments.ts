/**
 * Parses the command line: the table of options, and usage errors that suggest the right spelling.
 *
 * ```text
 *   dkv lock jobs/nightly --ttl 30s -- backup --all
 *       ──── ──────────── ─────────    ────────────
 *    command positionals   options     afterDashes
 * ```
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { assert } from "../base/errors.ts";

/** Exit codes. After a signal it is 128 plus the signal's number, as in a shell. */
export const EXIT = {
  done: 0,
  /** Also: a condition did not hold. `dkv node` exits with 1 if the node failed. */
  notFound: 1,
  usage: 2,
  unreachable: 3,
  error: 4,
  /** The cluster doesn't accept writes: only from `dkv status`. */
  unavailable: 5,
  interrupted: 130,
  terminated: 143,
} as const;

/** Describes one option. */
export interface OptionSpec {
  /** A `flag` takes no value; a `list` may be repeated. */
  readonly kind: "flag" | "text" | "list";
  /** Placeholder for the value in help texts. */
  readonly value?: string;
  /** Shown in help texts. */
  readonly about: string;
}

/** The options of all commands. `CommandSpec.meanings` has descriptions for individual commands. */
export const OPTIONS = {
  endpoints: {
    kind: "text",
    value: "HOST:PORT,…",
    about: "nodes to connect to; default: $DKV_ENDPOINTS",
  },
  timeout: {
    kind: "text",
    value: "TIME",
    about: "time limit per request: 800ms, 5s, 2m; default 5s",
  },
  json: { kind: "flag", about: "print one JSON object per line" },
  user: {
    kind: "text",
    value: "NAME",
    about: "user to log in as; the password is in $DKV_PASSWORD",
  },
  database: {
    kind: "text",
    value: "NAME",
    about: "database to use; default: $DKV_DATABASE, or default",
  },
  shards: {
    kind: "text",
    value: "N",
    about: "create: split the keys among N leaders; see docs/scaling.md",
  },
  replicas: {
    kind: "text",
    value: "N",
    about: "create: number of nodes with a copy of the data; default 3",
  },
  "max-bytes": {
    kind: "text",
    value: "N",
    about: "limit for the size on disk; 0 for none",
  },
  "max-keys": {
    kind: "text",
    value: "N",
    about: "limit for the number of keys; 0 for none",
  },
  "max-requests": {
    kind: "text",
    value: "N",
    about: "limit for the requests per second to a node; 0 for none",
  },
  yes: { kind: "flag", about: "delete: really delete all keys" },
  all: { kind: "flag", about: "all dead letters of the queue" },
  undo: { kind: "flag", about: "drain: let the node have data again" },
  certs: {
    kind: "text",
    value: "DIR",
    about: "folder with ca.crt, client.crt and client.key",
  },
  "tls-ca": {
    kind: "text",
    value: "FILE",
    about: "the trusted CAs, instead of --certs",
  },
  "tls-cert": {
    kind: "text",
    value: "FILE",
    about: "the node's certificate and its intermediate CAs",
  },
  "tls-key": { kind: "text", value: "FILE", about: "the node's private key" },
  kubeadm: {
    kind: "text",
    value: "DIR",
    about: "init: use etcd's CA and clients in kubeadm's folder",
  },
  "no-password": { kind: "flag", about: "the user has only a certificate" },
  role: { kind: "text", value: "ROLE", about: "role to grant to the new user" },
  "deno-kv": {
    kind: "text",
    value: "DATABASE",
    about:
      "add a user who can only use this Deno KV database; prints its token",
  },
  "read-only": { kind: "flag", about: "with --deno-kv: refuse writes" },
  key: { kind: "text", value: "KEY", about: "a single key" },
  hosts: {
    kind: "text",
    value: "HOST,…",
    about: "names and IP addresses at which clients reach the node",
  },
  ca: { kind: "flag", about: "renew: create a new certificate authority" },
  verify: { kind: "flag", about: "check a backup and list its contents" },
  follow: { kind: "flag", about: "keep saving every change, until Ctrl-C" },
  retain: {
    kind: "text",
    value: "TIME",
    about: "how far back --follow can be restored; default 24h",
  },
  serializable: {
    kind: "flag",
    about: "allow stale reads; works without a majority",
  },
  help: { kind: "flag", about: "print help" },
  file: {
    kind: "text",
    value: "FILE",
    about: "file to read; - is standard input",
  },
  lease: {
    kind: "text",
    value: "ID",
    about: "delete the key when this lease ends",
  },
  as: {
    kind: "text",
    value: "NAME",
    about: "restore the database under this name",
  },
  at: {
    kind: "text",
    value: "TIME",
    about: "a past moment: 2026-12-25T10:15:00Z, or 10m (ago)",
  },
  last: {
    kind: "flag",
    about: "the moment before the last change of these keys",
  },
  until: {
    kind: "text",
    value: "TIME",
    about: "a later moment, like --at; default: now",
  },
  search: {
    kind: "text",
    value: "TEXT",
    about: "print the keys at any depth that contain TEXT",
  },
  "at-revision": {
    kind: "text",
    value: "N",
    about: "go back to revision N of the database",
  },
  cancel: { kind: "flag", about: "discard the data of unfinished restores" },
  revision: {
    kind: "text",
    value: "N",
    about: "read the store as it was at revision N",
  },
  prefix: { kind: "text", value: "P", about: "all keys that start with P" },
  from: { kind: "text", value: "KEY", about: "start of a range, inclusive" },
  to: { kind: "text", value: "KEY", about: "end of a range, exclusive" },
  limit: { kind: "text", value: "N", about: "stop after N results" },
  reverse: { kind: "flag", about: "sort keys in descending order" },
  "keys-only": { kind: "flag", about: "omit values" },
  if: {
    kind: "list",
    value: "CONDITION",
    about: "a condition that must hold; may be repeated",
  },
  then: {
    kind: "list",
    value: "OPERATION",
    about: "run if all conditions hold; may be repeated",
  },
  else: {
    kind: "list",
    value: "OPERATION",
    about: "run if a condition doesn't hold; may be repeated",
  },
  ttl: {
    kind: "text",
    value: "TIME",
    about: "delete the key after this time",
  },
  wait: {
    kind: "text",
    value: "TIME",
    about: "how long to wait for the lock; default: forever",
  },
  once: {
    kind: "flag",
    about: "keep-alive: renew once instead of until Ctrl-C",
  },
  keys: { kind: "flag", about: "ttl: also print the attached keys" },
  leader: { kind: "flag", about: "print the current leader and exit" },
  observe: { kind: "flag", about: "print the leader whenever it changes" },
  watch: { kind: "flag", about: "refresh the table until Ctrl-C" },
  interval: {
    kind: "text",
    value: "TIME",
    about: "time between refreshes with --watch; default 1s",
  },
  resume: { kind: "flag", about: "continue an interrupted import" },
  "skip-lines": {
    kind: "text",
    value: "N",
    about: "skip the first N lines",
  },
  clients: {
    kind: "text",
    value: "N",
    about: "concurrent requests; default 64",
  },
  seconds: {
    kind: "text",
    value: "N",
    about: "seconds to measure puts, and then gets; default 3",
  },
  "value-bytes": {
    kind: "text",
    value: "N",
    about: "size of each value in bytes; default 100",
  },
  id: {
    kind: "text",
    value: "ID",
    about: "id of the node in --nodes or the configuration file",
  },
  cluster: {
    kind: "text",
    value: "NAME",
    about: "name of the cluster; default dkv",
  },
  nodes: {
    kind: "text",
    value: "NODES",
    about: "all nodes with advertised addresses: ID=HOST:PORT,…",
  },
  listen: {
    kind: "text",
    value: "HOST:PORT",
    about: "where to listen; default: the advertised address",
  },
  http: {
    kind: "text",
    value: "HOST:PORT",
    about: "advertised address for Deno KV and monitoring",
  },
  "listen-http": {
    kind: "text",
    value: "HOST:PORT",
    about: "where to listen for HTTP; default: --http",
  },
  "http-hosts": {
    kind: "text",
    value: "HOST,…",
    about: "other names that HTTP clients use for the nodes",
  },
  zone: {
    kind: "text",
    value: "NAME",
    about: "rack or data center of the node",
  },
  "allowed-peers": {
    kind: "text",
    value: "LIST",
    about: "where nodes may be added, such as 10.0.0.0/24:50051",
  },
  settings: {
    kind: "text",
    value: "NAME=N,…",
    about: "settings that differ from the defaults",
  },
  insecure: {
    kind: "flag",
    about: "serve other machines without a certificate",
  },
  private: { kind: "flag", about: "always start a private cluster" },
  config: {
    kind: "text",
    value: "FILE",
    about: "configuration file; default config/nodes.json",
  },
  data: {
    kind: "text",
    value: "DIR",
    about: "data directory of the node; default data/ID",
  },
  without: {
    kind: "text",
    value: "IDS",
    about:
      "start a new cluster without these nodes; loses the cluster's data if one of them has it",
  },
  "log-format": {
    kind: "text",
    value: "FORMAT",
    about: "text or json; default text",
  },
  "log-level": {
    kind: "text",
    value: "LEVEL",
    about: "debug, info, warn or error; default info",
  },
} as const satisfies Readonly<Record<string, OptionSpec>>;

/** An option's name without the leading dashes. */
export type OptionName = keyof typeof OPTIONS;

/** The environment variable that can replace an option: DKV_LOG_LEVEL for `--log-level`. */
export function variableOf(name: OptionName): string {
  return `DKV_${name.toUpperCase().replaceAll("-", "_")}`;
}

type NamesOf<Kind extends OptionSpec["kind"]> = {
  [Name in OptionName]: (typeof OPTIONS)[Name]["kind"] extends Kind ? Name
    : never;
}[OptionName];

/** Invalid arguments: exit code 2. */
export class UsageError extends Error {
  override name = "UsageError";
  /** The command whose help explains the mistake; empty for the general help. */
  command = "";
}

/** The arguments are valid, but the command can't be carried out: exit code 4. */
export class CommandError extends Error {
  override name = "CommandError";
}

type OptionValue = string | boolean | string[] | undefined;

/** A parsed command line. */
export class Arguments {
  /** Empty if none was given. */
  readonly command: string;
  /** The arguments that aren't options, without the command. */
  readonly positionals: readonly string[];
  /** Everything after `--`; null if there is no `--`. */
  readonly afterDashes: readonly string[] | null;
  readonly #options: Readonly<Record<string, OptionValue>>;

  constructor(
    fields: Pick<Arguments, "command" | "positionals" | "afterDashes"> & {
      options: Readonly<Record<string, OptionValue>>;
    },
  ) {
    this.command = fields.command;
    this.positionals = fields.positionals;
    this.afterDashes = fields.afterDashes;
    this.#options = fields.options;
  }

  /** The names of the options that were given. */
  get givenOptions(): OptionName[] {
    const isGiven = (name: OptionName) => {
      const value = this.#options[name];
      return Array.isArray(value)
        ? value.length > 0
        : value !== undefined && value !== false;
    };
    return (Object.keys(OPTIONS) as OptionName[]).filter(isGiven);
  }

  /** The given options as arguments for another process. */
  optionWords(
    { except = [] }: { except?: readonly OptionName[] } = {},
  ): string[] {
    return this.givenOptions.filter((name) => !except.includes(name)).flatMap((
      name,
    ) =>
      [this.#options[name]].flat().map((value) =>
        value === true ? `--${name}` : `--${name}=${value}`
      )
    );
  }

  /**
   * Takes the options that weren't given from their environment variables. An empty one counts as unset.
   *
   * @throws {UsageError} if the variable of a flag is neither true nor false.
   */
  withVariables(
    names: readonly OptionName[],
    read: (variable: string) => string | undefined,
  ): Arguments {
    const options = { ...this.#options };
    for (const name of names) {
      const value = read(variableOf(name));
      if (!value || this.givenOptions.includes(name)) continue;
      if (OPTIONS[name].kind !== "flag") options[name] = value;
      else if (/^(true|1)$/i.test(value)) options[name] = true;
      else if (!/^(false|0)$/i.test(value)) {
        throw new UsageError(
          `${variableOf(name)} takes true or false, not ${value}`,
        );
      }
    }
    return new Arguments({ ...this, options });
  }

  /** True if the flag was given. */
  flag(name: NamesOf<"flag">): boolean {
    return this.#options[name] === true;
  }

  /**
   * An option's value; undefined if it wasn't given.
   *
   * @throws {UsageError} if the value is empty.
   */
  text(name: NamesOf<"text">): string | undefined {
    const value = this.textOrEmpty(name);
    if (value === "") throw new UsageError(`--${name} takes a value`);
    return value;
  }

  /** Like {@linkcode Arguments.text}, but accepts an empty value, such as the empty prefix. */
  textOrEmpty(name: NamesOf<"text">): string | undefined {
    const value = [this.#options[name]].flat().at(-1);
    return value === undefined ? undefined : String(value);
  }

  /** All values of an option that may be repeated. */
  list(name: NamesOf<"list"> | "data"): readonly string[] {
    const values = this.#options[name];
    return Array.isArray(values) ? values : [];
  }

  /** An option's value as a whole number. */
  number(
    name: NamesOf<"text">,
    { min = 0, max = 999_999_999_999_999 } = {},
  ): number | undefined {
    const text = this.textOrEmpty(name);
    if (text === undefined) return undefined;
    const number = Number(text);
    if (!/^[0-9]{1,15}$/.test(text) || number < min || number > max) {
      const range = min > 0 ? ` from ${min} to ${max}` : "";
      throw new UsageError(
        `--${name} takes a whole number${range}, not ${
          text || "an empty value"
        }`,
      );
    }
    return number;
  }

  /** An option's value as a time in milliseconds. */
  duration(name: NamesOf<"text">): number | undefined {
    const text = this.textOrEmpty(name);
    return text === undefined ? undefined : parseDurationMs(text, `--${name}`);
  }

  /** A moment in Unix milliseconds. */
  moment(name: NamesOf<"text">): number | undefined {
    const text = this.text(name);
    return text === undefined ? undefined : parseMoment(text, `--${name}`);
  }

  /** An option's value as a lease id. */
  lease(name: NamesOf<"text">): bigint | undefined {
    const text = this.textOrEmpty(name);
    return text === undefined ? undefined : parseLeaseId(text, `--${name}`);
  }

  /**
   * Returns the positional arguments, including those after `--`.
   *
   * @throws {UsageError} unless there is exactly one for each name, the first of them not empty.
   */
  expect<Names extends readonly string[]>(
    ...names: Names
  ): { [Name in keyof Names]: string } {
    const values = [...this.positionals, ...this.afterDashes ?? []];
    if (values.length !== names.length) {
      const takes = names.length === 0 ? "no arguments" : names.join(" and ");
      throw new UsageError(`${this.command} takes ${takes}`);
    }
    if (values[0] === "") throw new UsageError(`${names[0]} is empty`);
    return values as { [Name in keyof Names]: string };
  }
}

const UNIT_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/**
 * Parses `800ms`, `5s`, `2m`, `1h` or `7d`.
 *
 * @param name the option or argument, for the error message.
 */
export function parseDurationMs(text: string, name: string): number {
  const [, count, unit = ""] = text.match(/^([0-9]{1,9})(ms|[smhd])$/) ?? [];
  const unitMs = UNIT_MS[unit];
  if (count === undefined || unitMs === undefined) {
    throw new UsageError(
      `${name} takes a time with a unit, such as 5s, not ${
        text || "an empty value"
      }`,
    );
  }
  return Number(count) * unitMs;
}

const TIME_REGEXP =
  /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)$/;

/** Parses a time with its zone, or a duration before now, into Unix milliseconds. */
function parseMoment(text: string, name: string): number {
  const timeMs = /^\d+(ms|[smhd])$/.test(text)
    ? Date.now() - parseDurationMs(text, name)
    : TIME_REGEXP.test(text)
    ? Date.parse(text)
    : NaN;
  // In the API, 0 means now.
  if (!Number.isNaN(timeMs)) return Math.max(1, timeMs);
  throw new UsageError(
    `${name} takes a time with its zone, such as 2026-12-25T10:15:00Z, or an age such as 10m, not ${text}`,
  );
}

/** Parses a lease id: a signed 64-bit integer other than 0. */
export function parseLeaseId(text: string, name: string): bigint {
  const lease = parseInt64(text);
  if (lease) return lease;
  throw new UsageError(
    `${name} takes a lease id, not ${text || "an empty value"}`,
  );
}

/** Parses a signed 64-bit integer; null if the text isn't one. */
export function parseInt64(text: string): bigint | null {
  if (!/^-?[0-9]{1,19}$/.test(text)) return null;
  const number = BigInt(text);
  return BigInt.asIntN(64, number) === number ? number : null;
}

/** Looks up user input in a table, ignoring inherited properties such as `constructor`. */
export function lookUp<Value>(
  table: Readonly<Record<string, Value>>,
  name: string,
): Value | undefined {
  return Object.hasOwn(table, name) ? table[name] : undefined;
}

/**
 * Parses a command line.
 *
 * @param commands the options that each command allows.
 * @throws {UsageError} if the command or an option doesn't exist, with a suggestion.
 */
export function parseArguments(
  args: readonly string[],
  { commands, synonyms }: {
    commands: Readonly<Record<string, { options: readonly OptionName[] }>>;
    synonyms: Readonly<Record<string, string>>;
  },
): Arguments {
  // `deno task dkv -- put …` passes the two dashes to this program.
  const line = args[0] === "--" ? args.slice(1) : args;
  const dashes = line.indexOf("--");
  const beforeDashes = dashes < 0 ? line : line.slice(0, dashes);
  const afterDashes = dashes < 0 ? null : line.slice(dashes + 1);
  const unknown: string[] = [];
  const { _: words, ...options } = splitOptions(beforeDashes, unknown);
  const [command = "", ...positionals] = words.map(String);
  const parsed = new Arguments({ command, positionals, afterDashes, options });
  const spec = lookUp(commands, command);
  if (spec === undefined && command !== "") {
    const meant = lookUp(synonyms, command) ??
      closestMatch(command, Object.keys(commands));
    throw new UsageError(`Unknown command ${command}${suggestion(meant)}`);
  }
  const allowed = spec?.options ?? ["help"];
  const [wrong = parsed.givenOptions.find((name) => !allowed.includes(name))] =
    unknown;
  if (wrong === undefined) return parsed;
  const error = new UsageError(unknownOptionText(wrong, { command, allowed }));
  error.command = command;
  throw error;
}

/** Collects options that aren't in {@linkcode OPTIONS} in `unknown`. */
function splitOptions(args: readonly string[], unknown: string[]) {
  const namesOf = (kind: OptionSpec["kind"]) =>
    Object.entries(OPTIONS).filter(([, option]) => option.kind === kind)
      .map(([name]) => name);
  const texts = [...namesOf("text"), ...namesOf("list")];
  // `parseArgs` takes "" and "-" as values only after an equals sign.
  const joined: string[] = [];
  for (const arg of args) {
    const isValue = /^-?$/.test(arg) &&
      texts.some((name) => joined.at(-1) === `--${name}`);
    joined.push(isValue ? `${joined.pop()}=${arg}` : arg);
  }
  return parseArgs(joined, {
    string: ["_", ...texts],
    boolean: namesOf("flag"),
    // `dkv backup` takes several directories.
    collect: [...namesOf("list"), "data"],
    alias: { help: "h" },
    unknown: (arg) => {
      if (!/^-./s.test(arg)) return true;
      unknown.push(arg);
      return false;
    },
  }) as unknown as { _: (string | number)[] } & Record<string, OptionValue>;
}

function unknownOptionText(
  given: string,
  { command, allowed }: { command: string; allowed: readonly OptionName[] },
): string {
  const name = given.replace(/^-+/, "").replace(/=.*/s, "");
  const shown = given.startsWith("-") ? given.replace(/=.*/s, "") : `--${name}`;
  if (/^-[0-9.]/.test(given)) {
    return `Unknown option ${shown}; write -- before a value that starts with a dash`;
  }
  if (command === "incr" && name === "by") {
    return "incr has no option --by; write dkv incr KEY 3, or dkv incr KEY -- -3";
  }
  const meant = closestMatch(name, allowed);
  const dashed = meant === undefined ? undefined : `--${meant}`;
  const error = command === ""
    ? `Unknown option ${shown}`
    : `${command} has no option ${shown}`;
  return error + suggestion(dashed);
}

function suggestion(meant: string | undefined): string {
  return meant === undefined ? "" : `; did you mean ${meant}?`;
}

/** Finds the candidate with the fewest typos, or else one that starts with `word`. */
export function closestMatch(
  word: string,
  candidates: readonly string[],
): string | undefined {
  const distanceMax = word.length <= 3 ? 1 : 2;
  let best: { candidate: string; distance: number } | undefined;
  for (const candidate of candidates) {
    const distance = editDistance(word.toLowerCase(), candidate);
    if (distance > distanceMax || distance >= (best?.distance ?? Infinity)) {
      continue;
    }
    best = { candidate, distance };
  }
  if (best !== undefined || word.length < 2) return best?.candidate;
  return candidates.find((candidate) => candidate.startsWith(word));
}

/** Counts missing, extra, wrong and swapped characters (Damerau-Levenshtein distance). */
function editDistance(a: string, b: string): number {
  // rows[i][j]: distance between the first i characters of `a` and the first j of `b`.
  const rows = Array.from(
    { length: a.length + 1 },
    (_, i) => Array.from({ length: b.length + 1 }, (_, j) => i === 0 ? j : i),
  );
  const at = (i: number, j: number) => {
    const distance = rows[i]?.[j];
    assert(distance !== undefined, `No cell ${i}, ${j}`);
    return distance;
  };
  for (let i = 1; i <= a.length; i++) {
    for (let j = 1; j <= b.length; j++) {
      const substitution = a[i - 1] === b[j - 1] ? 0 : 1;
      let least = Math.min(
        at(i - 1, j) + 1,
        at(i, j - 1) + 1,
        at(i - 1, j - 1) + substitution,
      );
      const isSwapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] &&
        a[i - 2] === b[j - 1];
      if (isSwapped) least = Math.min(least, at(i - 2, j - 2) + 1);
      (rows[i] as number[])[j] = least;
    }
  }
  return at(a.length, b.length);
}

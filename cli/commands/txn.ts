/**
 * `dkv txn`: parses and runs a transaction given as options or as lines.
 *
 * ```text
 *   dkv txn --if 'version(seat/12A) = 0' --then 'put seat/12A ann' --else 'get seat/12A'
 *
 *   if version(seat/12A) = 0        the same transaction as lines
 *   then put seat/12A ann
 *   else get seat/12A
 * ```
 *
 * A word with spaces, parentheses or quotes is written as a JSON string: `put note "two words"`.
 *
 * @module
 */

import { green, yellow } from "@std/fmt/colors";
import {
  CommandError,
  EXIT,
  lookUp,
  type OptionName,
  parseDurationMs,
  parseInt64,
  parseLeaseId,
  UsageError,
} from "../arguments.ts";
import type {
  Compare,
  Operation,
  OperationResult,
  Relation,
  Transaction,
  TransactResult,
} from "../../client/client.ts";
import { bytesField } from "../../client/result.ts";
import { LIMITS } from "../../base/limits.ts";
import { unreachable } from "../../base/errors.ts";
import { connectClient, type Invocation, printResult } from "../invocation.ts";
import { openFile } from "./keys.ts";
import { entryJson, readLines } from "../json_lines.ts";
import { printable } from "../../base/text.ts";

/** The unparsed conditions and operations of a transaction. */
export interface Clauses {
  readonly if: readonly string[];
  readonly then: readonly string[];
  readonly else: readonly string[];
}

/** Room for the conditions, both lists of operations, and comments. */
const LINES_MAX = 10 * LIMITS.transactionOperationsMax;

/** `dkv txn`: exits with 1 if a condition did not hold. */
export async function txn(invocation: Invocation): Promise<number> {
  const transaction = parseTransaction(await clausesOf(invocation));
  await using client = await connectClient(invocation.args);
  const result = await client.transact(transaction);
  const { succeeded, revision } = result;
  await printResult(invocation, {
    json: { succeeded, revision, results: result.results.map(resultJson) },
    text: resultText(result),
  });
  return succeeded ? EXIT.done : EXIT.notFound;
}

async function clausesOf({ args }: Invocation): Promise<Clauses> {
  const names = ["if", "then", "else"] as const;
  const given = {
    if: args.list("if"),
    then: args.list("then"),
    else: args.list("else"),
  };
  const file = args.text("file") ??
    (args.positionals[0] === "-" ? "-" : undefined);
  const hasOptions = names.some((name) => given[name].length > 0);
  if (file === undefined) {
    args.expect();
    if (hasOptions) return given;
    throw new UsageError(
      "txn takes --if, --then and --else, or lines from - or --file",
    );
  }
  const clash = args.givenOptions.find((name: OptionName) =>
    names.some((other) => other === name)
  );
  if (clash !== undefined) {
    throw new UsageError(`txn takes --${clash} or lines, not both`);
  }
  const source = file === "-" ? Deno.stdin : await openFile(file);
  return await readClauses(
    source.readable,
    file === "-" ? "line " : `${file}:`,
  );
}

async function readClauses(
  stream: ReadableStream<Uint8Array<ArrayBuffer>>,
  where: string,
): Promise<Clauses> {
  const clauses = { if: [], then: [], else: [] } as Record<
    keyof Clauses,
    string[]
  >;
  for await (const { first, lines } of readLines(stream)) {
    for (const [at, line] of lines.entries()) {
      const number = first + at;
      if (number > LINES_MAX) {
        throw new CommandError(
          `${where}${number}: more than ${LINES_MAX} lines`,
        );
      }
      if (/^\s*(#|$)/.test(line)) continue;
      const [, name, text] = line.match(/^\s*(if|then|else)\s+(.*?)\s*$/) ?? [];
      if (name === undefined || text === undefined) {
        throw new UsageError(
          `${where}${number}: a line must start with if, then or else`,
        );
      }
      try {
        parseTransaction({ if: [], then: [], else: [], [name]: [text] });
      } catch (error) {
        if (!(error instanceof UsageError)) throw error;
        throw new UsageError(`${where}${number}: ${error.message}`);
      }
      clauses[name as keyof Clauses].push(text);
    }
  }
  return clauses;
}

/**
 * Parses a transaction.
 *
 * @throws {UsageError} which quotes the invalid clause.
 */
export function parseTransaction(clauses: Clauses): Transaction {
  return {
    compares: clauses.if.map(parseCondition),
    then: clauses.then.map(parseOperation),
    else: clauses.else.map(parseOperation),
  };
}

// ------------------------------------------------------------------ conditions

const RELATIONS: Readonly<Record<string, Relation>> = {
  "=": "equal",
  "==": "equal",
  "!=": "notEqual",
  "<": "less",
  ">": "greater",
};
/** `version(key) = 0`, `exists(key)`, `exists("a key (with parentheses)")`. */
const CONDITION_REGEXP =
  /^(\w+)\s*\(\s*("(?:[^"\\]|\\.)*"|[^")]*?)\s*\)\s*(?:([=!<>]+)\s*(.*))?$/s;
const ATTRIBUTES = "version, createRevision, modRevision, value, lease";

function parseCondition(text: string): Compare {
  const invalid = (why: string) => new UsageError(`condition ${text}: ${why}`);
  const match = text.trim().match(CONDITION_REGEXP);
  if (match === null) {
    throw invalid(
      "expected a form like version(KEY) = 0, value(KEY) = TEXT or exists(KEY)",
    );
  }
  const [, attribute = "", quoted = "", sign, right] = match;
  const key = unquote(quoted, invalid);
  if (key === "") throw invalid("the key is missing");
  if (attribute === "exists" || attribute === "missing") {
    if (sign !== undefined) {
      throw invalid(`${attribute}(KEY) takes no comparison`);
    }
    const relation = attribute === "exists" ? "greater" : "equal";
    return { key, version: 0, relation };
  }
  if (sign === undefined || right === undefined) {
    throw invalid("a comparison is missing: = != < >");
  }
  const relation = RELATIONS[sign];
  if (relation === undefined) {
    throw invalid(`unknown comparison ${sign}; use = != < or >`);
  }
  const given = unquote(right.trim(), invalid);
  switch (attribute) {
    case "value":
      return { key, relation, value: given };
    case "lease":
      return {
        key,
        relation,
        lease: given === "0"
          ? 0n
          : parseLeaseId(given, `condition ${text}: lease(KEY)`),
      };
    case "version":
      return { key, relation, version: toNumber(given, invalid) };
    case "createRevision":
      return { key, relation, createRevision: toNumber(given, invalid) };
    case "modRevision":
      return { key, relation, modRevision: toNumber(given, invalid) };
    default:
      throw invalid(
        `unknown attribute ${attribute}; use ${ATTRIBUTES}, exists or missing`,
      );
  }
}

type ErrorFactory = (why: string) => UsageError;

function toNumber(text: string, invalid: ErrorFactory): number {
  if (/^[0-9]{1,15}$/.test(text)) return Number(text);
  throw invalid(`${text || "an empty value"} is not a whole number`);
}

function unquote(text: string, invalid: ErrorFactory): string {
  if (!text.startsWith('"')) return text;
  try {
    return JSON.parse(text) as string;
  } catch {
    throw invalid(`${text} is not a JSON string`);
  }
}

// ------------------------------------------------------------------ operations

/** A quoted word with its escapes, or anything up to the next whitespace. */
const WORD_REGEXP = /\s*(?:("(?:[^"\\]|\\.)*")(?=\s|$)|(\S+))/gsy;

function parseOperation(text: string): Operation {
  const invalid = (why: string) => new UsageError(`operation ${text}: ${why}`);
  const { words, options } = splitOperation(text.trim(), invalid);
  const [name = "", ...rest] = words;
  const expect = (count: number, names: string) => {
    if (rest.length === count && rest[0] !== "") return;
    const hint = rest.length > count
      ? '; quote text with spaces: "two words"'
      : "";
    throw invalid(`${name} takes ${names}${hint}`);
  };
  const [key = "", value = ""] = rest;
  const build = lookUp(OPERATIONS, name);
  if (build === undefined) {
    const known = Object.keys(OPERATIONS).join(", ");
    throw invalid(
      name === ""
        ? `the operation is missing; use ${known}`
        : `unknown operation ${name}; use ${known}`,
    );
  }
  const operation = build({ key, value, options, expect, invalid });
  const [unknown] = options.keys();
  if (unknown !== undefined) {
    throw invalid(`${name} has no option --${unknown}`);
  }
  return operation;
}

/** An operation that was split into words. */
interface Words {
  readonly key: string;
  readonly value: string;
  /** Each option is removed when it is read; those that remain are errors. */
  readonly options: Map<string, string>;
  /** Throws unless there are `count` words after the operation's name. */
  readonly expect: (count: number, names: string) => void;
  readonly invalid: ErrorFactory;
}

const OPERATIONS: Readonly<Record<string, (words: Words) => Operation>> = {
  put: ({ key, value, options, expect, invalid }) => {
    expect(2, "KEY and VALUE");
    const ttl = takeOption(options, "ttl");
    const lease = takeOption(options, "lease");
    if (lease !== undefined && !/^-?[0-9]+$/.test(lease)) {
      throw invalid(`${lease} is not a lease id`);
    }
    return {
      type: "put",
      key,
      value,
      ...(ttl === undefined ? {} : { ttlMs: parseDurationMs(ttl, "--ttl") }),
      ...(lease === undefined ? {} : { lease: parseLeaseId(lease, "--lease") }),
    };
  },
  get: ({ key, expect }) => {
    expect(1, "KEY");
    return { type: "get", key };
  },
  del: ({ key, options, expect }) => {
    const prefix = takeOption(options, "prefix");
    expect(prefix === undefined ? 1 : 0, "KEY, or --prefix P");
    if (prefix === undefined) return { type: "delete", key };
    return { type: "delete", prefix };
  },
  list: ({ key, options, expect, invalid }) => {
    const keysOnly = takeOption(options, "keys-only") !== undefined;
    const limit = takeOption(options, "limit");
    expect(1, "PREFIX");
    return {
      type: "list",
      prefix: key,
      keysOnly,
      ...(limit === undefined ? {} : { limit: toNumber(limit, invalid) }),
    };
  },
  add: modify("add"),
  min: modify("min"),
  max: modify("max"),
  append: ({ key, value, expect }) => {
    expect(2, "KEY and TEXT");
    return { type: "modify", function: "append", key, operand: value };
  },
};

/** `add`, `min` and `max` store the result as decimal text. */
function modify(
  name: "add" | "min" | "max",
): (words: Words) => Operation {
  return ({ key, value, expect, invalid }) => {
    expect(2, "KEY and NUMBER");
    const operand = parseInt64(value);
    if (operand === null) {
      throw invalid(`${value || "an empty value"} is not a 64-bit integer`);
    }
    return { type: "modify", function: name, key, operand };
  };
}

/** Reads and removes an option. */
function takeOption(
  options: Map<string, string>,
  name: string,
): string | undefined {
  const value = options.get(name);
  options.delete(name);
  return value;
}

/** Separates words from options. All options except `--keys-only` take a value. */
function splitOperation(
  text: string,
  invalid: ErrorFactory,
): { words: string[]; options: Map<string, string> } {
  const words: string[] = [];
  const options = new Map<string, string>();
  let open: string | null = null;
  for (const [, quoted, bare = ""] of text.matchAll(WORD_REGEXP)) {
    const word = quoted === undefined ? bare : unquote(quoted, invalid);
    if (quoted === undefined && /^"/.test(bare)) {
      throw invalid(`${bare} has an unclosed quote`);
    }
    if (open !== null) {
      options.set(open, word);
      open = null;
    } else if (quoted !== undefined || !/^--./.test(word)) words.push(word);
    else if (word === "--keys-only") options.set("keys-only", "");
    else open = word.slice(2);
  }
  if (open !== null) throw invalid(`--${open} takes a value`);
  return { words, options };
}

// ------------------------------------------------------------------ results

function resultJson(result: OperationResult): object {
  switch (result.type) {
    case "put":
      return { type: "put", version: result.version };
    case "get":
      return {
        type: "get",
        entry: result.entry === null ? null : entryJson(result.entry),
      };
    case "delete":
      return { type: "del", deleted: result.deleted };
    case "list":
      return {
        type: "list",
        entries: result.entries.map((entry) => entryJson(entry)),
        more: result.more,
      };
    case "modify": {
      const { version, value } = result;
      return { type: "modify", version, ...bytesField("value", value) };
    }
    default:
      return unreachable(result);
  }
}

function resultText({ succeeded, revision, results }: TransactResult): string {
  const outcome = succeeded ? green("done") : yellow("condition not met");
  const lines = results.flatMap(resultLines);
  return [`${outcome}, revision ${revision}`, ...lines].join("\n");
}

function resultLines(result: OperationResult): string[] {
  switch (result.type) {
    case "put":
      return [`put: version ${result.version}`];
    case "get": {
      const { entry } = result;
      return [
        `get: ${entry === null ? "key not found" : printable(entry.value)}`,
      ];
    }
    case "delete":
      return [
        `del: ${result.deleted} ${result.deleted === 1 ? "key" : "keys"}`,
      ];
    case "list":
      return result.entries.map(({ keyBytes, value }) =>
        `list: ${printable(keyBytes)}\t${printable(value)}`
      );
    case "modify":
      return [`new value: ${printable(result.value)}`];
    default:
      return unreachable(result);
  }
}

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
 * The commands in `keys.ts` define the operations.
 * A word with spaces, parentheses or quotes is written as a JSON string: `put note "two words"`.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Compare } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import type { Operation } from "../../client/operations/operation.ts";
import type { Relation } from "../../client/operations/transact.ts";
import {
  fits,
  lookUp,
  namesIn,
  namesText,
  parseFlags,
  resolveAlias,
  unquote,
} from "../arguments.ts";
import { command, type TxnOperation } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { EXIT, UsageError } from "../exit.ts";
import { type Flags, parseLeaseId, repeated } from "../flags.ts";
import { FILE_FLAGS, streamOf } from "../input.ts";
import type { Invocation } from "../invocation.ts";
import { KEY_COMMANDS, list } from "./keys.ts";
import { keyOf } from "../selection.ts";
import { green, yellow } from "../terminal.ts";
import { inFile, LineError, placeOf, readLines } from "../text_input.ts";

/**
 * The most lines that `dkv txn` reads: enough for the conditions, both lists of operations, and
 * comments.
 */
const LINES_MAX = 10 * LIMITS.transactionOperationsMax;

const COMMANDS = { ...KEY_COMMANDS, list };

const OPERATIONS: Readonly<Record<string, TxnOperation>> = Object.assign(
  {},
  ...Object.values(COMMANDS).map((definition) => definition.operations),
);

const OPERATION_FORMS = Object.entries(OPERATIONS)
  .flatMap(([name, { usage }]) => usage.map((form) => `${name} ${form}`));

const FLAGS = {
  if: repeated("CONDITION", "a condition that must hold; may be repeated"),
  then: repeated("OPERATION", "run if all conditions hold; may be repeated"),
  else: repeated(
    "OPERATION",
    "run if a condition doesn't hold; may be repeated",
  ),
  ...FILE_FLAGS,
  ...DATABASE_FLAGS,
};

/** An operation of a transaction, and the definition that reports its result. */
interface ParsedOperation {
  readonly operation: Operation;
  readonly definition: TxnOperation;
}

interface Clauses {
  readonly if: Compare[];
  readonly then: ParsedOperation[];
  readonly else: ParsedOperation[];
}

export const txn = command({
  usage: [
    "[--if CONDITION]… [--then OPERATION]… [--else OPERATION]…",
    "- | --file FILE",
  ],
  about: "run a transaction",
  details: [
    "Runs the --then operations if all conditions hold, otherwise the --else operations. Either all of them take effect or none. The exit code is 1 if a condition did not hold.",
    `  CONDITION:  exists(KEY)
              missing(KEY)
              version(KEY) = NUMBER
              createRevision(KEY) = NUMBER
              modRevision(KEY) = NUMBER
              value(KEY) = TEXT
              lease(KEY) = ID
              = can also be !=, < or >`,
    `  OPERATION:  ${OPERATION_FORMS.join("\n              ")}`,
    'Quote a word with spaces like a JSON string: "two words".',
    "With - or --file, the transaction is read from lines that start with if, then or else. Lines that start with # are comments.",
  ],
  examples: [
    "dkv txn --if 'missing(seat/12A)' --then 'put seat/12A ann' --else 'get seat/12A'",
    `printf 'if value(seat/12A) = ann\\nthen del seat/12A\\n' | dkv txn -`,
  ],
  synonyms: ["transaction", "transact"],
  flags: FLAGS,
  async run(cli) {
    const clauses = await clausesOf(cli);
    await using client = await connect(cli);
    const { succeeded, storeRevision: revision, results } = await new LowLevel(
      client,
    )
      .transact({
        compares: clauses.if,
        then: clauses.then.map(({ operation }) => operation),
        else: clauses.else.map(({ operation }) => operation),
      });
    const parsed = succeeded ? clauses.then : clauses.else;
    const reports = results.flatMap((result, at) =>
      parsed[at]?.definition.report(result) ?? []
    );
    const outcome = succeeded ? green("done") : yellow("condition not met");
    await cli.print(
      { succeeded, revision, results: reports.map(({ json }) => json) },
      [
        `${outcome}, revision ${revision}`,
        ...reports.flatMap(({ lines }) => lines),
      ],
    );
    return succeeded ? EXIT.done : EXIT.notFound;
  },
});

async function clausesOf(cli: Invocation<typeof FLAGS>): Promise<Clauses> {
  const { flags, words } = cli;
  const file = flags.file ?? (words[0] === "-" ? "-" : undefined);
  const given = ["if", "then", "else"].find((name) => cli.given.has(name));
  if (file !== undefined) {
    if (given === undefined) return await inFile(file, () => readClauses(file));
    throw new UsageError(`txn takes --${given} or lines, not both`);
  }
  cli.expect();
  if (given === undefined) {
    throw new UsageError(
      "txn takes --if, --then and --else, or lines from - or --file",
    );
  }
  return {
    if: flags.if.map(parseCondition),
    then: flags.then.map(parseOperation),
    else: flags.else.map(parseOperation),
  };
}

async function readClauses(file: string): Promise<Clauses> {
  const clauses: Clauses = { if: [], then: [], else: [] };
  for await (const [number, line] of readLines(streamOf(file))) {
    if (number > LINES_MAX) {
      throw new LineError(number, `more than ${LINES_MAX} lines`);
    }
    if (/^\s*(#|$)/.test(line)) continue;
    const [, name, text = ""] = line.match(/^\s*(\S+)\s+(.*?)\s*$/) ?? [];
    within(`${placeOf(file)}${number}`, () => {
      if (name === "if") clauses.if.push(parseCondition(text));
      else if (name === "then" || name === "else") {
        clauses[name].push(parseOperation(text));
      } else throw new UsageError("a line must start with if, then or else");
    });
  }
  if (Object.values(clauses).some(({ length }) => length > 0)) return clauses;
  const name = file === "-" ? "standard input" : file;
  throw new UsageError(`${name} has no line that starts with if, then or else`);
}

/** Calls `parse`, and puts `where` before the message of its usage error. */
function within<T>(where: string, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    throw new UsageError(`${where}: ${error.message}`);
  }
}

function refuse(why: string): never {
  throw new UsageError(why);
}

/**
 * Removes the double quotes of a word. Refuses other quotes, which would silently become part of
 * the word.
 */
function wordOf(text: string): string {
  if (!/^['‘’‚“”„]/.test(text)) return unquote(text);
  refuse(`${text} begins with a wrong quote; use straight double quotes`);
}

// ------------------------------------------------------------------ conditions

const RELATIONS: Readonly<Record<string, Relation>> = {
  "=": "equal",
  "==": "equal",
  "!=": "notEqual",
  "<": "less",
  ">": "greater",
};

/**
 * Matches a condition, such as `version(key) = 0`, `exists(key)` or
 * `exists("a key (with parentheses)")`.
 */
const CONDITION_REGEXP =
  /^(\w+)\s*\(\s*("(?:[^"\\]|\\.)*"|[^")]*?)\s*\)\s*(?:([=!<>]+)\s*(.*))?$/s;

const ATTRIBUTES =
  "version, createRevision, modRevision, value, lease, exists or missing";

/** @throws {UsageError} which quotes the condition. */
export function parseCondition(text: string): Compare {
  return within(`condition ${text}`, () => {
    const [, attribute = "", quoted = "", sign, right = ""] =
      text.trim().match(CONDITION_REGEXP) ??
        refuse(
          "expected a form like version(KEY) = 0, value(KEY) = TEXT or exists(KEY)",
        );
    const key = keyOf(wordOf(quoted) || refuse("the key is missing"));
    if (attribute === "exists" || attribute === "missing") {
      if (sign !== undefined) refuse(`${attribute}(KEY) takes no comparison`);
      const relation = attribute === "exists" ? "greater" : "equal";
      return { key, version: 0, relation };
    }
    if (sign === undefined) refuse("a comparison is missing: = != < >");
    const relation = RELATIONS[sign] ??
      refuse(`unknown comparison ${sign}; use = != < or >`);
    return { key, relation, ...compared(attribute, wordOf(right.trim())) };
  });
}

function compared(attribute: string, text: string) {
  const number = () =>
    /^[0-9]{1,15}$/.test(text)
      ? Number(text)
      : refuse(`${text || "an empty value"} is not a whole number`);
  if (attribute === "version") return { version: number() };
  if (attribute === "createRevision") return { createRevision: number() };
  if (attribute === "modRevision") return { modRevision: number() };
  if (attribute === "value") return { value: text };
  if (attribute === "lease") {
    return { lease: text === "0" ? 0n : parseLeaseId(text, "lease(KEY)") };
  }
  refuse(`unknown attribute ${attribute}; use ${ATTRIBUTES}`);
}

// ------------------------------------------------------------------ operations

/** A quoted word with its escapes, or anything up to the next whitespace. */
const WORD_REGEXP = /"(?:[^"\\]|\\.)*"(?!\S)|\S+/gs;

/** @throws {UsageError} which quotes the operation. */
export function parseOperation(text: string): ParsedOperation {
  return within(`operation ${text}`, () => {
    const [name = "", ...tokens] = text.match(WORD_REGEXP) ?? [];
    const problem = name
      ? `unknown operation ${name}`
      : "the operation is missing";
    const definition = lookUp(OPERATIONS, resolveAlias(name, COMMANDS)) ??
      refuse(`${problem}; use ${Object.keys(OPERATIONS).join(", ")}`);
    const { flags = {} } = definition;
    const { words, given } = splitTokens(tokens, { name, flags });
    const forms = definition.usage.map(namesIn);
    const [first = "", second = ""] = words;
    if (words[0] === "" || !forms.some((names) => fits(words, names))) {
      const hint = words.length > forms[0]!.length
        ? '; quote text with spaces: "two words"'
        : "";
      refuse(`${name} takes ${namesText(forms[0]!)}${hint}`);
    }
    const values = parseFlags(flags, given);
    return { operation: definition.parse([first, second], values), definition };
  });
}

/** Separates words from flags. A quoted token is never a flag, and neither is a negative number. */
function splitTokens(
  tokens: string[],
  { name, flags }: { name: string; flags: Flags },
) {
  const tokenOf = (token: string) =>
    /^"(?!(?:[^"\\]|\\.)*"$)/s.test(token)
      ? refuse(`${token} has an unclosed quote`)
      : wordOf(token);
  const words: string[] = [];
  const given = new Map<string, string[]>();
  for (let token; (token = tokens.shift()) !== undefined;) {
    if (!/^--./.test(token)) {
      words.push(tokenOf(token));
      continue;
    }
    const flag = lookUp(flags, token.slice(2)) ??
      refuse(`${name} has no option ${token}`);
    const value = flag.placeholder ? tokens.shift() : "true";
    given.set(token.slice(2), [
      tokenOf(value ?? refuse(`${token} takes a value`)),
    ]);
  }
  return { words, given };
}

/**
 * The command `index`: lists, creates, queries and drops the secondary indexes of a database.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { attemptText, DkvError } from "../../base/errors.ts";
import { counted, printable } from "../../base/text.ts";
import type { Client } from "../../client/client.ts";
import type { FieldValue, IndexDefinition } from "../../client/index_query.ts";
import type { IndexInfo } from "../../client/indexes.ts";
import { toBytes } from "../../client/keys.ts";
import { bytesField } from "../../client/result.ts";
import {
  stateText,
  typedFields,
  typedValueJson,
} from "../../proto/formats/index_text.ts";
import { encodeValue } from "../../proto/formats/index_value.ts";
import { parseExactly } from "../../proto/formats/json_text.ts";
import { unwrap } from "../../proto/formats/json_wrappers.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { EXIT, notFound, UsageError } from "../exit.ts";
import {
  defined,
  invalid,
  number,
  repeated,
  toggle,
  valued,
} from "../flags.ts";
import { type Actions, formsOf, type Invocation } from "../invocation.ts";
import { STATE_FLAGS } from "../selection.ts";
import { oneLine, ProgressBar, red, table } from "../terminal.ts";
import { printEntries } from "./keys.ts";

/** How often `create` asks for the progress of the build. */
const POLL_MS = 200;

const FLAGS = {
  prefix: valued("P", "the index covers the keys that start with P", String),
  fields: valued(
    "A,B",
    "create, drop, query: paths into the JSON values; default: NAME",
    typedFields,
  ),
  unique: toggle("create, drop, query: no two records have the same values"),
  "no-wait": toggle("create: return while the index is being built"),
  equals: repeated("VALUE", "query: the value of a field; repeat it for more"),
  from: valued("VALUE", "query: the lowest value of the next field", valueOf),
  to: valued("VALUE", "query: the end of that range, exclusive", valueOf),
  reverse: toggle("query: sort in descending order"),
  limit: number("query: stop after N results", { min: 1 }),
  count: toggle("query: print only the number of results"),
  "keys-only": toggle("query: omit values"),
  revision: number("query: read the index as it was at revision N"),
  serializable: STATE_FLAGS.serializable,
  ...DATABASE_FLAGS,
};

type Cli = Invocation<typeof FLAGS>;
type Action = (cli: Cli, name: string) => Promise<number | void>;

const ACTIONS: Actions<Action> = {
  "[list] [--prefix P]": list,
  "create NAME --prefix P [--fields A,B] [--unique]": create,
  "query NAME --prefix P [--equals VALUE] [--from VALUE] [--to VALUE]": query,
  "drop NAME --prefix P": drop,
};

export const index = command({
  ...formsOf(ACTIONS),
  about: "find JSON values by their fields",
  details: [
    "An index sorts the JSON objects below a prefix by some of their fields, such as email or profile.city. The store updates it with every write. create waits until the index is built; if a unique index finds duplicates, it fails and names them. list prints each index with its state and its number of entries.",
    `query prints records in the order of the index. --equals selects by the first fields, and --from and --to by the next field. A VALUE is JSON, such as 25, '"25"' or '{"$date":"2026-12-25T10:15:00Z"}'; any other word is a text. The exit code is 1 if there is nothing to print.`,
    "drop keeps the records. A program that declares the index creates it again at its next query or start; until then, nothing refuses duplicates. If several indexes have the same prefix and name, choose with --fields and --unique.",
  ],
  examples: [
    `dkv put people/ann '{"city":"Oslo","age":31}'`,
    "dkv index create place --prefix people/ --fields city,age",
    "dkv index list",
    "dkv index query place --prefix people/ --equals Oslo --from 18",
    "dkv index drop place --prefix people/",
  ],
  synonyms: ["indexes", "query"],
  flags: FLAGS,
  run(cli) {
    const [action, [name]] = cli.action(ACTIONS);
    return action(cli, name);
  },
});

/** The index that the arguments name. With only a name, any fields match. */
function indexOf({ flags, words }: Cli, name: string): IndexDefinition {
  const { prefix, unique, fields = unique ? [name] : undefined } = flags;
  if (prefix !== undefined) return { prefix, name, fields, unique };
  throw new UsageError(
    `index ${words[0]} takes --prefix P; --prefix= stands for all keys`,
  );
}

/** @throws {UsageError} for a value that no index can have, such as an array. */
function valueOf(word: string, flag: string): FieldValue {
  const json = parseExactly(typedValueJson(word));
  const value = unwrap(json) ?? json;
  if (encodeValue(json) !== null && !Number.isNaN(value)) {
    return value as FieldValue;
  }
  throw invalid(
    flag,
    "a text, a number, a boolean, null, a date or an id",
    word,
  );
}

async function list(cli: Cli) {
  const { prefix, serializable } = cli.flags;
  await using client = await connect(cli);
  const indexes = await client.indexes.list({ prefix, serializable });
  if (indexes.length === 0) return notFound("There are no indexes");
  if (cli.isJson) {
    for (const info of indexes) await cli.print(jsonOf(info), "");
    return;
  }
  const rows = indexes.map((info) => [
    printable(toBytes(info.prefix)),
    info.name,
    info.fields.join(","),
    info.unique ? "yes" : "no",
    stateText(info),
    String(info.entries),
  ]);
  const headings = ["PREFIX", "NAME", "FIELDS", "UNIQUE", "STATE", "ENTRIES"];
  const failures = indexes.flatMap(({ error }) =>
    error === undefined ? [] : [red(oneLine(attemptText(error)))]
  );
  await cli.out.line([...table(headings, rows), ...failures].join("\n"));
}

async function create(cli: Cli, name: string) {
  cli.refuse(["serializable"], "requires list or query");
  const definition = indexOf(cli, name);
  await using client = await connect(cli);
  let info = await client.indexes.create(definition, { wait: false });
  if (!cli.flags["no-wait"]) info = await followBuild(client, info);
  const text = info.state === "ready"
    ? `index ${name} is ready, with ${
      counted(info.entries, "entry", "entries")
    }`
    : `index ${name} is being built; dkv index list shows the progress`;
  await cli.print(jsonOf(info), text);
}

/**
 * Shows the progress of a build until it ends. The build doesn't depend on this process, so Ctrl-C
 * only ends the wait.
 *
 * @throws {DkvError} the error of the build; INDEX_NOT_FOUND if somebody drops the index
 */
async function followBuild(
  client: Client,
  started: IndexInfo,
): Promise<IndexInfo> {
  const { prefix, name, fields, unique } = started;
  const progress = new ProgressBar("building");
  let info: IndexInfo | undefined = started;
  try {
    while (info?.state === "building") {
      progress.update(info.entries, info.progress / 100);
      await delay(POLL_MS);
      info = (await client.indexes.list({ prefix, name })).find((other) =>
        other.unique === unique && other.fields.join() === fields.join()
      );
    }
  } finally {
    progress.end();
  }
  if (info?.state === "ready") return info;
  const text = `The index ${name} was dropped during its build`;
  throw info?.error ?? new DkvError("INDEX_NOT_FOUND", text);
}

async function query(cli: Cli, name: string) {
  const { from, to, reverse, limit, revision, serializable } = cli.flags;
  const definition = indexOf(cli, name);
  const filter = {
    equals: cli.flags.equals.map((word) => valueOf(word, "--equals")),
    range: defined({ start: from, end: to }),
    ...defined({ revision, serializable }),
  };
  if (cli.flags.count) {
    cli.refuse(["limit", "reverse", "keys-only"], "has no effect on --count");
  }
  await using client = await connect(cli);
  if (cli.flags.count) {
    const count = await client.indexes.count(definition, filter);
    return await cli.print({ count }, String(count));
  }
  const options = { ...filter, reverse, limit };
  const entries = client.indexes.query(definition, options);
  const keysOnly = cli.flags["keys-only"];
  const count = await printEntries(cli, { entries, keysOnly });
  return count > 0 ? EXIT.done : EXIT.notFound;
}

async function drop(cli: Cli, name: string) {
  cli.refuse(["serializable"], "requires list or query");
  const definition = indexOf(cli, name);
  await using client = await connect(cli);
  await client.indexes.drop(definition);
  await cli.print({ name }, `index ${name} dropped`);
}

/** The object that `--json` prints for an index. */
function jsonOf({ prefix, error, ...fields }: IndexInfo): object {
  return {
    ...bytesField("prefix", toBytes(prefix)),
    ...fields,
    error: error && { code: error.code, message: attemptText(error) },
  };
}

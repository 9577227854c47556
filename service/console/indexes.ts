/**
 * The indexes on the page Keys: a list for the open prefix, and a query of the selected index. The
 * page loads this module only when it shows a folder or no selection.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useState } from "preact/hooks";
import { hasCode } from "../../base/errors.ts";
import { prefixEnd } from "../../base/latin1.ts";
import { formatCount } from "../../base/text.ts";
import {
  stateText,
  typedFields,
  typedValueJson,
} from "../../proto/formats/index_text.ts";
import type { Database } from "../../proto/generated/console.ts";
import {
  type Index,
  INDEXES_METHODS,
  type IndexInfo,
  type IndexRange,
} from "../../proto/generated/console_data.ts";
import {
  type Action,
  actionButton,
  type Answers,
  commandLine,
} from "./action.ts";
import { type Bytes, call, callOwner, inTurn, shardsOf } from "./api.ts";
import {
  bytesOf,
  commandText,
  keyText,
  keyView,
  keyWord,
  lineOf,
} from "./display.ts";
import { hrefWith, selectionHref } from "./location.ts";
import { entryRow, PAGE_ROWS, Records } from "./records.ts";
import {
  badge,
  card,
  cardOf,
  grid,
  labeled,
  type PageProps,
  tags,
  useLoad,
} from "./view.ts";

const { a, button, code, div, form, input, p, select, option } = tags;
const { CreateIndexes, DropIndex, ListIndexes, Query } = INDEXES_METHODS;

/** The list shows at most this many indexes. A longer prefix leads to the others. */
const SHOWN_INDEXES_MAX = 100;
const POLL = { everyMs: 2000 };
const TONES = { ready: "good", building: "warn", failed: "bad" } as const;

export type IndexesProps = PageProps & { readonly prefix: Bytes };

/** The shards that may have an index whose prefix begins with `prefix`. */
function shardsWith(database: Database, prefix: Bytes): string[] {
  return shardsOf(database, { start: prefix, end: prefixEnd(prefix) });
}

/** Identifies an index in the URL. */
function idOf({ prefix, name, fields, unique }: Index): Bytes {
  return prefix + bytesOf(JSON.stringify([name, fields, unique]));
}

/** The indexes whose prefix begins with `prefix`, from all shards. */
async function listIndexes(
  { database, prefix, isStale: serializable }: IndexesProps,
  signal: AbortSignal,
): Promise<IndexInfo[]> {
  const lists = shardsWith(database, prefix).map(async (database) => {
    const found: IndexInfo[] = [];
    let cursor = "";
    do {
      const request = { prefix, cursor, serializable };
      const page = await inTurn(() =>
        call(ListIndexes, request, { database, signal })
      );
      found.push(...page.indexes);
      ({ cursor } = page);
    } while (cursor !== "" && found.length <= SHOWN_INDEXES_MAX);
    return found;
  });
  // A shard refuses the list if it has no index that the user may read.
  const none = (error: unknown) =>
    hasCode(error, "PERMISSION_DENIED") ? [] : Promise.reject(error);
  const all = await Promise.all(lists.map((list) => list.catch(none)));
  return all.flat().sort((a, b) => idOf(a.index) < idOf(b.index) ? -1 : 1);
}

export function Indexes(props: IndexesProps): ComponentChildren {
  const { database, prefix, isStale, parameters } = props;
  const load = (signal: AbortSignal) => listIndexes(props, signal);
  const loaded = useLoad(load, [prefix, isStale], POLL);
  const shardOf = (index: Index) => shardsWith(database, index.prefix)[0]!;
  const tools = actionButton("New index", createAction(database, prefix), "");
  const list = cardOf({ title: "Indexes", tools }, loaded, (all) => {
    const shown = all.slice(0, SHOWN_INDEXES_MAX);
    const rows = shown.map((info) => rowOf(info, shardOf(info.index)));
    const headings = ["Index", "Fields", "State", "#Entries", "_Actions"];
    const none = "No index has this prefix, or a longer prefix.";
    return [
      grid(headings, rows, { none }),
      all.length > shown.length &&
      p({ class: "note" }, "Open a folder to see further indexes."),
      shown.map(({ error }) => error && p({ class: "banner" }, error.message)),
    ];
  });
  const key = parameters["index"];
  const { index } = loaded.data?.find(({ index }) => idOf(index) === key) ?? {};
  return [
    list,
    index &&
    div(
      { class: "wide" },
      h(QueryCard, { key, index, shard: shardOf(index), isStale, parameters }),
    ),
  ];
}

function rowOf(info: IndexInfo, shard: string): ComponentChildren[] {
  const { index, state, entries } = info;
  const link = a(
    { href: hrefWith({ index: idOf(index), start: undefined }) },
    index.name,
  );
  return [
    [keyView(index.prefix), " ", state === "ready" ? link : index.name],
    [code(null, index.fields.join(", ")), " ", index.unique && badge("unique")],
    badge(stateText(info), TONES[state]),
    formatCount(entries),
    actionButton("Drop", dropAction(index, shard)),
  ];
}

/** The command `dkv index` for one index, with further options. */
function indexCommand(
  verb: string,
  { prefix, name, fields, unique }: Index,
  options: Parameters<typeof commandText>[2],
): string {
  return commandText("index", [verb, name], {
    prefix: keyWord(prefix),
    fields: fields.join() !== name && fields.join(),
    unique,
    ...options,
  });
}

function createAction(database: Database, prefix: Bytes): Action {
  const shown = lineOf(prefix);
  const indexOf = (answer: Answers): Index => ({
    prefix: bytesOf(answer("Prefix")),
    name: answer("Name"),
    fields: typedFields(answer("Fields") || answer("Name")),
    unique: answer("Unique") === "yes",
  });
  return {
    title: "New index",
    verb: "Create",
    about:
      "Fields are paths into the JSON values, such as customer, address.city. By default, the name is the only field. Programs can go on writing during the build.",
    questions: [
      {
        name: "Prefix",
        value: bytesOf(shown) === prefix ? shown : "",
        isOptional: true,
      },
      { name: "Name" },
      { name: "Fields", isOptional: true },
      { name: "Unique", kind: ["no", "yes"] },
    ],
    command: (answer) =>
      indexCommand("create", indexOf(answer), { database: database.name }),
    async run(answer) {
      const index = indexOf(answer);
      const { indexes: [info] } = await callOwner(
        CreateIndexes,
        { indexes: [index] },
        { database: shardsWith(database, index.prefix)[0]!, key: index.prefix },
      );
      if (info?.error) throw new Error(info.error.message);
      // The list has only the indexes of the open prefix.
      if (index.prefix.startsWith(prefix)) return;
      location.assign(selectionHref("folder", index.prefix));
    },
  };
}

function dropAction(index: Index, database: string): Action {
  const keys = index.prefix === "" ? "all keys" : keyText(index.prefix);
  const effect = index.unique ? "Duplicates are then accepted. " : "";
  return {
    title: `Drop the index ${index.name}`,
    verb: "Drop",
    about:
      `This removes the index of ${keys}, but no records. ${effect}A program that declares the index creates it again.`,
    isDestructive: true,
    confirmation: index.name,
    command: () => indexCommand("drop", index, { database }),
    run: async () =>
      void await callOwner(DropIndex, { index }, {
        database,
        key: index.prefix,
      }),
  };
}

/** What the user has entered into the form of a query. An empty text selects all values. */
interface Filter {
  /** One text for each field. */
  readonly equals: readonly string[];
  readonly from: string;
  readonly to: string;
  readonly reverse: boolean;
}

interface QueryProps {
  readonly index: Index;
  /** The database or shard with the index. */
  readonly shard: string;
  readonly isStale: boolean;
  readonly parameters: PageProps["parameters"];
}

function QueryCard(props: QueryProps): VNode {
  const { index } = props;
  const [filter, setFilter] = useState<Filter>({
    equals: [],
    from: "",
    to: "",
    reverse: false,
  });
  const onSubmit = (event: Event) => {
    event.preventDefault();
    const entered = new FormData(event.target as HTMLFormElement);
    const equals = entered.getAll("equals").map(String);
    location.assign(hrefWith({ start: undefined }));
    setFilter({
      equals: equals.slice(0, equals.findLastIndex(Boolean) + 1),
      from: String(entered.get("from")),
      to: String(entered.get("to")),
      reverse: entered.get("order") === "descending",
    });
  };
  const field = (title: string, name: string) =>
    div({ class: "field" }, labeled(title, input({ name, spellcheck: false })));
  const orders = ["ascending", "descending"].map((text) => option(null, text));
  return card(
    `Query ${index.name}`,
    null,
    form(
      { class: "bar fields", onSubmit },
      index.fields.map((path) => field(`${path} equals`, "equals")),
      field("Next field from", "from"),
      field("Up to, exclusive", "to"),
      labeled("Order", select({ name: "order" }, orders)),
      button({ class: "primary" }, "Find"),
    ),
    p(
      { class: "note" },
      `A value is JSON, such as 25, "25" or {"$date":"2026-12-25T10:15:00Z"}. Anything else is a text.`,
    ),
    h(Results, { ...props, key: JSON.stringify(filter), filter }),
  );
}

function rangeOf(index: Index, { equals, from, to }: Filter): IndexRange {
  const gap = equals.indexOf("");
  if (gap >= 0) {
    const text = `Enter ${
      index.fields[gap]
    }, too: the index sorts by it first.`;
    throw new Error(text);
  }
  return {
    index,
    equals: equals.map(typedValueJson),
    start: from === "" ? undefined : typedValueJson(from),
    end: to === "" ? undefined : typedValueJson(to),
  };
}

/** One page of the results of a query. */
function Results(
  { index, shard: database, isStale, filter, parameters }: QueryProps & {
    filter: Filter;
  },
): ComponentChildren {
  const { equals, from, to, reverse } = filter;
  const { start: cursor = "" } = parameters;
  const load = async (signal: AbortSignal) => {
    const range = rangeOf(index, filter);
    const page = { limit: PAGE_ROWS, cursor, serializable: isStale };
    const { entries, positions, more } = await call(Query, {
      range,
      reverse,
      ...page,
    }, { database, signal });
    return { rows: entries.map(entryRow), next: more ? positions.at(-1)! : "" };
  };
  const command = indexCommand("query", index, {
    equals,
    from: from !== "" && from,
    to: to !== "" && to,
    reverse,
    database,
  });
  const page = useLoad(load, [cursor, isStale]);
  const records = h(Records, {
    page,
    start: cursor,
    folder: "",
    summary: "",
    none: "No record matches.",
  });
  return [records, commandLine(command)];
}

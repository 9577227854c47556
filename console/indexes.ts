/**
 * The indexes on the console's page Keys (`keys.ts`): a list for the open prefix, the columns that
 * they sort, and a query of the selected index.
 *
 * An _index of words_ is for text search. A _partial_ index has only the records that meet its
 * conditions. An _inherited_ index is one tenant's part of a declaration for all tenants.
 *
 * @module
 */

import { type ComponentChildren, h } from "preact";
import { fromLatin1 } from "../base/encoding/latin1.ts";
import { missingFieldsText } from "../client/indexes/missing_fields.ts";
import { formatCount } from "../base/encoding/text.ts";
import { hasCode } from "../base/errors.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import type { IndexInfo } from "../client/indexes/indexes.ts";
import {
  fieldText,
  hasWords,
  isPath,
  parseField,
  pathOfField,
  sortFieldsOf,
  wordsField,
} from "../proto/formats/index_field.ts";
import {
  CONDITION_FORM,
  optionTexts,
  stateText,
  typedCondition,
  typedFields,
} from "../proto/formats/index_text.ts";
import {
  EVERY_TENANT,
  isDeclaration,
  shownPath,
} from "../proto/formats/tenant.ts";
import { type Action, actionButton } from "./action.ts";
import { type Bytes, node, prefixRange } from "./api.ts";
import {
  indexCommand,
  keyText,
  keyView,
  lineOf,
  utf8BytesOf,
} from "./display.ts";
import {
  fromDefinition,
  type Index,
  type Order,
  orderOf,
  toDefinition,
} from "./index_form.ts";
import { currentPlace, href, hrefWith, selectionHref } from "./location.ts";
import { isOfDenoKv, isPartial } from "./prefixes.ts";
import type { Answers } from "./questions.ts";
import { QueryCard } from "./query.ts";
import type { Sorting } from "./records.ts";
import {
  ACTIONS_COLUMN,
  badge,
  cardOf,
  grid,
  type Loaded,
  note,
  numberColumn,
  type PageProps,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, code, div, p } = tags;

/** The list shows at most this many indexes. A longer prefix leads to the others. */
const SHOWN_INDEXES_MAX = 100;
const POLL = { everyMs: 2000 };
const TONES = { ready: "good", building: "warn", failed: "bad" } as const;

export type IndexesProps = PageProps & {
  readonly prefix: Bytes;
  readonly indexes: Loaded<ListedIndex[]>;
};

export type ListedIndex = IndexInfo & { readonly index: Index };

/** Identifies an index in the URL. */
function idOf(index: Index): Bytes {
  const { prefix, name, fields, unique } = index;
  const parts = [name, fields, unique, ...optionTexts(index)];
  return prefix + utf8BytesOf(JSON.stringify(parts));
}

/** The URL of a new query of the index with this id; without an id, of the open folder. */
function queryHref(index?: Bytes, order?: Order): string {
  const { prefix, search, folder } = currentPlace().parameters;
  return href("keys", { prefix, search, folder, index, order });
}

/** The indexes whose prefix begins with `prefix`, from all shards. */
export async function listIndexes(
  { database, prefix, allowStale }: {
    database: string;
    prefix: Bytes;
    allowStale: boolean;
  },
  signal: AbortSignal | undefined,
): Promise<ListedIndex[]> {
  const { indexes } = await node.client(database);
  // The list is refused if it has no index that the user may read.
  const none = (error: unknown) =>
    hasCode(error, "PERMISSION_DENIED") ? [] : Promise.reject(error);
  const all = await indexes.list({
    prefix: fromLatin1(prefix),
    allowStale,
    signal,
  }).catch(none);
  return all.map((info) => ({ ...info, index: fromDefinition(info) })).sort((
    a,
    b,
  ) => idOf(a.index) < idOf(b.index) ? -1 : 1);
}

/** Polls the indexes of the open prefix, unless the page shows a key instead. */
export function useIndexes(
  props: PageProps & { prefix: Bytes },
): Loaded<ListedIndex[]> {
  const isShown = props.parameters["key"] === undefined;
  const { database: { name: database }, prefix, isStale: allowStale } = props;
  const load = async (signal: AbortSignal) =>
    isShown ? await listIndexes({ database, prefix, allowStale }, signal) : [];
  return useLoad(load, [prefix, allowStale, isShown], POLL);
}

/**
 * The columns by which the records of a prefix can be sorted: the first field of each index with
 * exactly that prefix. A partial index doesn't count, because a click would hide records, and an
 * index of words is for searches.
 */
export function sortableColumns(
  { data = [] }: Loaded<ListedIndex[]>,
  prefix: Bytes,
): Sorting {
  const usable = data.filter(({ index, state, where }) =>
    state === "ready" && index.prefix === prefix && where === undefined &&
    !hasWords(index)
  );
  return new Map(
    usable.map(({ index }) => {
      const first = index.fields[0]!;
      return [pathOfField(first), {
        href: queryHref(idOf(index), orderOf(first)),
      }];
    }),
  );
}

/** Links to the queries of the open folder's indexes, and to the filter that needs no index. */
export function FilterLinks(
  { prefix, indexes }: IndexesProps,
): ComponentChildren {
  if (isOfDenoKv(prefix)) {
    return note(
      "The console can't filter or index the values of Deno KV, because they aren't JSON. Search finds their keys.",
    );
  }
  const links = (indexes.data ?? [])
    .filter(({ index, state }) => state === "ready" && index.prefix === prefix)
    .map(({ index }) =>
      a(
        { href: queryHref(idOf(index)) },
        `${hasWords(index) ? "Search" : "Filter by"} ${index.name}`,
      )
    );
  const { parameters } = currentPlace();
  const scan = hrefWith({ field: parameters["field"] ?? "" });
  return div(
    { class: "tools" },
    links,
    a({ href: scan }, "Filter by any field"),
  );
}

export function IndexList(
  { database, prefix, indexes }: IndexesProps,
): ComponentChildren {
  const tools = !isOfDenoKv(prefix) &&
    actionButton("New index", createAction(database, prefix), "");
  return cardOf({ title: "Indexes", tools }, indexes, (all) => {
    const shown = all.slice(0, SHOWN_INDEXES_MAX);
    const rows = shown.map((info) => indexRow(info, database));
    const headings = [
      "Index",
      "Fields",
      "State",
      numberColumn("Entries"),
      ACTIONS_COLUMN,
    ];
    const none = "There are no indexes for this folder or its subfolders.";
    return [
      grid(headings, rows, { none }),
      all.length > shown.length &&
      p(
        { class: "note" },
        "There are more indexes than this list can show. Open a folder to see only its indexes.",
      ),
      shown.some(({ index }) => isDeclaration(index.prefix)) &&
      p(
        { class: "note" },
        "An index with the prefix */ covers every tenant. To query it, open the folder of one tenant.",
      ),
      shown.map(({ error }) => error && p({ class: "banner" }, error.message)),
    ];
  });
}

/** The query of the index that the URL selects. */
export function SelectedQuery(props: IndexesProps): ComponentChildren {
  const { indexes, parameters: { index: key } } = props;
  // After an error, the last list still serves, so that the form keeps what the user has typed.
  if (indexes.data === undefined) return when(indexes, () => null);
  const { index } = indexes.data.find(({ index }) => idOf(index) === key) ?? {};
  if (index === undefined) {
    const closer = a({ href: queryHref() }, "Close the query");
    return p(
      { class: "state" },
      "This folder doesn't have the selected index. Somebody may have dropped it. ",
      closer,
    );
  }
  const sortable = sortableColumns(indexes, index.prefix);
  return h(QueryCard, { ...props, key, index, sortable });
}

function indexRow(
  info: ListedIndex,
  database: DatabaseInfo,
): ComponentChildren[] {
  const { index, state, entries, isInherited } = info;
  const isDeclared = isDeclaration(index.prefix);
  const hasQuery = state === "ready" && !isDeclared;
  const link = a({ href: queryHref(idOf(index)) }, index.name);
  const options = [...index.unique ? ["unique"] : [], ...optionTexts(index)];
  if (isDeclared) options.push("all tenants");
  if (isInherited) options.push("inherited");
  return [
    [keyView(shownPath(index.prefix)), " ", hasQuery ? link : index.name],
    [
      code(null, sortFieldsOf(index).map(fieldText).join(", ")),
      options.map((text) => [" ", badge(text)]),
    ],
    badge(stateText(info), TONES[state]),
    formatCount(entries),
    !isInherited && actionButton("Drop", dropAction(index, database)),
  ];
}

/**
 * The `fields` of the new index: the field for its words first, if it has one, and then the fields
 * that sort it. Without the latter, an index of words sorts by key.
 */
function fieldsOf(answer: Answers): string[] {
  const words = answer("Words").trim();
  const list = answer("Fields") || (words ? "" : answer("Name"));
  const sorted = list ? typedFields(list).map(parseField) : [];
  return words ? [wordsField(typedFields(words)), ...sorted] : sorted;
}

/** Throws for a prefix with neighbours, and for an index that exists and hasn't failed. */
async function checkNew(
  index: Index,
  { database, signal }: { database: string; signal: AbortSignal },
): Promise<void> {
  if (isPartial(index.prefix)) {
    const text = keyText(shownPath(index.prefix));
    throw new Error(
      `End the prefix with / or :, because ${text} also selects keys such as ${text}0. If you mean those too, use the command line with --partial.`,
    );
  }
  const place = { database, prefix: index.prefix, allowStale: false };
  const same = (await listIndexes(place, signal))
    .find((other) => idOf(other.index) === idOf(index));
  if (same === undefined || same.state === "failed") return;
  throw new Error("This index exists already, so nothing was changed.");
}

function createAction(database: DatabaseInfo, prefix: Bytes): Action {
  const shown = lineOf(prefix);
  const conditionsOf = (answer: Answers) =>
    answer("Conditions").split("\n").filter((line) => line.trim()).map(
      typedCondition,
    );
  const indexOf = (answer: Answers): Index => ({
    prefix: (answer("In every tenant") === "yes" ? EVERY_TENANT : "") +
      utf8BytesOf(answer("Prefix")),
    name: answer("Name"),
    fields: fieldsOf(answer),
    unique: answer("Unique") === "yes",
    ignoreCase: answer("Ignore case") === "yes" || undefined,
    where: conditionsOf(answer).filter((condition) => condition !== null),
  });
  return {
    title: "New index",
    verb: "Create",
    needs: { database: database.name, some: prefixRange(prefix) },
    about:
      "An index finds and sorts JSON records by their fields. Separate several fields with commas, as in customer, address.city. A field with a minus, such as -score, sorts downwards. If you enter no fields, the name of the index is its field. To search texts by their words, enter their fields under Words, as in subject, body; the other fields then sort the results. To index only some records, enter conditions such as deletedAt=null, one per line; a record must meet them all. For an index in every tenant, leave the tenant out of the prefix: member/ then covers acme/member/ and so on. Programs can keep writing while the index is built.",
    questions: [
      {
        name: "Prefix",
        value: utf8BytesOf(shown) === prefix ? shown : "",
        isOptional: true,
        ifEmpty: "all keys",
      },
      { name: "Name" },
      { name: "Fields", isOptional: true },
      { name: "Words", isOptional: true },
      { name: "Unique", kind: ["no", "yes"] },
      { name: "Ignore case", kind: ["no", "yes"] },
      { name: "Conditions", kind: "lines", isOptional: true },
      { name: "In every tenant", kind: ["no", "yes"] },
    ],
    command: (answer) =>
      indexCommand("create", indexOf(answer), { database: database.name }),
    async run(answer, { signal }) {
      if (conditionsOf(answer).includes(null)) {
        throw new Error(`Write each condition as ${CONDITION_FORM}.`);
      }
      const paths = typedFields(answer("Words"));
      if (
        answer("Words").trim() &&
        !paths.every(isPath)
      ) {
        throw new Error(
          "Write the Words as fields with commas, such as subject, body.",
        );
      }
      const index = indexOf(answer);
      const kv = await node.client(database.name);
      await checkNew(index, { database: database.name, signal });
      await kv.indexes.create(toDefinition(index), { wait: false });
      const missing = await missingFieldsText(kv, toDefinition(index));
      if (missing !== null) {
        return p(null, `The index was created, but ${missing}.`);
      }
      // The list has only the indexes of the open prefix.
      if (index.prefix.startsWith(prefix)) return;
      location.assign(
        selectionHref(
          "folder",
          isDeclaration(index.prefix) ? "" : index.prefix,
        ),
      );
    },
  };
}

function dropAction(index: Index, database: DatabaseInfo): Action {
  const keys = index.prefix === ""
    ? "all keys"
    : keyText(shownPath(index.prefix));
  const effect = index.unique
    ? "Without this unique index, programs can store duplicates. "
    : "";
  return {
    title: `Drop the index ${index.name}`,
    verb: "Drop",
    needs: { database: database.name, all: prefixRange(index.prefix) },
    about:
      `This removes the index of ${keys}, and keeps the records. ${effect}If a program still declares the index, that program will create it again.`,
    isDestructive: true,
    confirmation: index.name,
    wayBack: "The records are still there, so you can create it again.",
    command: () => indexCommand("drop", index, { database: database.name }),
    async run() {
      const { indexes } = await node.client(database.name);
      await indexes.drop(toDefinition(index));
    },
  };
}

/**
 * The query of an index on the console's page Keys: its form, its records, and deleting them. The
 * URL holds the fields of the form.
 *
 * The form has a box "equals" for each field of the index, and no field can be skipped. The box "is
 * one of" applies to the first field without such an exact value. "Starts with" and the bounds
 * apply to the first field that neither has used, which also sorts the records. Delete goes in
 * batches, stops when it is cancelled, and deletes nothing if the query now finds more than twice
 * the confirmed number. An index of words, which is for text search, also has the box Search, whose
 * matches can't be deleted.
 *
 * @module
 */

import { h, type VNode } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { counted } from "../base/encoding/text.ts";
import type { IndexFilter } from "../client/operations/index_query.ts";
import { History } from "../client/history.ts";
import { LowLevel } from "../client/low_level.ts";
import {
  hasWords,
  pathOfField,
  sortFieldsOf,
} from "../proto/formats/index_field.ts";
import { readingText } from "../proto/formats/index_text.ts";
import {
  type Action,
  actionButton,
  type ActionContext,
  commandLine,
  type Progress,
} from "./action.ts";
import { keysIn, node, prefixRange } from "./api.ts";
import { indexCommand, keyView } from "./display.ts";
import {
  type Index,
  type Order,
  orderOf,
  toDefinition,
  typedValue,
} from "./index_form.ts";
import { BATCH_TIMEOUT_MS } from "./last_change.ts";
import { hrefWith, selectionHref } from "./location.ts";
import { countOf, pageOf, type Query } from "./query_reads.ts";
import { Records, type Sorting, treeLink } from "./records.ts";
import { textOf, useUrlForm } from "./url_form.ts";
import {
  card,
  isNarrow,
  labeled,
  note,
  type PageProps,
  tags,
  useLoad,
} from "./view.ts";
import { finishedView, wayBackOfDelete } from "./way_back.ts";

const {
  button,
  details,
  div,
  form,
  input,
  option,
  select,
  summary,
  textarea,
} = tags;

const HINT =
  `Fill in the boxes from left to right. The boxes after "equals" apply to the first field of the index for which no earlier box has a value. Type 25 for a number, "25" for a text, and 2026-12-25T10:15:00Z for a date. Ordinary words need no quotes. null also finds the records that lack the field.`;

const SEARCH_HINT =
  "A search finds the records that have all its words, and ignores case and accents. The last word may be a beginning.";

const ORDERS: readonly Order[] = ["ascending", "descending"];

export interface QueryProps extends PageProps {
  readonly index: Index;
  /** The columns that any index of these records can sort. */
  readonly sortable: Sorting;
}

/** What the user has entered, as the options of `dkv index query`. False is an empty field. */
interface Words {
  readonly equals: readonly string[];
  readonly "any-of": readonly string[];
  readonly "starts-with": string | false;
  readonly from: string | false;
  readonly gt: string | false;
  readonly to: string | false;
  readonly lte: string | false;
  /** Only for an index of words. */
  readonly search: string | false;
}

/** The words of the query that the URL holds. */
function wordsOf({ index, parameters }: QueryProps): Words {
  return wordsIn(index, (name) => textOf(parameters, name));
}

/** `boxText` returns the text in the box with this name. */
function wordsIn(index: Index, boxText: (name: string) => string): Words {
  const equals = sortFieldsOf(index).map((_, at) => boxText(`equals${at}`));
  return {
    equals: equals.slice(0, equals.findLastIndex(Boolean) + 1),
    "any-of": boxText("anyOf").split(/\r?\n/).filter(Boolean),
    "starts-with": boxText("startsWith") || false,
    from: boxText("from") || false,
    gt: boxText("gt") || false,
    to: boxText("to") || false,
    lte: boxText("lte") || false,
    search: hasWords(index) && (boxText("search").trim() || false),
  };
}

/** The table and the deletion both use this filter, so that they select the same records. */
function filterOf(props: QueryProps): IndexFilter {
  const words = wordsOf(props);
  const { equals, "any-of": anyOf, "starts-with": startsWith } = words;
  const { from, gt, to, lte } = words;
  if (from && gt) throw new Error(`Fill in "at least" or "above", not both.`);
  if (to && lte) throw new Error(`Fill in "at most" or "below", not both.`);
  const skipped =
    sortFieldsOf(props.index).map(pathOfField)[equals.indexOf("")];
  if (skipped !== undefined) {
    throw new Error(
      `Enter a value for ${skipped}, too. The index sorts by ${skipped} first, so a query can't skip that field.`,
    );
  }
  return {
    equals: equals.map(typedValue),
    ...anyOf.length > 0 && { anyOf: anyOf.map(typedValue) },
    ...startsWith && { startsWith },
    range: {
      ...from && { start: typedValue(from) },
      ...gt && { gt: typedValue(gt) },
      ...to && { end: typedValue(to) },
      ...lte && { lte: typedValue(lte) },
    },
  };
}

function queryOf(props: QueryProps): Query {
  return {
    index: toDefinition(props.index),
    filter: filterOf(props),
    search: wordsOf(props).search || null,
    allowStale: props.isStale,
  };
}

function hasFilter(words: Words): boolean {
  return Object.values(words).flat().some(Boolean);
}

/** The number of fields that "equals" and "is one of" select by. */
function selectingFields(words: Words): number {
  return words.equals.length + Math.min(1, words["any-of"].length);
}

/**
 * The field that sorts the table, which follows the fields of "equals" and "is one of"; undefined
 * if the keys do. The order in the URL and in the form is the order of that column's values.
 */
function sortOf(
  props: QueryProps,
): { field: string | undefined; order: Order; reverse: boolean } {
  const field = sortFieldsOf(props.index)[selectingFields(wordsOf(props))];
  const inIndex = field === undefined ? "ascending" : orderOf(field);
  const order = ORDERS.find((order) => order === props.parameters["order"]) ??
    inIndex;
  return { field, order, reverse: order !== inIndex };
}

/**
 * A click on the column that sorts the table reverses the order. Other indexes are offered only if
 * they have the same records.
 */
function querySorting(props: QueryProps): Sorting {
  const { index, sortable } = props;
  const words = wordsOf(props);
  const sorting = new Map(hasFilter(words) || index.where ? [] : sortable);
  const { field, order } = sortOf(props);
  if (field === undefined) return sorting;
  return sorting.set(pathOfField(field), {
    order,
    href: hrefWith({
      order: order === "descending" ? "ascending" : "descending",
      start: undefined,
    }),
  });
}

export function QueryCard(props: QueryProps): VNode {
  const { index, database: { name: database }, isStale, parameters } = props;
  const { start = "", order } = parameters;
  const words = wordsOf(props);
  const { reverse } = sortOf(props);
  const page = useLoad(async (signal) => {
    const query = { ...queryOf(props), signal };
    return pageOf(await node.client(database), { ...query, reverse, start });
  }, [words, reverse, start, isStale]);
  const { data: count = 0 } = useLoad(async (signal) => {
    return countOf(await node.client(database), { ...queryOf(props), signal });
  }, [words, isStale]);
  // After a click on a column, and in a narrow window, the form would only push the records down.
  const [open] = useState(() =>
    !isNarrow() && (order === undefined || hasFilter(words))
  );
  return card(
    [
      treeLink(),
      index.prefix
        ? keyView(index.prefix, selectionHref("folder", index.prefix))
        : "All records",
      ` by ${index.name}`,
    ],
    count > 0 && !words.search &&
      actionButton("Delete", deleteAction(props, count), ""),
    details(
      { class: "filter", open },
      summary(null, "Filter"),
      h(QueryForm, props),
      hasWords(index) && note(SEARCH_HINT),
      sortFieldsOf(index).length > 0 && note(HINT),
    ),
    h(Records, {
      page,
      start,
      folder: "",
      summary: count > 0 ? `The query finds ${counted(count, "record")}.` : "",
      none: noMatchText(words),
      sorting: querySorting(props),
    }),
    commandLine(indexCommand("query", index, { ...words, reverse, database })),
  );
}

/**
 * The text for a query that has found nothing. It says as which types the values were read, because
 * a wrong type is the likely cause.
 */
function noMatchText(
  { "starts-with": _, search: __, ...words }: Words,
): string {
  const values = Object.values(words).flat().filter((word) => word !== false);
  return values.length === 0
    ? "No record matches."
    : `No record matches. ${readingText(values)}.`;
}

function QueryForm(props: QueryProps): VNode {
  const { index, parameters } = props;
  // The labels name the field to which a box applies, which depends on the boxes before it.
  const [typed, setTyped] = useState(wordsOf(props));
  useLayoutEffect(() => setTyped(wordsOf(props)), [parameters]);
  const onInput = ({ currentTarget }: Event) => {
    const boxes = new FormData(currentTarget as HTMLFormElement);
    setTyped(wordsIn(index, (name) => String(boxes.get(name) ?? "")));
  };
  const paths = sortFieldsOf(index).map(pathOfField);
  const listed = paths[typed.equals.length] ?? "Next field";
  const ranged = paths[selectingFields(typed)] ?? "Next field";
  const shared = (name: string) => (
    { name, defaultValue: textOf(parameters, name), spellcheck: false }
  );
  const field = (title: string, control: VNode) =>
    div({ class: "field" }, labeled(title, control));
  const lines = { rows: 1, placeholder: "one per line" };
  const orders = ["", ...ORDERS].map((value) => {
    const state = {
      value,
      defaultSelected: value === (parameters["order"] ?? ""),
    };
    return option(state, value || "as in the index");
  });
  return form(
    { class: "bar fields query", onInput, ...useUrlForm(parameters) },
    hasWords(index) && field("Search for words", input(shared("search"))),
    paths.length > 0 &&
      [
        paths.map((path, at) =>
          field(`${path} equals`, input(shared(`equals${at}`)))
        ),
        field(
          `${listed} is one of`,
          textarea({ ...shared("anyOf"), ...lines }),
        ),
        field(`${ranged} starts with`, input(shared("startsWith"))),
        field(`${ranged} at least`, input(shared("from"))),
        field(`${ranged} above`, input(shared("gt"))),
        field(`${ranged} at most`, input(shared("lte"))),
        field(`${ranged} below`, input(shared("to"))),
      ],
    labeled("Order", select({ name: "order" }, orders)),
    button({ class: "primary" }, "Find"),
  );
}

/** `count` is the number of records that the user has been shown. */
function deleteAction(props: QueryProps, count: number): Action {
  const { index, database: { name: database } } = props;
  const words = wordsOf(props);
  const all = !hasFilter(words);
  const which = all
    ? `all records in the index ${index.name}`
    : "the records that the query finds, on all pages,";
  return {
    title: "Delete these records",
    verb: `Delete ${counted(count, "record")}`,
    needs: { database, all: prefixRange(index.prefix) },
    about:
      `This removes ${which} from the database ${database}. The records are deleted in batches. If you cancel, the remaining records stay.`,
    isDestructive: true,
    ...all && { confirmation: "all" },
    command: () => indexCommand("del", index, { ...words, all, database }),
    run: (_, context) => deleteRecords(props, { ...context, count }),
  };
}

/**
 * Deletes the records in batches, and offers a _way back_: a link to the page History with the
 * period of the delete, where the user can revert it. So it asks the history for the moment before
 * the first batch, and at the end for the time of the last change.
 */
async function deleteRecords(
  props: QueryProps,
  { count, report, signal }: ActionContext & { count: number },
) {
  const { index, database: { name: database } } = props;
  report({ done: "0 records deleted", wayBack: () => null });
  const kv = await node.client(database);
  const { indexes } = new LowLevel(kv);
  const definition = toDefinition(index);
  const options = { ...filterOf(props), signal };
  const now = await indexes.count(definition, options);
  if (now > 2 * count) {
    const found = counted(now, "record");
    throw new Error(
      `Nothing was deleted, because the query now finds ${found}, far more than you have confirmed. Close the dialog, and check the query again.`,
    );
  }
  const { prefix } = index;
  const [history, keys] = [new History(kv), keysIn(prefixRange(prefix))];
  const { nowMs: atMs, revision } = await history.bounds({ ...keys, signal });
  const progressAt = (deleted: number, untilMs?: number): Progress => ({
    done: `${counted(deleted, "record")} deleted`,
    // `isExact` is false if one more batch has an unknown outcome, and so may have deleted records.
    wayBack: (isExact) =>
      (deleted > 0 || !isExact) &&
      wayBackOfDelete({ database, prefix, atMs, revision, untilMs }),
  });
  report(progressAt(0));
  const { deleted } = await indexes.delete(definition, {
    ...options,
    timeoutMs: BATCH_TIMEOUT_MS,
    onProgress: (deleted) => report(progressAt(deleted)),
  });
  // The records are deleted, so a failure to find the end must not look like a failed delete.
  const last = await history.lastChange(keys).catch(() => null);
  return finishedView(progressAt(deleted, last?.timeMs ?? undefined));
}

/**
 * The query of an index on the console's page Keys: its form, its records, and deleting them. The
 * URL holds the fields of the form.
 *
 * The form has a box "equals" for each field of the index, and no field can be skipped. The box "is
 * one of" applies to the first field without such an exact value. "Starts with" and the bounds
 * apply to the first field that neither has used, which also sorts the records. Delete goes in
 * batches, stops when it is cancelled, and deletes nothing if the query now finds more than twice
 * the confirmed number. An index of words, which is for text search, has the box Search and filters
 * on any field, and no Delete.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { counted } from "../base/encoding/text.ts";
import type { IndexFilter } from "../client/operations/index_query.ts";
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
import { node, prefixRange } from "./api.ts";
import { indexCommand, keyView } from "./display.ts";
import { conditionOf, type FieldFilter, filterWord } from "./field_filter.ts";
import { filterRows, filtersOf, lacksField } from "./filter_form.ts";
import {
  type Index,
  type Order,
  orderOf,
  toDefinition,
  typedValue,
} from "./index_form.ts";
import { BATCH_TIMEOUT_MS } from "./last_change.ts";
import { hrefWith, type Parameters, selectionHref } from "./location.ts";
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
import { beginPeriod, finishedView, wayBackOfDelete } from "./way_back.ts";

const {
  button,
  details,
  div,
  form,
  input,
  option,
  p,
  select,
  summary,
  textarea,
} = tags;

const BOXES_HINT =
  `Fill in the boxes from left to right. The boxes after "equals" apply to the first field of the index for which no earlier box has a value.`;
const TYPES_HINT =
  `Type 25 for a number, "25" for a text, and 2026-12-25T10:15:00Z for a date. Ordinary words need no quotes. null also finds the records that lack the field.`;

const SEARCH_HINT =
  "A search finds the records that have all its words, and ignores case and accents. The last word may be a beginning, unless a space follows it.";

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
    // The parameter `search` belongs to the tree of keys.
    search: hasWords(index) && (boxText("words") || false),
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

/** The filters on any field, which only an index of words has. */
function fieldFiltersOf({ index, parameters }: QueryProps): FieldFilter[] {
  return hasWords(index) ? filtersOf(parameters) : [];
}

function queryOf(props: QueryProps): Query {
  if (hasWords(props.index) && lacksField(props.parameters)) {
    throw new Error(
      "A filter has a value, but no field. Enter the field, or remove the value.",
    );
  }
  return {
    index: toDefinition(props.index),
    filter: filterOf(props),
    search: wordsOf(props).search || undefined,
    conditions: fieldFiltersOf(props).map(conditionOf),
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
  const isNarrowed = hasFilter(words) || fieldFiltersOf(props).length > 0;
  const sorting = new Map(isNarrowed || index.where ? [] : sortable);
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
  const { start = "" } = parameters;
  const [words, filters] = [wordsOf(props), fieldFiltersOf(props)];
  const inputs = [words, filters, lacksField(parameters), isStale];
  const { reverse } = sortOf(props);
  const page = useLoad(async (signal) => {
    const query = { ...queryOf(props), signal };
    return pageOf(await node.client(database), { ...query, reverse, start });
  }, [inputs, reverse, start]);
  const { data: { count = 0, remarks = [] } = {} } = useLoad(async (signal) => {
    return countOf(await node.client(database), { ...queryOf(props), signal });
  }, inputs);
  return card(
    [
      treeLink(),
      index.prefix
        ? keyView(index.prefix, selectionHref("folder", index.prefix))
        : "All records",
      ` by ${index.name}`,
    ],
    count > 0 && !hasWords(index) &&
      actionButton("Delete", deleteAction(props, count), ""),
    h(QueryForm, props),
    remarks.map((text) => p({ class: "banner" }, text)),
    h(Records, {
      page,
      start,
      folder: "",
      summary: count > 0 ? `The query finds ${counted(count, "record")}.` : "",
      none: noMatchText(words, filters),
      sorting: querySorting(props),
    }),
    // `filterWord` throws for a filter that the query has refused.
    page.data &&
      commandLine(
        indexCommand("query", index, {
          ...words,
          filter: filters.map(filterWord),
          reverse,
          database,
        }),
      ),
  );
}

/**
 * The text for a query that has found nothing. It says as which types the values were read, because
 * a wrong type is the likely cause.
 */
function noMatchText(
  { "starts-with": _, search: __, ...words }: Words,
  filters: readonly FieldFilter[],
): string {
  const values = Object.values(words).flat().filter((word) => word !== false)
    .concat(
      filters.flatMap(({ comparison, word }) =>
        comparison === "contains" ? [] : word
      ),
    );
  return values.length === 0
    ? "No record matches."
    : `No record matches. ${readingText(values)}.`;
}

function QueryForm(props: QueryProps): VNode {
  const { index, parameters } = props;
  const words = wordsOf(props);
  // The labels name the field to which a box applies, which depends on the boxes before it.
  const [typed, setTyped] = useState(words);
  useLayoutEffect(() => setTyped(words), [parameters]);
  const onInput = ({ currentTarget }: Event) => {
    const boxes = new FormData(currentTarget as HTMLFormElement);
    setTyped(wordsIn(index, (name) => String(boxes.get(name) ?? "")));
  };
  const isSearch = hasWords(index);
  const isFiltered = hasFilter({ ...words, search: false }) ||
    fieldFiltersOf(props).length > 0;
  // Open boxes push the records down. They aren't worth that in a narrow window, after a click on a
  // column, or below the box of a search.
  const [open] = useState(() =>
    !isNarrow() &&
    (isFiltered || (!isSearch && parameters["order"] === undefined))
  );
  const find = () => button({ class: "primary" }, "Find");
  const search = input({ ...boxOf(parameters, "words"), type: "search" });
  return form(
    { class: "query", onInput, ...useUrlForm(parameters) },
    isSearch && [
      div({ class: "bar fields" }, field("Search for words", search), find()),
      note(SEARCH_HINT),
    ],
    details(
      { class: "filter", open },
      summary(null, isSearch && isFiltered ? "Filter (in use)" : "Filter"),
      isSearch && filterRows(parameters),
      div({ class: "bar fields" }, indexBoxes(props, typed), find()),
      note(
        sortFieldsOf(index).length > 0
          ? `${BOXES_HINT} ${TYPES_HINT}`
          : TYPES_HINT,
      ),
    ),
  );
}

/** The attributes of the box for a parameter of the URL. */
function boxOf(parameters: Parameters, name: string) {
  return { name, defaultValue: textOf(parameters, name), spellcheck: false };
}

function field(title: string, control: VNode): VNode {
  return div({ class: "field" }, labeled(title, control));
}

/** The boxes for the fields of the index, and for the order. */
function indexBoxes(
  { index, parameters }: QueryProps,
  typed: Words,
): ComponentChildren {
  const paths = sortFieldsOf(index).map(pathOfField);
  const listed = paths[typed.equals.length] ?? "Next field";
  const ranged = paths[selectingFields(typed)] ?? "Next field";
  const box = (title: string, name: string) =>
    field(title, input(boxOf(parameters, name)));
  const lines = { rows: 1, placeholder: "one per line" };
  const orders = ["", ...ORDERS].map((value) => {
    const state = {
      value,
      defaultSelected: value === (parameters["order"] ?? ""),
    };
    return option(state, value || "as in the index");
  });
  return [
    paths.length > 0 && [
      paths.map((path, at) => box(`${path} equals`, `equals${at}`)),
      field(
        `${listed} is one of`,
        textarea({ ...boxOf(parameters, "anyOf"), ...lines }),
      ),
      box(`${ranged} starts with`, "startsWith"),
      box(`${ranged} at least`, "from"),
      box(`${ranged} above`, "gt"),
      box(`${ranged} at most`, "lte"),
      box(`${ranged} below`, "to"),
    ],
    labeled("Order", select({ name: "order" }, orders)),
  ];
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
 * Deletes the records in batches, and offers their way back (`way_back.ts`).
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
  const endPeriod = await beginPeriod(
    { database, prefix: index.prefix },
    signal,
  );
  const progressAt = (deleted: number): Progress => ({
    done: `${counted(deleted, "record")} deleted`,
    // `isExact` is false if one more batch has an unknown outcome, and so may have deleted records.
    wayBack: async (isExact) =>
      (deleted > 0 || !isExact) && wayBackOfDelete(await endPeriod()),
  });
  report(progressAt(0));
  const { deleted } = await indexes.delete(definition, {
    ...options,
    timeoutMs: BATCH_TIMEOUT_MS,
    onProgress: (deleted) => report(progressAt(deleted)),
  });
  return await finishedView(progressAt(deleted));
}

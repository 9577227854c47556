/**
 * Shows the records of a folder (a prefix) or of a query as a table on the console's page Keys,
 * with a column for each field, page by page.
 *
 * A page has 25 rows and up to 200 columns, and changes only on Refresh. A click opens a row, and
 * so do the arrow keys with Enter. A subfolder, or a value that is no JSON object, has one cell
 * across all columns. In a folder, a value above 512 KiB shows only its size. The column Expiry
 * appears if a record of the page has a TTL or a lease.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { counted } from "../base/encoding/text.ts";
import type { Entry } from "../client/calls/result.ts";
import type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
import { type Bytes, toShown } from "./api.ts";
import { keyText, preview } from "./display.ts";
import { Expiry } from "./expiry.ts";
import { href, hrefWith, selectionHref } from "./location.ts";
import { cellLine, cellOf, fieldsOf } from "./record_text.ts";
import { badge, empty, type Loaded, note, reload, tags, when } from "./view.ts";

const { a, button, code, div, span, table, tbody, td, th, thead, tr } = tags;

export const PAGE_ROWS = 25;
/** Records that use ids as the names of fields would otherwise make thousands of columns. */
const COLUMNS_MAX = 200;

export interface Row {
  readonly kind: "key" | "folder";
  readonly key: Bytes;
  /** 0n for a folder, and for a key that doesn't expire. */
  readonly lease: LeaseOrDeadline;
  /** The JSON of each field, or a text that spans all columns. */
  readonly content: ReadonlyMap<string, string> | string;
}

export interface RowPage {
  readonly rows: readonly Row[];
  /** Where the next page starts; empty after the last page. */
  readonly next: Bytes;
}

export function entryRow(stored: Entry): Row {
  const entry = toShown(stored);
  const fields = fieldsOf(entry.value);
  const content = fields?.size ? fields : preview(entry);
  return { kind: "key", key: entry.key, lease: entry.lease, content };
}

/** By field: where a click on its column leads, and its order if it sorts the table now. */
export type Sorting = ReadonlyMap<
  string,
  { readonly href: string; readonly order?: "ascending" | "descending" }
>;

export interface RecordsProps {
  readonly page: Loaded<RowPage>;
  /** Where the page starts, which is the parameter `start` of the URL. */
  readonly start: Bytes;
  /** The table leaves this prefix out of its keys. */
  readonly folder: Bytes;
  /** The text above the table. */
  readonly summary: string;
  /** The text for a page without rows. */
  readonly none: string;
  readonly sorting: Sorting;
}

export function Records(
  { page, start, folder, summary, none, sorting }: RecordsProps,
): ComponentChildren {
  /**
   * By the start of a page, the start of the page before it. A node's response only says where the
   * next page starts.
   */
  const [earlier] = useState(() => new Map<Bytes, Bytes>());
  const { rows = [], next = "" } = page.data ?? {};
  if (next !== "") earlier.set(next, start);
  const shown = useMemo(
    () => rows.length > 0 ? tableOf(rows, { folder, sorting }) : empty(none),
    [page.data, none, JSON.stringify([...sorting])],
  );
  const back = start === "" || earlier.has(start) ? "Previous" : "First";
  return [
    div(
      { class: "buttons pages" },
      note(summary),
      button({ class: "quiet", onClick: reload }, "Refresh"),
      pageButton(back, start === "" ? null : earlier.get(start) ?? ""),
      pageButton("Next", next || null),
    ),
    when(page, () => shown),
  ];
}

/**
 * Without a `start`, the button does nothing. It isn't `disabled`, because it would then lose the
 * focus.
 */
function pageButton(name: string, start: Bytes | null): VNode {
  const onClick = () =>
    start !== null && location.assign(hrefWith({ start: start || undefined }));
  const state = { "aria-disabled": start === null };
  return button({ class: "quiet", ...state, onClick }, `${name} page`);
}

interface Column {
  readonly name: string;
  /** Aligns a column that has only numbers and nulls to the right. */
  readonly class: "number" | undefined;
}

function tableOf(
  rows: readonly Row[],
  { folder, sorting }: Pick<RecordsProps, "folder" | "sorting">,
): ComponentChildren {
  const records = rows.map(({ content }) => content)
    .filter((content) => typeof content !== "string");
  const names = [...new Set(records.flatMap((fields) => [...fields.keys()]))];
  const columns = names.slice(0, COLUMNS_MAX).map((name): Column => {
    const values = records.map((fields) => fields.get(name) ?? "null").filter((
      json,
    ) => json !== "null");
    const isNumeric = values.length > 0 &&
      values.every((json) => cellOf(json).kind === "number");
    return { name, class: isNumeric ? "number" : undefined };
  });
  const headings = columns.map((column) => heading(column, sorting));
  const hasExpiry = rows.some(({ lease }) => lease !== 0n);
  const head = tr(
    null,
    th(null, "Key"),
    hasExpiry && th({ class: "expiry" }, "Expiry"),
    headings.length > 0 ? headings : th(null, "Value"),
  );
  const body = rows.map((row) => rowView(row, { columns, folder, hasExpiry }));
  const further = names.length - columns.length;
  return [
    div(
      { class: "scrolls records", tabIndex: 0, onKeyDown: moveFocus },
      table({ "aria-label": "Records" }, thead(null, head), tbody(null, body)),
    ),
    further > 0 &&
    note(`Open the records to see ${counted(further, "further field")}.`),
  ];
}

function heading({ name, ...style }: Column, sorting: Sorting): VNode {
  const text = cellLine(name) || '""';
  // In an index, a name with a dot is the path of a nested field, and not this column.
  const sort = name.includes(".") ? undefined : sorting.get(name);
  if (sort === undefined) return th(style, text);
  const onClick = () => location.assign(sort.href);
  return th(
    { ...style, "aria-sort": sort.order ?? "none" },
    button({ class: "quiet", title: `Sort by ${text}`, onClick }, text),
  );
}

/** Leads from a table back to the tree, in a window that has the tree below the table. */
export function treeLink(): VNode {
  return span(
    { class: "narrow" },
    a({ href: href("keys") }, "All keys"),
    " / ",
  );
}

function rowView(
  { kind, key, lease, content }: Row,
  { columns, folder, hasExpiry }: {
    columns: readonly Column[];
    folder: Bytes;
    hasExpiry: boolean;
  },
): VNode {
  const href = selectionHref(kind, key);
  const name = keyText(key, folder) || "(this prefix)";
  const onClick = ({ target }: Event) => {
    // A drag that selects a value for copying also ends with a click.
    const isSelecting = getSelection()?.isCollapsed === false;
    if (!isSelecting && !(target as Element).closest("a")) {
      location.assign(href);
    }
  };
  return tr(
    { onClick },
    th({ scope: "row" }, a({ href, title: name }, code(null, name))),
    hasExpiry && expiryCell(lease),
    typeof content === "string"
      ? td(
        { class: "whole", colSpan: columns.length || 1 },
        code(null, content),
      )
      : columns.map((column) => cellView(column, content.get(column.name))),
  );
}

function expiryCell(lease: LeaseOrDeadline): VNode {
  if (lease === 0n) return td(null);
  const cell = { class: "expiry", "data-heading": "Expiry" };
  return td(cell, badge(h(Expiry, { lease })));
}

/** The cell of a missing field is empty. */
function cellView({ name, ...style }: Column, json: string | undefined): VNode {
  if (json === undefined) return td(null);
  const { kind, text } = cellOf(json);
  const cell = { ...style, "data-heading": cellLine(name) };
  const value = { "data-kind": kind, title: text };
  return td(cell, code(value, text));
}

/** The arrow keys for up and down move the focus from row to row. */
function moveFocus(event: KeyboardEvent): void {
  const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  if (step === undefined) return;
  const box = event.currentTarget as Element;
  const links = Array.from(box.querySelectorAll("a"));
  const next = links[links.findIndex((link) => link === event.target) + step];
  if (next === undefined) return;
  event.preventDefault();
  next.focus();
}

/**
 * The web console's page Keys, with the tree of keys. The selected key, or the records of a folder
 * or a query, are beside the tree, and in a narrow window above it.
 *
 * A folder is a prefix that ends in `/` or `:`, or the first elements of a key of Deno KV. It shows
 * its exact number of keys. A size with `~` is estimated from its first keys. The tree and the open
 * key follow changes within two seconds, and the results of a search every 20 seconds.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { hasCode } from "../base/errors.ts";
import { fromLatin1, prefixEnd, toLatin1 } from "../base/encoding/latin1.ts";
import { counted, formatCount } from "../base/encoding/text.ts";
import { Admin, type TreeNode } from "../client/admin.ts";
import type { Client, Entry, ListOptions } from "../client/client.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import { Users } from "../client/users.ts";
import { isLease } from "../proto/formats/deadline.ts";
import { folderRange } from "../proto/formats/folder.ts";
import { actionButton, IfAllowed } from "./action.ts";
import {
  type Bytes,
  keyRange,
  keysIn,
  node,
  type ShownEntry,
  toShown,
} from "./api.ts";
import { keyField, keyText, keyView } from "./display.ts";
import { Expiry } from "./expiry.ts";
import { filterOf } from "./filter_form.ts";
import {
  FilterLinks,
  type IndexesProps,
  IndexList,
  SelectedQuery,
  sortableColumns,
  useIndexes,
} from "./indexes.ts";
import {
  createAction,
  deleteFolderAction,
  deleteKeyAction,
  expireAction,
  renameAction,
} from "./key_actions.ts";
import { isOfDenoKv, partialPrefixNote } from "./prefixes.ts";
import { sizeText } from "./units.ts";
import { href, selectionHref } from "./location.ts";
import {
  entryRow,
  PAGE_ROWS,
  Records,
  type Row,
  type RowPage,
  treeLink,
} from "./records.ts";
import { ScanForm, ScanResults } from "./scan_view.ts";
import { session } from "./session.ts";
import { EDITED_BYTES_MAX, ValueEditor, ValueView } from "./value.ts";
import {
  badge,
  card,
  cardOf,
  empty,
  focus,
  type Loaded,
  note,
  type PageProps,
  quietButton,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, button, code, dd, div, dl, dt, li, p, section, span, ul } = tags;

/** A key or folder in the tree. */
type Item = Omit<TreeNode, "key"> & { readonly key: Bytes };

interface Query {
  readonly prefix: Bytes;
  readonly search?: Bytes;
  /** Default: the first page. */
  readonly start?: Bytes;
}

/** The table of a folder shows only the size of a larger value, and doesn't download it. */
const TABLE_VALUE_BYTES_MAX = 512 * 1024;
/**
 * How often the page looks for changes. A search reads through all keys, so it is repeated less
 * often.
 */
const POLL = { everyMs: 2000 };
const SEARCH_POLL = { everyMs: 20_000 };

function idOf({ isFolder, key }: Item): string {
  return `${isFolder}${key}`;
}

/** One page of a level of the tree, from all shards. `next` is empty after the last page. */
async function browse(
  { database, isStale }: Pick<PageProps, "database" | "isStale">,
  query: Query,
  signal: AbortSignal,
): Promise<{ nodes: Item[]; next: Bytes }> {
  const { prefix, search = "", start = "" } = query;
  const pages = new Admin(await node.client(database.name)).browse({
    prefix: fromLatin1(prefix),
    search: fromLatin1(search),
    start: fromLatin1(start),
    allowStale: isStale,
    signal,
  });
  const { nodes = [], next } = (await pages.next()).value ?? {};
  return {
    nodes: nodes.map((item) => ({ ...item, key: toLatin1(item.key) })),
    next: next ? toLatin1(next) : "",
  };
}

/**
 * Reads one key by a list. `get` would retry during an outage, while the page should show the error
 * at once, and `get` can't leave out the value.
 */
async function readEntry(
  kv: Client,
  { key, ...options }: ListOptions & { key: Bytes },
): Promise<Entry | null> {
  const entries = kv.list({ ...keysIn(keyRange(key)), ...options });
  return (await entries.next()).value ?? null;
}

/**
 * The folders and keys that the user's roles allow reading. The tree shows them as its top level if
 * the user may not browse the whole database. Their sizes are unknown, and are given as 0.
 */
async function permitted(
  { name }: DatabaseInfo,
  signal: AbortSignal,
): Promise<Item[]> {
  const users = new Users(await node.client(name), { signal });
  const { roles } = await users.list(session.user);
  const ranges = roles.flatMap(({ permissions }) => permissions)
    .filter(({ access, database }) =>
      access !== "write" && (database || "default") === name
    );
  const nodes = ranges.flatMap((range) => {
    const key = toLatin1(range.start);
    const end = range.end ? toLatin1(range.end) : "";
    const isFolder = end === prefixEnd(key);
    return isFolder || end === `${key}\0`
      ? { key, isFolder, keys: 0, bytes: 0, isEstimate: false, lease: 0n }
      : [];
  });
  return [...new Map(nodes.map((item) => [item.key, item])).values()];
}

export function Keys(props: PageProps): ComponentChildren {
  const { prefix = "", search = "", key, folder, index } = props.parameters;
  const open = { ...props, prefix: folder ?? prefix };
  const shown = { ...open, indexes: useIndexes(open) };
  // A new selection appears at the top, but the user may have made it further down.
  useEffect(() => void scrollTo(0, 0), [key, folder, index]);
  const keepsOthers = true;
  const fields = [
    keyField("Prefix", "prefix", { hint: "all keys", keepsOthers }),
    keyField("Search", "search", { hint: "part of a key", keepsOthers }),
    actionButton(
      "New key",
      createAction(props.database, folder ?? prefix),
      "primary",
    ),
  ];
  const top = h(Level, { ...props, prefix, search, isTop: true });
  const tree = section(
    { class: "card", "aria-label": "Tree" },
    div({ class: "bar fields" }, fields),
    div({ class: "tree" }, ul(null, top)),
  );
  if (key !== undefined) {
    const panel = h(KeyPanel, { ...props, key, selected: key });
    return div(
      { class: "columns browser" },
      tree,
      div({ class: "selection" }, panel),
    );
  }
  // A typed prefix counts as a folder, unless it only narrows a search.
  const isFolder = folder !== undefined || (search === "" && prefix !== "");
  const list = h(IndexList, shown);
  if (index === undefined && !isFolder) {
    const hint =
      "Select a key to see its value, or a folder to see its records.";
    return div(
      { class: "columns browser" },
      tree,
      list,
      p({ class: "note hint" }, hint),
    );
  }
  const table = index === undefined
    ? [h(FilterLinks, shown), h(FolderPanel, { ...shown, key: shown.prefix })]
    : h(SelectedQuery, shown);
  return div(
    { class: "columns browser with-table" },
    tree,
    div({ class: "selection" }, table, list),
  );
}

type LevelProps = PageProps & Query & { readonly isTop?: boolean };

/** One page of the children of a folder, and the next pages once the user asks for them. */
function Level(props: LevelProps): ComponentChildren {
  const { prefix, search = "", start = "", isTop, database, isStale } = props;
  const id = JSON.stringify([prefix, search]);
  // The `id` for which the user has clicked "Show more". Another prefix or search has another id,
  // and so shows only its first page.
  const [extended, extend] = useState("");
  const load = (signal: AbortSignal) =>
    browse(props, { prefix, search, start }, signal).catch(async (error) => {
      const isForbiddenTop = hasCode(error, "PERMISSION_DENIED") &&
        prefix + search === "" && session.user !== "";
      const nodes = isForbiddenTop ? await permitted(database, signal) : [];
      if (nodes.length === 0) throw error;
      return { nodes, next: "" };
    });
  const page = useLoad(load, [id, start, isStale], search ? SEARCH_POLL : POLL);
  if (page.error || !page.data) return li(null, when(page, () => null));
  const { nodes, next } = page.data;
  if (nodes.length === 0 && next === "") {
    const text = start !== ""
      ? "There are no more keys."
      : prefix + search !== ""
      ? "No key matches."
      : "This database has no keys yet.";
    return li(null, empty(text));
  }
  const parent = isTop ? "" : prefix;
  return [
    nodes.map((item) => h(Branch, { ...props, key: idOf(item), item, parent })),
    next !== "" &&
    (extended === id
      ? h(Level, { ...props, start: next })
      : li(null, quietButton("Show more", () => extend(id)))),
  ];
}

/** One key or folder in the tree, and the level below it if it is an open folder. */
function Branch(
  { item, parent, ...props }: LevelProps & { item: Item; parent: Bytes },
): VNode {
  const { key, folder } = props.parameters;
  const selected = key ?? folder ?? "";
  const hasSelection = item.isFolder && selected.startsWith(item.key);
  const [isOpen, setOpen] = useState(hasSelection);
  // A row of the table can select something within a closed folder.
  useEffect(() => setOpen((isOpen) => isOpen || hasSelection), [selected]);
  const name = keyText(item.key, parent) || "(this prefix)";
  const kind = item.isFolder ? "folder" : "key";
  const count = item.isFolder && item.keys > 0 && counted(item.keys, "key");
  const size = `${item.isEstimate ? "~" : ""}${sizeText(item.bytes)}`;
  const isCurrent = item.key === props.parameters[kind];
  const onClick = () => setOpen(!isOpen || !isCurrent);
  const row = a(
    {
      href: selectionHref(kind, item.key),
      "aria-current": isCurrent,
      ref: isCurrent ? reveal : null,
      ...item.isFolder && { "aria-expanded": isOpen, onClick },
    },
    code(null, name),
    item.lease !== 0n && badge(h(Expiry, item)),
    span({ class: "note count" }, count),
    span({ class: "note size" }, item.keys > 0 && size),
  );
  const below = { ...props, prefix: item.key, start: "", isTop: false };
  return li(null, row, isOpen && ul(null, h(Level, below)));
}

/** Scrolls the tree to its selected row. `scrollIntoView` would move the window, too. */
function reveal(row: HTMLElement | null): void {
  const tree = row?.closest(".tree");
  if (!row || !tree) return;
  const [inner, outer] = [
    row.getBoundingClientRect(),
    tree.getBoundingClientRect(),
  ];
  if (inner.top < outer.top || inner.bottom > outer.bottom) {
    tree.scrollTop += inner.top - outer.top;
  }
}

/**
 * Polls a key; the data is null while the key doesn't exist. A value may have megabytes, so each
 * poll fetches only the key's revision, and the value only if it has changed.
 */
function useEntry(
  key: Bytes,
  { database, allowStale }: { database: string; allowStale: boolean },
): Loaded<ShownEntry | null> {
  const last = useRef<ShownEntry | null>(null);
  const load = async (signal: AbortSignal) => {
    const kv = await node.client(database);
    const options = { key, allowStale, signal };
    if (last.current !== null) {
      const { value, modRevision } = last.current;
      const now = await readEntry(kv, { ...options, keysOnly: true });
      if (now?.modRevision === modRevision) return { ...toShown(now), value };
    }
    const entry = await readEntry(kv, options);
    return last.current = entry && toShown(entry);
  };
  return useLoad(load, [database], POLL);
}

function KeyPanel(
  { database: { name: database }, isStale, selected: key }: PageProps & {
    selected: Bytes;
  },
): VNode {
  /**
   * The entry that is being edited. Null before the first edit; false after an edit, which returns
   * the focus to the button "Edit".
   */
  const [edited, edit] = useState<ShownEntry | false | null>(null);
  const loaded = useEntry(key, { database, allowStale: isStale });
  const entry = loaded.data;
  const isLarge = (entry?.value.length ?? 0) > EDITED_BYTES_MAX;
  const ref = edited === false ? focus : null;
  const tools = [
    entry && !isLarge &&
    h(
      IfAllowed,
      { needs: { database, all: keyRange(key) } },
      button({ onClick: () => edit(entry), ref }, "Edit"),
    ),
    a({ class: "button", href: href("history", { key }) }, "History"),
    entry && [
      actionButton("TTL", expireAction(entry, database), ""),
      actionButton("Rename", renameAction(entry, database), ""),
      actionButton("Delete", deleteKeyAction(entry, database), ""),
    ],
  ];
  const title = keyView(key);
  const onClose = () => edit(false);
  if (edited) {
    return card(
      title,
      null,
      h(ValueEditor, { entry: edited, database, onClose }),
    );
  }
  return cardOf({ title, tools }, loaded, (entry) => {
    if (entry === null) {
      return empty(
        "This key doesn't exist. If it was deleted recently, you can find its old value under History.",
      );
    }
    const { lease } = entry;
    const expiry = isLease(lease) ? `lease ${lease}` : h(Expiry, { lease });
    const facts = Object.entries({
      Size: sizeText(entry.value.length),
      Version: formatCount(entry.version),
      Revision: String(entry.modRevision),
      Expiry: lease === 0n ? "never" : expiry,
    }).map(([name, text]) => div(null, dt(null, name), dd(null, text)));
    return [
      dl({ class: "facts" }, facts),
      h(ValueView, { entry }),
      isLarge && note("To change a value of this size, use dkv put --file."),
    ];
  });
}

/** One page of the keys and subfolders that are directly in a folder. */
async function folderRows(
  props: PageProps,
  query: Query,
  signal: AbortSignal,
): Promise<RowPage> {
  const { nodes, next } = await browse(props, query, signal);
  const kv = await node.client(props.database.name);
  const rowsOf = async (item: Item): Promise<Row[]> => {
    const { key, isFolder, keys, bytes, lease } = item;
    if (isFolder) {
      return [{
        kind: "folder",
        key,
        lease: 0n,
        content: `Folder with ${counted(keys, "key")}`,
      }];
    }
    if (bytes > TABLE_VALUE_BYTES_MAX) {
      return [{
        kind: "key",
        key,
        lease,
        content: `Value of ${sizeText(bytes)}`,
      }];
    }
    const entry = await readEntry(kv, {
      key,
      allowStale: props.isStale,
      signal,
    });
    return entry === null ? [] : [entryRow(entry)];
  };
  const rows = await Promise.all(nodes.slice(0, PAGE_ROWS).map(rowsOf));
  const first = nodes[PAGE_ROWS];
  return { rows: rows.flat(), next: first ? startOf(first) : next };
}

/**
 * Where the page of the table that begins with this item starts. A folder of Deno KV begins after
 * the key with the same bytes, which has its own row.
 */
function startOf({ key, isFolder }: Item): Bytes {
  return isFolder ? folderRange(key).start : key;
}

function FolderPanel(props: IndexesProps): VNode {
  const { database, isStale, prefix } = props;
  // The parameter `field` of the URL, even an empty one, opens the form that filters by a field.
  const hasForm = "field" in props.parameters && !isOfDenoKv(prefix);
  const filter = hasForm ? filterOf(props.parameters) : null;
  // A note replaces the button Delete for a prefix such as `user/1`, which also selects `user/10`.
  const refusal = partialPrefixNote(prefix, "delete");
  const load = async (signal: AbortSignal) => {
    const kv = await node.client(database.name);
    return kv.count({
      ...keysIn(folderRange(prefix)),
      allowStale: isStale,
      signal,
    });
  };
  const loaded = useLoad(load, [prefix, isStale], POLL);
  const { data: keys = 0 } = loaded;
  const tools = [
    a({ class: "button", href: href("history", { prefix }) }, "History"),
    a({ class: "button", href: href("live", { prefix }) }, "Live"),
    // Above a filtered table, this button would seem to delete only the records of the table.
    keys > 0 && filter === null && refusal === null &&
    actionButton("Delete", deleteFolderAction(prefix, { database, keys }), ""),
  ];
  return card(
    [treeLink(), keyView(prefix)],
    tools,
    keys > 0 && filter === null && refusal,
    hasForm && h(ScanForm, props),
    // The results of a filter don't need the count. So they stay on the page if the count fails,
    // for example because of the quota.
    filter === null
      ? when(loaded, (keys) => h(FolderTable, { ...props, keys }))
      : h(ScanResults, {
        ...props,
        key: JSON.stringify(filter),
        filter,
        keys: loaded.data,
      }),
  );
}

function FolderTable(
  props: IndexesProps & { keys: number },
): ComponentChildren {
  const { isStale, prefix, indexes, keys, parameters: { start = "" } } = props;
  const loadPage = (signal: AbortSignal) =>
    folderRows(props, { prefix, start }, signal);
  const page = useLoad(loadPage, [start, isStale]);
  const summary = `This folder has ${counted(keys, "key")}.`;
  const none = "There are no keys here.";
  const sorting = sortableColumns(indexes, prefix);
  return h(Records, { page, start, folder: prefix, summary, none, sorting });
}

/**
 * The page with the tree of keys. The selected key is beside the tree, and the records of a folder
 * or a query are below it.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { hasCode } from "../../base/errors.ts";
import { prefixEnd } from "../../base/latin1.ts";
import { counted, formatCount } from "../../base/text.ts";
import {
  denoKvParts,
  folderRange,
  joinFolders,
} from "../../proto/formats/folder.ts";
import { type Database, USERS_METHODS } from "../../proto/generated/console.ts";
import {
  type Entry,
  KEY_VALUE_METHODS,
  type Range,
  type TreeNode,
} from "../../proto/generated/console_data.ts";
import { type Action, actionButton, type Question } from "./action.ts";
import {
  type Bytes,
  call,
  callAcross,
  hasOneRevision,
  inTurn,
  keyRange,
  session,
  type ShardOptions,
  shardsOf,
  writeIf,
} from "./api.ts";
import {
  bytesOf,
  commandText,
  databaseOf,
  expiryText,
  keyField,
  keyOf,
  keyText,
  keyView,
  keyWord,
  lineOf,
} from "./display.ts";
import { sizeText } from "./units.ts";
import { href, selectionHref } from "./location.ts";
import {
  entryRow,
  PAGE_ROWS,
  Records,
  type Row,
  type RowPage,
} from "./records.ts";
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
const { Browse, Count, Delete, Get, List } = KEY_VALUE_METHODS;

interface Query {
  readonly prefix: Bytes;
  readonly search?: Bytes;
  /** Default: the first page. */
  readonly start?: Bytes;
}

const PAGE_NODES = 200;
/** The table of a folder shows only the size of a larger value, and doesn't download it. */
const TABLE_VALUE_BYTES_MAX = 512 * 1024;
/**
 * How often the page looks for changes. A search reads through all keys, so it is repeated less
 * often.
 */
const POLL = { everyMs: 2000 };
const SEARCH_POLL = { everyMs: 20_000 };

function idOf({ isFolder, key }: TreeNode): string {
  return `${isFolder}${key}`;
}

/** One page of a level of the tree, from all shards. `next` is empty after the last page. */
async function browse(
  { database, isStale }: Pick<PageProps, "database" | "isStale">,
  query: Query,
  signal: AbortSignal,
): Promise<{ nodes: TreeNode[]; next: Bytes }> {
  const pages = await Promise.all(
    shardsOf(database, folderRange(query.prefix)).map(async (database) => {
      let page = { nodes: [] as readonly TreeNode[], next: query.start ?? "" };
      do {
        const request = { ...query, start: page.next, allowStale: isStale };
        page = await inTurn(() => call(Browse, request, { database, signal }));
      } while (page.nodes.length === 0 && page.next !== "");
      return page;
    }),
  );
  // Merge the folders that several shards have listed. A folder without a `/`, such as `sess:`, has
  // keys in every shard.
  const parts = Map.groupBy(pages.flatMap(({ nodes }) => nodes), idOf);
  const nodes = Array.from(parts.values(), (all) => all.reduce(joinFolders))
    .sort((a, b) => a.key < b.key ? -1 : 1);
  // The merged page ends where the first of the shards' pages ends, or after `PAGE_NODES` nodes.
  // Beyond that point, the keys of some shard may be missing.
  const [next = ""] = [
    ...pages.map(({ next }) => next),
    nodes[PAGE_NODES]?.key ?? "",
  ].filter(Boolean).sort();
  return { nodes: nodes.filter(({ key }) => next === "" || key < next), next };
}

/**
 * The folders and keys that the user's roles allow reading. The tree shows them as its top level if
 * the user may not browse the whole database.
 */
async function permitted(
  { name }: Database,
  signal: AbortSignal,
): Promise<TreeNode[]> {
  const { user } = session;
  const { roles } = await call(USERS_METHODS.ListUsers, { user }, { signal });
  const ranges = roles.flatMap(({ permissions }) => permissions)
    .filter(({ access, database }) =>
      access !== "write" && (database || "default") === name
    );
  const nodes = ranges.flatMap(({ range: { start: key, end } }) => {
    const isFolder = end === prefixEnd(key);
    return isFolder || end === `${key}\0`
      ? { key, isFolder, keys: 0, bytes: 0, isEstimate: false, lease: 0n }
      : [];
  });
  return [...new Map(nodes.map((node) => [node.key, node])).values()];
}

export function Keys(props: PageProps): ComponentChildren {
  const { prefix = "", search = "", key, folder, index } = props.parameters;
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
    return div({ class: "columns browser" }, tree, panel);
  }
  // A typed prefix counts as a folder, unless it only narrows a search.
  const selected = folder ?? (search === "" && prefix || undefined);
  const hint = "Select a key to see its value, or a folder to see its records.";
  return div(
    { class: "columns browser" },
    tree,
    h(IndexCards, { ...props, prefix: folder ?? prefix }),
    index === undefined &&
      (selected === undefined ? p({ class: "note hint" }, hint) : div(
        { class: "wide" },
        h(FolderPanel, { ...props, key: selected, selected }),
      )),
  );
}

/** Loads the module for indexes after the tree, which most visits of this page are for. */
function IndexCards(props: PageProps & { prefix: Bytes }): ComponentChildren {
  const module = useLoad(() => import("./indexes.ts"), []);
  return when(module, ({ Indexes }) => h(Indexes, props));
}

type LevelProps = PageProps & Query & { readonly isTop?: boolean };

/** One page of the children of a folder, and the next pages once the user asks for them. */
function Level(props: LevelProps): ComponentChildren {
  const { prefix, search = "", start = "", isTop, database, isStale } = props;
  const id = JSON.stringify([prefix, search]);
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
      ? "That is all."
      : prefix + search !== ""
      ? "No key matches."
      : "This database has no keys yet.";
    return li(null, empty(text));
  }
  const parent = isTop ? "" : prefix;
  return [
    nodes.map((node) => h(Branch, { ...props, key: idOf(node), node, parent })),
    next !== "" &&
    (extended === id
      ? h(Level, { ...props, start: next })
      : li(null, quietButton("Show more", () => extend(id)))),
  ];
}

function Branch(
  { node, parent, ...props }: LevelProps & { node: TreeNode; parent: Bytes },
): VNode {
  const { key, folder } = props.parameters;
  const selected = key ?? folder ?? "";
  const hasSelection = node.isFolder && selected.startsWith(node.key);
  const [isOpen, setOpen] = useState(hasSelection);
  // A row of the table can select something within a closed folder.
  useEffect(() => setOpen((isOpen) => isOpen || hasSelection), [selected]);
  const name = keyText(node.key, parent) || "(this prefix)";
  const expiry = expiryText(node.lease);
  const kind = node.isFolder ? "folder" : "key";
  const count = node.isFolder && node.keys > 0 && counted(node.keys, "key");
  const size = `${node.isEstimate ? "~" : ""}${sizeText(node.bytes)}`;
  const isCurrent = node.key === props.parameters[kind];
  const onClick = () => setOpen(!isOpen || !isCurrent);
  const row = a(
    {
      href: selectionHref(kind, node.key),
      "aria-current": isCurrent,
      ref: isCurrent ? reveal : null,
      ...node.isFolder && { "aria-expanded": isOpen, onClick },
    },
    code(null, name),
    expiry && badge(expiry),
    span({ class: "note count" }, count),
    span({ class: "note size" }, node.keys > 0 && size),
  );
  const below = { ...props, prefix: node.key, start: "", isTop: false };
  return li(null, row, isOpen && ul(null, h(Level, below)));
}

/** Keeps the selected row in sight, because the tree gets shorter when a table appears. */
function reveal(row: HTMLElement | null): void {
  row?.scrollIntoView({ block: "nearest" });
}

/**
 * Polls a key; the data is null while the key doesn't exist. A value may have megabytes, so each
 * poll fetches only the key's revision, and the value only if it has changed.
 */
function useEntry(
  key: Bytes,
  { database, allowStale }: { database: string; allowStale: boolean },
): Loaded<Entry | null> {
  const last = useRef<Entry | null>(null);
  const load = async (signal: AbortSignal) => {
    const options = { database, signal };
    if (last.current !== null) {
      const { value, modRevision } = last.current;
      const list = { range: keyRange(key), keysOnly: true, allowStale };
      const [now] = (await call(List, list, options)).entries;
      if (now?.modRevision === modRevision) return { ...now, value };
    }
    const get = { key, allowStale };
    const { entry } = await call(Get, get, options);
    return last.current = entry;
  };
  return useLoad(load, [database], POLL);
}

function KeyPanel(
  { database, isStale, selected: key }: PageProps & { selected: Bytes },
): VNode {
  /**
   * The entry that is being edited. Null before the first edit; false after an edit, which returns
   * the focus to the button "Edit".
   */
  const [edited, edit] = useState<Entry | false | null>(null);
  const [shard = ""] = shardsOf(database, keyRange(key));
  const loaded = useEntry(key, { database: shard, allowStale: isStale });
  const entry = loaded.data;
  const isLarge = (entry?.value.length ?? 0) > EDITED_BYTES_MAX;
  const ref = edited === false ? focus : null;
  const tools = [
    entry && !isLarge && button({ onClick: () => edit(entry), ref }, "Edit"),
    a({ class: "button", href: href("history", { key }) }, "History"),
    entry && [
      actionButton("TTL", expireAction(entry, shard), ""),
      actionButton("Rename", renameAction(entry, shard), ""),
      actionButton("Delete", deleteKeyAction(entry, shard), ""),
    ],
  ];
  const title = keyView(key);
  const onClose = () => edit(false);
  if (edited) {
    return card(title, null, h(ValueEditor, { entry: edited, shard, onClose }));
  }
  return cardOf({ title, tools }, loaded, (entry) => {
    if (entry === null) {
      return empty("This key doesn't exist. Its history may still have it.");
    }
    const expiry = expiryText(entry.lease) || "never";
    const facts = Object.entries({
      Size: sizeText(entry.value.length),
      Version: formatCount(entry.version),
      Revision: String(entry.modRevision),
      Expiry: expiry === "lease" ? `lease ${entry.lease}` : expiry,
    }).map(([name, text]) => div(null, dt(null, name), dd(null, text)));
    return [
      dl({ class: "facts" }, facts),
      h(ValueView, { entry }),
      isLarge && note("To change a value of this size, use dkv put --file."),
    ];
  });
}

async function countKeys(
  range: Range,
  { allowStale = false, ...options }: ShardOptions & {
    allowStale?: boolean;
  },
): Promise<number> {
  const request = { range, allowStale };
  const counts = await callAcross(Count, request, { ...options, range });
  return counts.reduce((sum, { count }) => sum + count, 0);
}

/** One page of the keys and subfolders that are directly in a folder. */
async function folderRows(
  props: PageProps,
  query: Query,
  signal: AbortSignal,
): Promise<RowPage> {
  const { nodes, next } = await browse(props, query, signal);
  const rowsOf = async (node: TreeNode): Promise<Row[]> => {
    const { key, isFolder, keys, bytes } = node;
    if (isFolder) {
      return [{
        kind: "folder",
        key,
        content: `Folder with ${counted(keys, "key")}`,
      }];
    }
    if (bytes > TABLE_VALUE_BYTES_MAX) {
      return [{ kind: "key", key, content: `Value of ${sizeText(bytes)}` }];
    }
    const [database = ""] = shardsOf(props.database, keyRange(key));
    const get = { key, allowStale: props.isStale };
    const { entry } = await inTurn(() => call(Get, get, { database, signal }));
    return entry === null ? [] : [entryRow(entry)];
  };
  const rows = await Promise.all(nodes.slice(0, PAGE_ROWS).map(rowsOf));
  return { rows: rows.flat(), next: nodes[PAGE_ROWS]?.key ?? next };
}

function FolderPanel(props: PageProps & { selected: Bytes }): VNode {
  const { database, isStale, selected: prefix } = props;
  const { start = "" } = props.parameters;
  const loadPage = (signal: AbortSignal) =>
    folderRows(props, { prefix, start }, signal);
  const page = useLoad(loadPage, [start, isStale]);
  const range = folderRange(prefix);
  const shards = shardsOf(database, range);
  const load = (signal: AbortSignal) =>
    countKeys(range, { shards, allowStale: isStale, signal });
  const loaded = useLoad(load, [prefix, isStale], POLL);
  const { data: keys = 0 } = loaded;
  const tools = [
    a({ class: "button", href: href("history", { prefix }) }, "History"),
    a({ class: "button", href: href("live", { prefix }) }, "Live"),
    keys > 0 &&
    actionButton("Delete", deleteFolderAction(prefix, { database, keys }), ""),
  ];
  const summary = `This folder has ${counted(keys, "key")}.`;
  const none = "There are no keys here.";
  return cardOf(
    { title: keyView(prefix), tools },
    loaded,
    () => h(Records, { page, start, folder: prefix, summary, none }),
  );
}

const TTL: Question = {
  name: "TTL in seconds",
  kind: "number",
  isOptional: true,
};

function ttlMsOf(seconds: string): number | undefined {
  return Math.ceil(1000 * Number(seconds)) || undefined;
}

function createAction(database: Database, prefix: Bytes): Action {
  const shown = lineOf(prefix);
  return {
    title: "New key",
    verb: "Create",
    questions: [
      { name: "Key", value: bytesOf(shown) === prefix ? shown : "" },
      { name: "Value", kind: "lines", isOptional: true },
      TTL,
    ],
    command: (answer) =>
      commandText("put", [answer("Key"), answer("Value")], {
        ttl: answer(TTL.name) !== "" && `${answer(TTL.name)}s`,
        database: database.name,
      }),
    async run(answer) {
      const key = bytesOf(answer("Key"));
      const ttlMs = ttlMsOf(answer(TTL.name));
      const value = bytesOf(answer("Value"));
      const put = { type: "put", key, value, ttlMs } as const;
      await writeIf([{ key, version: 0 }], [put], {
        database: shardsOf(database, keyRange(key))[0]!,
        key,
        refusal: "This key already exists. Select it to edit its value.",
      });
      location.assign(selectionHref("key", key));
    },
  };
}

const CHANGED = "Somebody has changed this key since you opened this dialog.";

function expireAction({ key, modRevision }: Entry, database: string): Action {
  return {
    title: "Change the TTL",
    verb: "Change",
    about:
      "This replaces the TTL or the lease of the key. Without a TTL, the key never expires.",
    questions: [TTL],
    command(answer) {
      const time = answer(TTL.name) ? `${answer(TTL.name)}s` : "never";
      return commandText("expire", [keyWord(key), time], { database });
    },
    run(answer) {
      const ttlMs = ttlMsOf(answer(TTL.name));
      return writeIf([{ key, modRevision }], [
        { type: "modify", function: "touch", key, lease: 0n, ttlMs },
      ], { database, key, refusal: CHANGED });
    },
  };
}

function renameAction({ key, modRevision }: Entry, database: string): Action {
  const name = "New name";
  return {
    title: "Rename this key",
    verb: "Rename",
    about: "The value keeps its TTL or lease.",
    questions: [{ name, value: keyWord(key) }],
    command: (answer) =>
      commandText("rename", [keyWord(key), answer(name)], { database }),
    async run(answer) {
      const isDenoKv = denoKvParts(key).length > 0;
      const to = isDenoKv && keyOf(answer(name)) || bytesOf(answer(name));
      await writeIf([{ key, modRevision }, { key: to, version: 0 }], [
        { type: "rename", from: key, to },
      ], {
        database,
        key,
        refusal: "The new name is taken, or somebody has changed this key.",
      });
      location.assign(selectionHref("key", to));
    },
  };
}

function deleteKeyAction(entry: Entry, database: string): Action {
  const { key, modRevision } = entry;
  const place = `the database ${databaseOf(database)}`;
  return {
    title: "Delete this key",
    verb: "Delete",
    about: `This removes ${keyText(key)} from ${place}.`,
    isDestructive: true,
    command: () => commandText("del", [keyWord(key)], { database }),
    run: () =>
      writeIf([{ key, modRevision }], [{ type: "delete", key }], {
        database,
        key,
        refusal: CHANGED,
      }),
  };
}

/** The nodes delete a large range in steps, which can take longer than their default timeout. */
const DELETE_TIMEOUT_MS = 600_000;

function deleteFolderAction(
  prefix: Bytes,
  { database, keys }: Pick<PageProps, "database"> & { keys: number },
): Action {
  const range = folderRange(prefix);
  const shards = shardsOf(database, range);
  const which = `all keys that start with ${keyText(prefix)}`;
  return {
    title: "Delete this folder",
    verb: `Delete ${counted(keys, "key")}`,
    about: `This removes ${which} from the database ${database.name}.`,
    isDestructive: true,
    command: () =>
      commandText("del", [], {
        prefix: keyWord(prefix),
        database: database.name,
      }),
    async run(_, { signal }) {
      const now = await countKeys(range, { shards, signal });
      const refusal = `Not deleted: the folder has grown to ${
        counted(now, "key")
      }.`;
      if (now > 2 * keys) throw new Error(refusal);
      const results = await callAcross(Delete, { range }, {
        shards,
        range,
        timeoutMs: DELETE_TIMEOUT_MS,
      });
      const deleted = results.reduce((sum, { deleted }) => sum + deleted, 0);
      const before = String(results[0]!.revision - 1);
      const place = {
        prefix,
        ...hasOneRevision(database, range) && { revision: before },
      };
      const link = a({ href: href("history", place) }, "the history");
      const text = `${counted(deleted, "key")} deleted.`;
      return p(null, text, " You can bring them back from ", link, ".");
    },
  };
}

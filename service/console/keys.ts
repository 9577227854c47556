/**
 * The page with the tree of keys, and the selected key or folder beside it.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useRef, useState } from "preact/hooks";
import { hasCode } from "../../base/errors.ts";
import { prefixEnd } from "../../base/latin1.ts";
import { counted, formatCount } from "../../base/text.ts";
import {
  denoKvParts,
  folderRange,
  joinFolders,
} from "../../proto/formats/folder.ts";
import {
  type Database,
  type Entry,
  KEY_VALUE_METHODS,
  type TreeNode,
  USERS_METHODS,
} from "../../proto/generated/console.ts";
import { type Action, actionButton, type Question } from "./action.ts";
import {
  type Bytes,
  call,
  callShards,
  inTurn,
  keyRange,
  session,
  shardsOf,
  writeIf,
} from "./api.ts";
import {
  bytesOf,
  commandText,
  databaseOption,
  expiryText,
  keyOf,
  keyText,
  keyWord,
  lineOf,
  withOptions,
} from "./display.ts";
import { sizeText } from "./units.ts";
import { href, hrefWith } from "./location.ts";
import { EDITED_BYTES_MAX, ValueEditor, ValueView } from "./value.ts";
import {
  badge,
  card,
  empty,
  entryField,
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

interface Query {
  readonly prefix: Bytes;
  readonly search?: Bytes;
  /** Default: the first page. */
  readonly start?: Bytes;
}

const PAGE_NODES = 200;
/** How often the page looks for changes. A search reads through all keys, so it is repeated less often. */
const POLL = { everyMs: 2000 };
const SEARCH_POLL = { everyMs: 20_000 };

function idOf({ isFolder, key }: TreeNode): string {
  return `${isFolder}${key}`;
}

/** One page of a level of the tree, from all shards. `next` is empty after the last page. */
export async function browse(
  { database, isStale }: Pick<PageProps, "database" | "isStale">,
  query: Query,
  signal: AbortSignal,
): Promise<{ nodes: TreeNode[]; next: Bytes }> {
  const pages = await Promise.all(
    shardsOf(database, folderRange(query.prefix)).map(async (database) => {
      let page = { nodes: [] as readonly TreeNode[], next: query.start ?? "" };
      do {
        const request = { ...query, start: page.next, serializable: isStale };
        page = await inTurn(() =>
          call(KEY_VALUE_METHODS.Browse, request, { database, signal })
        );
      } while (page.nodes.length === 0 && page.next !== "");
      return page;
    }),
  );
  // A folder such as `sess:` has keys in every shard.
  const parts = Map.groupBy(pages.flatMap(({ nodes }) => nodes), idOf);
  const nodes = Array.from(parts.values(), (all) => all.reduce(joinFolders))
    .sort((a, b) => a.key < b.key ? -1 : 1);
  // Beyond the end of any shard's page, keys may be missing.
  const [next = ""] = [
    ...pages.map(({ next }) => next),
    nodes[PAGE_NODES]?.key ?? "",
  ].filter(Boolean).sort();
  return { nodes: nodes.filter(({ key }) => next === "" || key < next), next };
}

/** The folders and keys that the user's roles allow reading. They replace a top level that is forbidden. */
async function permitted(
  { name }: Database,
  signal: AbortSignal,
): Promise<TreeNode[]> {
  const { roles } = await call(USERS_METHODS.ListUsers, {
    user: session.user,
  }, { signal });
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
  const { prefix = "", search = "", key, folder } = props.parameters;
  const go = (name: string) => (text: string) =>
    location.assign(hrefWith({ [name]: keyOf(text) }));
  return div(
    { class: "columns browser" },
    section(
      { class: "card", "aria-label": "Tree" },
      div(
        { class: "bar fields" },
        entryField("Prefix", {
          value: keyText(prefix),
          hint: "all keys",
          onEnter: go("prefix"),
        }),
        entryField("Search", {
          value: lineOf(search),
          hint: "part of a key",
          onEnter: go("search"),
        }),
        actionButton(
          "New key",
          createAction(props.database, folder ?? prefix),
          "primary",
        ),
      ),
      div(
        { class: "tree" },
        ul(null, h(Level, { ...props, prefix, search, isTop: true })),
      ),
    ),
    key !== undefined
      ? h(KeyPanel, { ...props, key, selected: key })
      : folder !== undefined
      ? h(FolderPanel, { ...props, selected: folder })
      : section(
        { class: "card hint" },
        empty("Select a key to see its value."),
      ),
  );
}

type LevelProps = PageProps & Query & { readonly isTop?: boolean };

/** One page of the children of a folder, and the next pages once the user asks for them. */
function Level(props: LevelProps): ComponentChildren {
  const { prefix, search = "", start = "", isTop = false, database, isStale } =
    props;
  const id = JSON.stringify([prefix, search]);
  const [extended, extend] = useState("");
  const page = useLoad(
    async (signal) => {
      try {
        return await browse(props, { prefix, search, start }, signal);
      } catch (error) {
        if (
          !hasCode(error, "PERMISSION_DENIED") || prefix + search !== "" ||
          session.user === ""
        ) throw error;
        const nodes = await permitted(database, signal);
        if (nodes.length === 0) throw error;
        return { nodes, next: "" };
      }
    },
    [id, start, isStale],
    search === "" ? POLL : SEARCH_POLL,
  );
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
  return [
    nodes.map((node) =>
      h(Branch, {
        ...props,
        key: idOf(node),
        node,
        parent: isTop ? "" : prefix,
      })
    ),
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
  const [isOpen, setOpen] = useState(
    node.isFolder && (key ?? folder ?? "").startsWith(node.key),
  );
  const name = keyText(node.key, parent) || "(this prefix)";
  const expiry = expiryText(node.lease);
  const row = a(
    {
      href: hrefWith({
        key: undefined,
        folder: undefined,
        [node.isFolder ? "folder" : "key"]: node.key,
      }),
      "aria-current": node.key === (node.isFolder ? folder : key),
      ...node.isFolder &&
        { "aria-expanded": isOpen, onClick: () => setOpen(!isOpen) },
    },
    code(null, name),
    expiry && badge(expiry),
    span(
      { class: "note count" },
      node.isFolder && node.keys > 0 && counted(node.keys, "key"),
    ),
    span(
      { class: "note size" },
      node.keys > 0 && `${node.isEstimate ? "~" : ""}${sizeText(node.bytes)}`,
    ),
  );
  return li(
    null,
    row,
    isOpen &&
      ul(
        null,
        h(Level, { ...props, prefix: node.key, start: "", isTop: false }),
      ),
  );
}

/** Follows a key; null while it doesn't exist. A value may have megabytes, so it is loaded only after a change. */
function useEntry(
  key: Bytes,
  { database, serializable }: { database: string; serializable: boolean },
): Loaded<Entry | null> {
  const last = useRef<Entry | null>(null);
  const load = async (signal: AbortSignal) => {
    const options = { database, signal };
    if (last.current !== null) {
      const { value, modRevision } = last.current;
      const list = { range: keyRange(key), keysOnly: true, serializable };
      const [now] = (await call(KEY_VALUE_METHODS.List, list, options)).entries;
      if (now?.modRevision === modRevision) return { ...now, value };
    }
    const get = { key, serializable };
    const { entry } = await call(KEY_VALUE_METHODS.Get, get, options);
    return last.current = entry;
  };
  return useLoad(load, [database], POLL);
}

function KeyPanel(
  { database, isStale, selected: key }: PageProps & { selected: Bytes },
): VNode {
  /** Null until the first edit, and false after an edit. */
  const [edited, edit] = useState<Entry | false | null>(null);
  const [shard = ""] = shardsOf(database, keyRange(key));
  const loaded = useEntry(key, { database: shard, serializable: isStale });
  const entry = loaded.data;
  const isLarge = (entry?.value.length ?? 0) > EDITED_BYTES_MAX;
  const tools = [
    entry && !isLarge &&
    button({
      onClick: () => edit(entry),
      ref: edited === false ? focus : null,
    }, "Edit"),
    a({ class: "button", href: href("history", { key }) }, "History"),
    entry && [
      actionButton("TTL", expireAction(entry, shard), ""),
      actionButton("Rename", renameAction(entry, shard), ""),
      actionButton("Delete", deleteKeyAction(entry, shard), ""),
    ],
  ];
  const title = code(null, keyText(key));
  if (edited) {
    return card(
      title,
      null,
      h(ValueEditor, { entry: edited, shard, onClose: () => edit(false) }),
    );
  }
  return card(
    title,
    tools,
    when(loaded, (entry) => {
      if (entry === null) {
        return empty("This key doesn't exist. Its history may still have it.");
      }
      const facts = {
        Size: sizeText(entry.value.length),
        Version: formatCount(entry.version),
        Revision: String(entry.modRevision),
        Expiry:
          expiryText(entry.lease).replace(/^lease$/, `lease ${entry.lease}`) ||
          "never",
      };
      return [
        dl(
          { class: "facts" },
          Object.entries(facts).map(([name, text]) =>
            div(null, dt(null, name), dd(null, text))
          ),
        ),
        h(ValueView, { entry }),
        isLarge &&
        note("To change a value of this size, use dkv put --file."),
      ];
    }),
  );
}

async function countKeys(
  prefix: Bytes,
  { database, isStale, signal }: Pick<PageProps, "database" | "isStale"> & {
    signal: AbortSignal;
  },
): Promise<number> {
  const range = folderRange(prefix);
  const request = { range, serializable: isStale };
  const options = { shards: shardsOf(database, range), signal };
  const counts = await callShards(KEY_VALUE_METHODS.Count, request, options);
  return counts.reduce((sum, { count }) => sum + count, 0);
}

function FolderPanel(
  { database, isStale, selected: prefix }: PageProps & { selected: Bytes },
): VNode {
  const loaded = useLoad(
    (signal) => countKeys(prefix, { database, isStale, signal }),
    [prefix, isStale],
    POLL,
  );
  const tools = [
    a({ class: "button", href: href("history", { prefix }) }, "History"),
    a({ class: "button", href: href("live", { prefix }) }, "Live"),
    !!loaded.data &&
    actionButton(
      "Delete",
      deleteFolderAction(prefix, { database, keys: loaded.data }),
      "",
    ),
  ];
  return card(
    code(null, keyText(prefix)),
    tools,
    when(loaded, (keys) => empty(`This folder has ${counted(keys, "key")}.`)),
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
    command: (answer) => {
      const seconds = answer(TTL.name);
      const options = [
        ...seconds ? ["--ttl", `${seconds}s`] : [],
        ...databaseOption(database.name),
      ];
      const operands = answer("Key")
        ? [answer("Key"), answer("Value")]
        : ["KEY", "VALUE"];
      return commandText("put", withOptions(operands, options));
    },
    async run(answer) {
      const key = bytesOf(answer("Key"));
      const ttlMs = ttlMsOf(answer(TTL.name));
      const value = bytesOf(answer("Value"));
      await writeIf(
        [{ key, version: 0 }],
        [{ type: "put", key, value, ttlMs }],
        {
          database: shardsOf(database, keyRange(key))[0]!,
          refusal: "This key already exists. Select it to edit its value.",
        },
      );
      location.assign(hrefWith({ key, folder: undefined }));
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
      return keyCommand("expire", [keyWord(key), time], database);
    },
    run(answer) {
      const ttlMs = ttlMsOf(answer(TTL.name));
      return writeIf([{ key, modRevision }], [
        { type: "modify", function: "touch", key, lease: 0n, ttlMs },
      ], { database, refusal: CHANGED });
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
      keyCommand("rename", [keyWord(key), answer(name)], database),
    async run(answer) {
      const isDenoKv = denoKvParts(key).length > 0;
      const to = isDenoKv && keyOf(answer(name)) || bytesOf(answer(name));
      await writeIf([{ key, modRevision }, { key: to, version: 0 }], [
        { type: "rename", from: key, to },
      ], {
        database,
        refusal: "The new name is taken, or somebody has changed this key.",
      });
      location.assign(hrefWith({ key: to }));
    },
  };
}

function deleteKeyAction(
  { key, modRevision }: Entry,
  database: string,
): Action {
  return {
    title: "Delete this key",
    verb: "Delete",
    about: `This removes ${keyText(key)} from the database ${
      database.split("#")[0]
    }.`,
    isDestructive: true,
    command: () => keyCommand("del", [keyWord(key)], database),
    run: () =>
      writeIf([{ key, modRevision }], [{ type: "delete", key }], {
        database,
        refusal: CHANGED,
      }),
  };
}

function keyCommand(name: string, operands: string[], shard: string): string {
  return commandText(name, withOptions(operands, databaseOption(shard)));
}

/** The nodes delete a large range in steps, which can take longer than their default timeout. */
const DELETE_TIMEOUT_MS = 600_000;

function deleteFolderAction(
  prefix: Bytes,
  { database, keys }: { database: Database; keys: number },
): Action {
  const range = folderRange(prefix);
  const shards = shardsOf(database, range);
  return {
    title: "Delete this folder",
    verb: `Delete ${counted(keys, "key")}`,
    about: `This removes all keys that start with ${
      keyText(prefix)
    } from the database ${database.name}.`,
    isDestructive: true,
    command: () =>
      commandText(
        "del",
        `--prefix=${keyWord(prefix)}`,
        databaseOption(database.name),
      ),
    async run(_, { signal }) {
      const now = await countKeys(prefix, { database, isStale: false, signal });
      if (now > 2 * keys) {
        throw new Error(
          `Not deleted: the folder has grown to ${counted(now, "key")}.`,
        );
      }
      const results = await callShards(KEY_VALUE_METHODS.Delete, { range }, {
        shards,
        timeoutMs: DELETE_TIMEOUT_MS,
      });
      const deleted = results.reduce((sum, { deleted }) => sum + deleted, 0);
      const revision = shards.length === 1
        ? String(results[0]!.revision - 1)
        : undefined;
      const link = a(
        { href: href("history", { prefix, revision }) },
        "the history",
      );
      return p(
        null,
        `${counted(deleted, "key")} deleted. You can bring them back from `,
        link,
        ".",
      );
    },
  };
}

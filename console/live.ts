/**
 * The web console's page Live. It polls the locks below a prefix, and the changes of the keys as
 * they happen.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useState } from "preact/hooks";
import { fromLatin1, toLatin1 } from "../base/encoding/latin1.ts";
import { Admin } from "../client/admin.ts";
import { ChangePoller } from "../client/admin/change_poller.ts";
import type { Change, Client } from "../client/client.ts";
import { folderRange } from "../proto/formats/folder.ts";
import { type Bytes, keysIn, node, toShown } from "./api.ts";
import { keyField, keyText, keyView, preview } from "./display.ts";
import { timeText } from "./units.ts";
import { href } from "./location.ts";
import {
  badge,
  card,
  cardOf,
  failure,
  grid,
  note,
  numberColumn,
  type PageProps,
  tags,
  useLoad,
} from "./view.ts";

const { button, code, div } = tags;

const CHANGES_MAX = 100;
/** The pause between two polls. With many shards, it is `SHARD_PAUSE_MS` for each shard instead. */
const PAUSE_MS_MIN = 1000;
const SHARD_PAUSE_MS = 50;
const LOCKS_POLL = { everyMs: 3000 };

type Props = PageProps & { readonly prefix: Bytes };

export function Live(props: PageProps): ComponentChildren {
  const { prefix = "" } = props.parameters;
  const own = { ...props, prefix };
  return [
    div({ class: "card" }, keyField("Prefix", "prefix", { hint: "all keys" })),
    h(Locks, own),
    h(Changes, { ...own, key: prefix }),
  ];
}

// ------------------------------------------------------------------ changes

/** The changes that the page has received from all shards. */
interface Feed {
  /** A row of the table for each change, the newest first. */
  changes: readonly ComponentChildren[][];
  poller?: ChangePoller;
  /** The client of the poller. A restore replaces it. */
  client?: Client;
}

function changeRow({ keyBytes, revision, entry }: Change): ComponentChildren[] {
  const key = toLatin1(keyBytes);
  const before = href("history", { key, revision: String(revision - 1) });
  return [
    timeText(Date.now()),
    revision,
    keyView(key, before),
    entry ? code(null, preview(toShown(entry))) : badge("deleted", "bad"),
  ];
}

function Changes({ database, prefix }: Props): VNode {
  const [feed] = useState<Feed>({ changes: [] });
  const [isPaused, setPaused] = useState(false);
  const add = (changes: readonly Change[]) => {
    const rows = changes.slice(-CHANGES_MAX).map(changeRow).reverse();
    feed.changes = [...rows, ...feed.changes].slice(0, CHANGES_MAX);
  };
  const load = async (signal: AbortSignal) => {
    if (isPaused) return "Paused.";
    const client = await node.client(database.name);
    if (feed.poller === undefined || feed.client !== client) {
      feed.poller = new ChangePoller(client, keysIn(folderRange(prefix)));
      feed.client = client;
    }
    await feed.poller.poll(add, { signal });
    return "Waiting for changes.";
  };
  const { shards = 0, hasSkipped } = feed.poller ?? {};
  const everyMs = Math.max(PAUSE_MS_MIN, SHARD_PAUSE_MS * shards);
  const { data = "Connecting…", error } = useLoad(load, [isPaused], {
    everyMs,
  });
  const onClick = () => setPaused(!isPaused);
  const skipped =
    "Some changes may be missing, because this page can't keep up with very many or very large changes. Enter a longer prefix, or use dkv watch, which prints every change.";
  return card(
    "Changes",
    button({ onClick }, isPaused ? "Resume" : "Pause"),
    error && failure(error),
    hasSkipped && note(skipped),
    (!error || feed.changes.length > 0) &&
      grid(["Seen", "Revision", "Key", "Value"], feed.changes, { none: data }),
  );
}

// ------------------------------------------------------------------ locks

function Locks({ database, prefix }: Props): VNode {
  const load = async (signal: AbortSignal) => {
    const admin = new Admin(await node.client(database.name));
    return admin.locks({ prefix: fromLatin1(prefix), signal });
  };
  const loaded = useLoad(load, [prefix], LOCKS_POLL);
  return cardOf({ title: "Locks and elections" }, loaded, (list) => {
    const rows = list.locks.flatMap(({ name, candidates }) =>
      candidates.map(({ lease, revision, holder }, at) => [
        keyView(toLatin1(name)),
        at === 0 ? badge("holds", "good") : badge("waits"),
        holder.length === 0
          ? code(null, `lease ${lease}`)
          : keyText(toLatin1(holder)),
        revision,
      ])
    );
    const none = "No lock is held.";
    return [
      grid(["Name", "State", "Program", numberColumn("Revision")], rows, {
        none,
      }),
      !list.isComplete &&
      note(
        "There are more locks than this list can show. Enter a longer prefix to see the others.",
      ),
    ];
  });
}

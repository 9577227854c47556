/**
 * The Live page. It shows the changes and locks below a prefix.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useState } from "preact/hooks";
import { errorOf } from "../../client/transport/messages.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  type Event as KeyEvent,
  KEY_VALUE_METHODS,
  type Range,
} from "../../proto/generated/console_data.ts";
import {
  type Bytes,
  callShards,
  inTurn,
  shardsOf,
  stream,
  successorsWith,
} from "./api.ts";
import { keyField, keyText, keyView, preview } from "./display.ts";
import { timeText } from "./units.ts";
import { href } from "./location.ts";
import {
  badge,
  card,
  cardOf,
  failure,
  grid,
  isPassing,
  note,
  type PageProps,
  tags,
  useLoad,
} from "./view.ts";

const { button, code, div } = tags;

const CHANGES_MAX = 100;
/**
 * The most bytes of changes that the page reads from one shard in one poll. If there are more, it
 * skips ahead to the present, because reading them all would slow down the node.
 */
const ROUND_BYTES_MAX = 64 * 1024;
/** What a change counts for in `ROUND_BYTES_MAX`, besides its value. */
const CHANGE_BYTES = 200;
/** The pause between two polls. With many shards, it is `SHARD_PAUSE_MS` for each shard instead. */
const PAUSE_MS_MIN = 1000;
const SHARD_PAUSE_MS = 50;
const LOCKS_POLL = { everyMs: 3000 };

type Props = PageProps & { readonly prefix: Bytes };

export function Live(props: PageProps): ComponentChildren {
  const { prefix = "" } = props.parameters;
  const own = { ...props, prefix };
  // A database that is deleted and created again has other groups, and needs a new feed.
  const key = `${props.database.shards[0]?.group}/${prefix}`;
  return [
    div({ class: "card" }, keyField("Prefix", "prefix", { hint: "all keys" })),
    h(Locks, own),
    h(Changes, { ...own, key }),
  ];
}

// ------------------------------------------------------------------ changes

/** The changes that the page has received from all shards. */
interface Feed {
  /** A row of the table for each change, the newest first. */
  changes: readonly ComponentChildren[][];
  hasSkipped: boolean;
  /**
   * The names of the watched shards. A shard that has split stays until it has delivered all its
   * changes from before the split.
   */
  readonly shards: Set<string>;
  /** By shard: where its next watch begins. Without a cursor, the watch begins at the present. */
  readonly cursors: Map<string, { fromRevision: number; skipEvents: number }>;
}

interface Poll {
  readonly range: Range;
  /** The name of the shard, or of a database without shards. */
  readonly database: string;
  readonly signal: AbortSignal;
}

/**
 * Polls all shards. It waits for all before it throws, so that one error doesn't end the others.
 */
async function pollShards(
  feed: Feed,
  shards: Iterable<string>,
  options: Omit<Poll, "database">,
): Promise<void> {
  const polls = Array.from(
    shards,
    (database) => pollShard(feed, { ...options, database }),
  );
  await Promise.allSettled(polls);
  await Promise.all(polls);
}

/** Polls one shard. If the shard has split, its successors go on where its watch has ended. */
async function pollShard(feed: Feed, poll: Poll): Promise<void> {
  const { database: shard, range } = poll;
  try {
    await inTurn(() => catchUp(feed, poll));
  } catch (error) {
    const successors = await successorsWith(error, { shard, range });
    // A later poll may have replaced the shard already.
    poll.signal.throwIfAborted();
    const names = successors.map(({ database }) => database);
    const cursor = feed.cursors.get(shard);
    feed.shards.delete(shard);
    feed.cursors.delete(shard);
    for (const name of names) {
      feed.shards.add(name);
      if (cursor !== undefined) feed.cursors.set(name, { ...cursor });
    }
    await pollShards(feed, names, poll);
  }
}

/**
 * Adds the new changes of one shard to the feed. It opens a watch, and ends it as soon as a
 * majority has confirmed that the watch is up to date. A watch that stayed open would hold one of
 * the browser's few connections, and would just look quiet if the cluster lost its majority.
 */
async function catchUp(
  feed: Feed,
  { range, ...options }: Poll,
): Promise<void> {
  const { database } = options;
  const cursor = feed.cursors.get(database) ??
    { fromRevision: 0, skipEvents: 0 };
  const request = {
    type: "create",
    watchId: 1,
    range,
    ...cursor,
    andConfirm: true,
    withPrevious: false,
    noPuts: false,
    noDeletes: false,
  } as const;
  const skip = () =>
    feed.hasSkipped = feed.cursors.delete(database) || feed.hasSkipped;
  let bytes = 0;
  const responses = stream(KEY_VALUE_METHODS.Watch, request, options);
  for await (const { response } of responses) {
    if (response?.type === "confirmed") return;
    if (response?.type === "cancelled") {
      const error = errorOf(response.error!);
      if (!isPassing(error)) skip();
      throw error;
    }
    if (response?.type === "created") {
      cursor.fromRevision = response.fromRevision;
      feed.cursors.set(database, cursor);
    }
    if (response?.type !== "events") continue;
    const { events, throughRevision } = response;
    // The changes of a large revision come in several responses. Count the changes received so far,
    // so that the next watch can skip them.
    cursor.skipEvents = throughRevision < cursor.fromRevision
      ? cursor.skipEvents + events.length
      : 0;
    cursor.fromRevision = Math.max(cursor.fromRevision, throughRevision + 1);
    const added = events.slice(-CHANGES_MAX).map(rowOf).reverse();
    feed.changes = [...added, ...feed.changes].slice(0, CHANGES_MAX);
    for (const { entry } of events) bytes += CHANGE_BYTES + entry.value.length;
    if (bytes > ROUND_BYTES_MAX) return void skip();
  }
}

function rowOf({ kind, entry }: KeyEvent): ComponentChildren[] {
  const { key, modRevision } = entry;
  const before = href("history", { key, revision: String(modRevision - 1) });
  return [
    timeText(Date.now()),
    modRevision,
    keyView(key, before),
    kind === "put" ? code(null, preview(entry)) : badge("deleted", "bad"),
  ];
}

function Changes({ database, prefix }: Props): VNode {
  const range = folderRange(prefix);
  const [feed] = useState<Feed>(() => ({
    changes: [],
    hasSkipped: false,
    shards: new Set(shardsOf(database, range)),
    cursors: new Map(),
  }));
  const [isPaused, setPaused] = useState(false);
  const load = async (signal: AbortSignal) => {
    if (isPaused) return "Paused.";
    await pollShards(feed, feed.shards, { range, signal });
    return "Waiting for changes.";
  };
  const everyMs = Math.max(PAUSE_MS_MIN, SHARD_PAUSE_MS * feed.shards.size);
  const { data = "Connecting…", error } = useLoad(load, [isPaused], {
    everyMs,
  });
  const onClick = () => setPaused(!isPaused);
  const skipped =
    "Some changes may be missing. To see all, choose a longer prefix, or use dkv watch.";
  return card(
    "Changes",
    button({ onClick }, isPaused ? "Resume" : "Pause"),
    error && failure(error),
    feed.hasSkipped && note(skipped),
    (!error || feed.changes.length > 0) &&
      grid(["Seen", "Revision", "Key", "Value"], feed.changes, { none: data }),
  );
}

// ------------------------------------------------------------------ locks

function Locks({ database, prefix }: Props): VNode {
  const shards = shardsOf(database, folderRange(prefix));
  const load = (signal: AbortSignal) =>
    callShards(KEY_VALUE_METHODS.ListLocks, { prefix }, { shards, signal });
  const loaded = useLoad(load, [prefix], LOCKS_POLL);
  return cardOf({ title: "Locks and elections" }, loaded, (lists) => {
    const all = lists.flatMap(({ locks }) => locks);
    const rows = all.flatMap(({ name, candidates }) =>
      candidates.map(({ lease, revision, holder }, at) => [
        keyView(name),
        at === 0 ? badge("holds", "good") : badge("waits"),
        holder === "" ? code(null, `lease ${lease}`) : keyText(holder),
        revision,
      ])
    );
    const none = "No lock is held.";
    return [
      grid(["Name", "State", "Program", "#Revision"], rows, { none }),
      lists.some(({ more }) => more) &&
      note("This list is incomplete. Choose a longer prefix."),
    ];
  });
}

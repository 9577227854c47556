/**
 * The Live page. It shows the changes, locks and queues below a prefix.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { errorOf } from "../../client/messages.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  type Event as KeyEvent,
  KEY_VALUE_METHODS,
  type Range,
} from "../../proto/generated/console.ts";
import { type Bytes, callShards, shardsOf, stream } from "./api.ts";
import { keyOf, keyText, preview } from "./display.ts";
import { timeText } from "./units.ts";
import { href, hrefWith } from "./location.ts";
import { Messages, Queues } from "./queues.ts";
import {
  badge,
  card,
  choice,
  empty,
  entryField,
  failure,
  grid,
  gridOr,
  note,
  type PageProps,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, button, code, div, span } = tags;

interface Change {
  readonly key: Bytes;
  readonly revision: number;
  readonly timeMs: number;
  /** Null for a delete. */
  readonly preview: string | null;
}

const CHANGES_MAX = 100;
/** Above this rate, the page shows samples: a full stream would slow down the node. */
const BYTES_PER_SECOND_MAX = 64 * 1024;
const CHANGE_BYTES = 200;
const PAUSE_MS = 3000;
const POLL = { everyMs: 3000 };

export function Live(props: PageProps): ComponentChildren {
  const { prefix = "", queue } = props.parameters;
  const onEnter = (text: string) =>
    location.assign(href("live", { prefix: keyOf(text) }));
  return [
    div(
      { class: "card" },
      entryField("Prefix", {
        value: keyText(prefix),
        hint: "all keys",
        onEnter,
      }),
    ),
    div(
      { class: "columns" },
      h(Locks, { ...props, prefix }),
      h(Queues, { ...props, prefix }),
    ),
    queue !== undefined && h(Messages, { ...props, queue }),
    h(Changes, {
      ...props,
      prefix,
      key: `${prefix} ${props.parameters["shard"]}`,
    }),
  ];
}

type Props = PageProps & { readonly prefix: Bytes };

// ------------------------------------------------------------------ changes

interface WatchHandlers {
  onChanges(changes: Change[]): void;
  /** Called with null once the watch is open. */
  onState(problem: Error | "sampling" | null): void;
}

/** Watches until the signal is aborted. After a failure, it continues with the first change that it has missed. */
async function watch(
  range: Range,
  { database, signal, onChanges, onState }: WatchHandlers & {
    database: string;
    signal: AbortSignal;
  },
): Promise<void> {
  let next = 0;
  /** The changes of the revision `next` that have arrived. */
  let skipEvents = 0;
  let sampledMs = -Infinity;
  while (!signal.aborted) {
    const request = {
      type: "create",
      watchId: 1,
      range,
      fromRevision: next,
      skipEvents,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
    } as const;
    let budget = { endMs: 0, bytes: 0 };
    try {
      for await (
        const { response } of stream(KEY_VALUE_METHODS.Watch, request, {
          database,
          signal,
        })
      ) {
        if (response?.type === "cancelled") {
          next = skipEvents = 0;
          throw errorOf(response.error!);
        }
        if (response?.type === "created") next = response.fromRevision;
        const { events = [], throughRevision = 0 } = response?.type === "events"
          ? response
          : {};
        skipEvents = throughRevision < next ? skipEvents + events.length : 0;
        next = Math.max(next, throughRevision + 1);
        onState(
          performance.now() < sampledMs + 3 * PAUSE_MS ? "sampling" : null,
        );
        onChanges(events.slice(-CHANGES_MAX).map(toChange).reverse());
        if (performance.now() > budget.endMs) {
          budget = { endMs: performance.now() + 1000, bytes: 0 };
        }
        for (const { entry } of events) {
          budget.bytes += CHANGE_BYTES + entry.value.length;
        }
        if (budget.bytes <= BYTES_PER_SECOND_MAX) continue;
        [next, skipEvents, sampledMs] = [0, 0, performance.now()];
        onState("sampling");
        break;
      }
    } catch (error) {
      if (!signal.aborted) onState(error as Error);
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
}

function toChange({ kind, entry }: KeyEvent): Change {
  const text = kind === "put" ? preview(entry) : null;
  return {
    key: entry.key,
    revision: entry.modRevision,
    timeMs: Date.now(),
    preview: text,
  };
}

function Changes({ database, prefix, parameters }: Props): VNode {
  const [changes, setChanges] = useState<Change[]>([]);
  const [state, onState] = useState<Error | "sampling" | "connecting" | null>(
    "connecting",
  );
  const [isPaused, setPaused] = useState(false);
  const range = folderRange(prefix);
  const shards = shardsOf(database, range);
  // A browser opens only six connections to a server.
  const shard = shards.find((one) => one === parameters["shard"]) ?? shards[0]!;
  useEffect(() => {
    const stop = new AbortController();
    const onChanges = (added: Change[]) =>
      setChanges((old) => [...added, ...old].slice(0, CHANGES_MAX));
    if (!isPaused) {
      void watch(range, {
        database: shard,
        signal: stop.signal,
        onChanges,
        onState,
      });
    }
    return () => stop.abort();
  }, [shard, isPaused]);
  const hrefOf = (shard: string) => hrefWith({ shard });
  const tools = [
    shards.length > 1 && choice("Shard", { value: shard, all: shards, hrefOf }),
    button(
      { onClick: () => setPaused(!isPaused) },
      isPaused ? "Resume" : "Pause",
    ),
  ];
  const rows = changes.map(({ key, revision, timeMs, preview }) => [
    timeText(timeMs),
    revision,
    a(
      { href: href("history", { key, revision: String(revision - 1) }) },
      code(null, keyText(key)),
    ),
    preview === null
      ? badge("deleted", "bad")
      : code({ class: "preview" }, preview),
  ]);
  return card(
    "Changes",
    tools,
    state instanceof Error && failure(state),
    state === "sampling" &&
      note(
        "There are too many changes to show all. Choose a longer prefix, or use dkv watch.",
      ),
    rows.length > 0
      ? grid(["Time", "Revision", "Key", "Value"], rows)
      : !(state instanceof Error) &&
        empty(state === "connecting" ? "Connecting…" : "Waiting for changes."),
  );
}

// ------------------------------------------------------------------ locks

function Locks({ database, prefix }: Props): VNode {
  const shards = shardsOf(database, folderRange(prefix));
  const loaded = useLoad(
    (signal) =>
      callShards(KEY_VALUE_METHODS.ListLocks, { prefix }, { shards, signal }),
    [prefix],
    POLL,
  );
  return card(
    "Locks and elections",
    null,
    when(loaded, (lists) => {
      const rows = lists.flatMap(({ locks }) => locks).flatMap((
        { name, candidates },
      ) =>
        candidates.map(({ lease, revision, holder }, at) => [
          at === 0
            ? code(null, keyText(name))
            : span({ class: "unseen" }, keyText(name)),
          at === 0 ? badge("holds", "good") : badge("waits"),
          holder === "" ? code(null, `lease ${lease}`) : keyText(holder),
          revision,
        ])
      );
      return [
        gridOr(
          "No lock is held.",
          ["Name", "State", "Program", "#Revision"],
          rows,
        ),
        lists.some(({ more }) => more) &&
        note("This list is incomplete. Choose a longer prefix."),
      ];
    }),
  );
}

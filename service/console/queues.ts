/**
 * The page Queues. It lists the queues of a database, or shows the queue that the URL names.
 *
 * @module
 */

import { type ComponentChildren, h } from "preact";
import { useState } from "preact/hooks";
import { counted, formatCount } from "../../base/text.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  QUEUES_METHODS,
  type QueueStatus,
} from "../../proto/generated/console_data.ts";
import { type Bytes, callShards, shardsOf } from "./api.ts";
import { keyField } from "./display.ts";
import { href } from "./location.ts";
import { pauseButton } from "./queue_actions.ts";
import { queueCharts } from "./queue_charts.ts";
import { samplesOf } from "./queue_samples.ts";
import {
  nameOf,
  type Place,
  spanText,
  stateBadge,
  STATES,
} from "./queue_text.ts";
import { QueueView } from "./queue_view.ts";
import { capitalized } from "./units.ts";
import {
  card,
  grid,
  note,
  type PageProps,
  quietButton,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, code, p, span, strong } = tags;

/** How many queues the list shows at first, and how many more each "Show more" adds. */
const PAGE_QUEUES = 50;
/** The pause between two polls. With many shards, it is `SHARD_PAUSE_MS` for each shard instead. */
const PAUSE_MS_MIN = 2000;
const SHARD_PAUSE_MS = 50;

const HEADINGS = [
  "Name",
  "Messages",
  ...STATES.map((state) => `#${capitalized(state)}`),
  "#Longest wait",
  "#Listeners",
  "_Actions",
];

export function Queues(props: PageProps): ComponentChildren {
  const { parameters } = props;
  const { queue, prefix = "" } = parameters;
  if (queue === undefined) {
    return h(QueueList, { ...props, prefix, key: prefix });
  }
  const place = placeOf(props, queue);
  return h(QueueView, { place, parameters, key: queue });
}

function placeOf({ database }: PageProps, queue: Bytes): Place {
  const [shard = ""] = shardsOf(database, folderRange(queue));
  return { queue, database: shard };
}

/** The queues below a prefix in all shards, with charts of their sum. */
function QueueList(props: PageProps & { prefix: Bytes }): ComponentChildren {
  const { database, prefix } = props;
  const [shownMax, setShownMax] = useState(PAGE_QUEUES);
  const samples = samplesOf("prefix", database.name, prefix);
  const shards = shardsOf(database, folderRange(prefix));
  const load = async (signal: AbortSignal) => {
    const { ListQueues } = QUEUES_METHODS;
    const pages = await callShards(ListQueues, { prefix }, { shards, signal });
    const queues = pages.flatMap(({ queues }) => queues)
      .sort((a, b) => a.queue < b.queue ? -1 : 1);
    const nowMs = Date.now();
    samples.add(queues, nowMs);
    // The charts of a single queue then already have a past when the user opens that queue.
    for (const status of queues.slice(0, PAGE_QUEUES)) {
      samplesOf("queue", database.name, status.queue).add([status], nowMs);
    }
    return { queues, isComplete: pages.every(({ next }) => next === "") };
  };
  const everyMs = Math.max(PAUSE_MS_MIN, SHARD_PAUSE_MS * shards.length);
  const loaded = useLoad(load, [], { everyMs });
  const list = when(loaded, ({ queues, isComplete }) => [
    grid(
      HEADINGS,
      queues.slice(0, shownMax).map((status) => rowOf(props, status)),
      { none: "No queue is in use." },
    ),
    queues.length > shownMax &&
    quietButton("Show more", () => setShownMax(shownMax + PAGE_QUEUES)),
    !isComplete && note("This list is incomplete. Choose a longer prefix."),
  ]);
  const field = keyField("Prefix", "prefix", { hint: "queue:m or ann/" });
  return [
    card(`In ${database.name}`, field, list, otherDatabases(props)),
    Boolean(loaded.data?.queues.length) && queueCharts(samples),
  ];
}

function rowOf(props: PageProps, status: QueueStatus): ComponentChildren[] {
  const { queue, ageMs, listeners } = status;
  const counts = STATES.map((state) =>
    status[state] === 0 ? "0" : a({
      class: `tally ${state}`,
      href: href("queues", { queue, state }),
      "aria-label": counted(status[state], `${state} message`),
    }, formatCount(status[state]))
  );
  const name = a(
    { href: href("queues", { queue }) },
    code(null, nameOf(queue)),
  );
  return [
    [strong(null, name), " ", stateBadge(status)],
    shareBar(status),
    ...counts,
    ageMs === 0 ? "–" : spanText(ageMs),
    formatCount(listeners),
    pauseButton(placeOf(props, queue), status),
  ];
}

/** A bar that shows which share of the messages is in each state. */
function shareBar(status: QueueStatus): ComponentChildren {
  const parts = STATES.filter((state) => status[state] > 0).map((state) =>
    span({
      class: state,
      title: `${formatCount(status[state])} ${state}`,
      style: { flexGrow: status[state] },
    })
  );
  return span({ class: "shares", "aria-hidden": true }, parts);
}

/** Links to the other databases that have messages, so that nobody overlooks a backlog there. */
function otherDatabases({ database, databases }: PageProps): ComponentChildren {
  const links = databases
    .filter(({ name, messages }) => messages > 0 && name !== database.name)
    .map(({ name, messages }, at) => [
      at > 0 && ", ",
      a({ href: href("queues", { database: name }) }, name),
      ` (${formatCount(messages)})`,
    ]);
  return links.length > 0 &&
    p({ class: "note" }, "Messages in other databases: ", links);
}

/**
 * One queue on the console's page Queues: its settings, charts, messages, schedules and listeners.
 *
 * A declaration, the queue of one name for all tenants, has a view of its own. A tenant's queue
 * _inherits_ settings from the declaration. A _dead letter_ is a message that has failed too often,
 * or whose listener has given up. A _schedule_ enqueues a message at regular times.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useRef } from "preact/hooks";
import { formatCount } from "../base/encoding/text.ts";
import type {
  Inheritable,
  ListedQueue,
  QueueDetails,
} from "../client/admin/queue_overview.ts";
import type {
  ListenerStatus,
  MessageDefaults,
  Schedule,
} from "../client/client.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import { declarationOf, isDeclaration } from "../proto/formats/tenant.ts";
import { IfAllowed } from "./action.ts";
import { href, type Parameters } from "./location.ts";
import {
  addButton,
  keepButton,
  pauseButton,
  queuesIn,
  rateLimitButton,
  scheduleButtons,
} from "./queue_actions.ts";
import { queueCharts } from "./queue_charts.ts";
import { DeadLetters, Message, Messages, stateTabs } from "./queue_messages.ts";
import { samplesOf } from "./queue_samples.ts";
import { queueTable } from "./queue_table.ts";
import {
  factList,
  nameOf,
  type QueueAddress,
  spanText,
  type State,
  stateBadge,
  STATES,
} from "./queue_text.ts";
import { ALL_KEYS } from "./rights.ts";
import { durationText, sizeText, timeText } from "./units.ts";
import {
  ACTIONS_COLUMN,
  badge,
  card,
  grid,
  note,
  numberColumn,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, code, div, span } = tags;

const POLL = { everyMs: 2000 };
/** The search for the tenants with messages in a state may read the status of all queues. */
const SEARCH_POLL = { everyMs: 20_000 };
/** The view of a declaration shows at most this many tenants. */
const TENANTS_MAX = 100;

/** If the URL names no state, the page opens the first of these states that has messages. */
const URGENCY: readonly State[] = [
  "dead",
  "running",
  "ready",
  "delayed",
  "completed",
];

/** Polls a queue or a declaration, and takes a sample for its charts each time. */
function useDetails({ database, queue }: QueueAddress) {
  const samples = samplesOf("queue", database, queue);
  const load = async (signal: AbortSignal) => {
    const details = await (await queuesIn(database)).details(queue, { signal });
    samples.add([details.status], Date.now());
    return details;
  };
  return { loaded: useLoad(load, [], POLL), samples };
}

export function QueueView(
  { place, parameters }: { place: QueueAddress; parameters: Parameters },
): ComponentChildren {
  const { state: given, start = "", id } = parameters;
  const { loaded, samples } = useDetails(place);
  // Chosen only once, so that the list doesn't jump to another state while somebody reads it.
  const firstState = useRef<State | undefined>(undefined);
  return when(loaded, (response) => {
    const { status, settings, schedules, listeners } = response;
    firstState.current ??= URGENCY.find((state) => status[state]) ?? "ready";
    const state = STATES.find((known) => known === given) ?? firstState.current;
    const isKeeping = settings.keep !== null;
    return [
      summary(place, response),
      id && h(Message, { place, id, key: id }),
      h(Messages, { place, status, isKeeping, state, start }),
      queueCharts(samples),
      scheduleCard(place, schedules),
      listenerCard(
        listeners,
        status.isDeclared ? "Listeners of only this tenant" : "Listeners",
      ),
    ];
  });
}

/**
 * A queue that is declared for all tenants. Of the messages, it shows only the first dead letters,
 * and links to the tenants' queues for the others.
 */
export function DeclarationView(
  { place, database, parameters }: DeclarationProps & {
    parameters: Parameters;
  },
): ComponentChildren {
  const { loaded, samples } = useDetails(place);
  const state = STATES.find((known) => known === parameters["state"]);
  const none = "No tenant has dead letters or ready messages.";
  return when(loaded, (response) => [
    summary(place, response),
    response.status.dead > 0 && (state ?? "dead") === "dead" &&
    h(DeadLetters, { place, backlogs: response.backlogs }),
    card(
      state
        ? `Tenants with ${state} messages`
        : "Tenants with dead letters or the longest waits",
      null,
      div({ class: "bar" }, stateTabs(response.status, state)),
      state
        ? h(Tenants, { place, database, state })
        : queueTable(response.backlogs.slice(0, TENANTS_MAX), {
          database,
          none,
        }),
    ),
    queueCharts(samples),
    listenerCard(
      response.listeners,
      database.shards.length > 1
        ? "Listeners, once for each shard"
        : "Listeners",
    ),
  ]);
}

interface DeclarationProps {
  readonly place: QueueAddress;
  readonly database: DatabaseInfo;
}

/** The tenants' queues with messages in a state. Their numbers link to these messages. */
function Tenants(
  { place, database, state }: DeclarationProps & { state: State },
): ComponentChildren {
  const load = async (signal: AbortSignal) => {
    const options = { state, limit: TENANTS_MAX + 1, signal };
    return (await queuesIn(place.database)).tenantsWith(place.queue, options);
  };
  const none = `No tenant has ${state} messages.`;
  return when(useLoad(load, [state], SEARCH_POLL), (queues) => [
    queueTable(queues.slice(0, TENANTS_MAX), { database, none }),
    queues.length > TENANTS_MAX &&
    note(
      "More tenants have such messages. To see one of them, enter its prefix under All queues.",
    ),
  ]);
}

function summary(place: QueueAddress, details: QueueDetails): VNode {
  const { status, settings: { rateLimit, keep, defaults }, inherited } =
    details;
  const title = [
    a({ href: href("queues") }, "All queues"),
    " / ",
    code(null, nameOf(place.queue)),
    " ",
    stateBadge(status),
  ];
  const declaration = href("queues", {
    queue: declarationOf(place.queue) ?? "",
  });
  const tools = [
    (inherited.size > 0 || status.isPauseInherited) &&
    h(
      IfAllowed,
      { needs: { database: place.database, all: ALL_KEYS } },
      a({ class: "button", href: declaration }, "For all tenants"),
    ),
    !isDeclaration(place.queue) && addButton(place),
    rateLimitButton(place, details),
    keepButton(place, details),
    pauseButton(place, status, status.isPaused ? "primary" : ""),
  ];
  const marked: Marker = (name, text) =>
    inherited.has(name) ? [text, " ", badge("inherited")] : text;
  const facts = factList({
    "Tenants with messages": status.tenants && formatCount(status.tenants),
    ...totalsOf(status),
    "Rate limit": rateLimit
      ? marked(
        "rateLimit",
        `${formatCount(rateLimit.count)} in ${spanText(rateLimit.perMs)}`,
      )
      : "none",
    "Keeps completed messages": keep
      ? marked("keep", `${spanText(keep.ageMs)}, up to ${sizeText(keep.bytes)}`)
      : "only their results",
    ...defaults && defaultsOf(defaults, marked),
  });
  return card(title, tools, facts);
}

/** Adds a badge to the text of a setting if that setting is inherited. */
type Marker = (name: Inheritable, text: ComponentChildren) => ComponentChildren;

function totalsOf(status: ListedQueue): Record<string, string> {
  return {
    "Enqueued in total": formatCount(status.enqueuedTotal),
    "Completed in total": formatCount(status.completedTotal),
    "Failed deliveries": formatCount(status.failedTotal),
  };
}

function defaultsOf(
  { backoffMs, priority, timeLimitMs, keepIdMs }: MessageDefaults,
  marked: Marker,
): Record<string, ComponentChildren> {
  const pauses = backoffMs?.map(spanText).join(", ");
  return {
    "Default backoff": marked(
      "backoffMs",
      pauses === "" ? "no retries" : pauses,
    ),
    "Default priority": marked("priority", priority),
    "Default time limit": timeLimitMs
      ? marked("timeLimitMs", spanText(timeLimitMs))
      : null,
    "Keeps ids": keepIdMs !== undefined &&
      marked("keepIdMs", spanText(keepIdMs)),
  };
}

function scheduleCard(
  place: QueueAddress,
  schedules: readonly Schedule[],
): VNode {
  const rows = schedules.map(({ name, everyMs, cron, timeZone, nextAtMs }) => [
    code(null, name),
    cron
      ? [code(null, cron), ` ${timeZone || "UTC"}`]
      : `every ${spanText(everyMs)}`,
    nextRunView(nextAtMs),
    scheduleButtons(place, name),
  ]);
  const headings = ["Name", "Rule", "Next run", ACTIONS_COLUMN];
  const none = "This queue has no schedules.";
  return card("Schedules", null, grid(headings, rows, { none }));
}

/** `nextAtMs` is a Unix time, or 0 for a schedule that never occurs again. */
function nextRunView(nextAtMs: number): ComponentChildren {
  if (nextAtMs === 0) return "never";
  const leftMs = nextAtMs - Date.now();
  const left = leftMs > 0 ? `in ${durationText(leftMs)}` : "due";
  return [`${left} `, span({ class: "note" }, timeText(nextAtMs))];
}

function listenerCard(
  listeners: readonly ListenerStatus[],
  title: string,
): VNode {
  const rows = listeners.map(({ holder, running, concurrency, prefetch }) => [
    // Without the remark, the listener of a killed program looks like a live one.
    (holder || "unnamed") +
    (concurrency === 0 ? " (stopping or disconnected)" : ""),
    formatCount(running),
    formatCount(concurrency),
    formatCount(prefetch),
  ]);
  const headings = [
    "Program",
    numberColumn("Running"),
    numberColumn("Concurrency"),
    numberColumn("Prefetch"),
  ];
  const none = "No listener is connected.";
  return card(title, null, grid(headings, rows, { none }));
}

/**
 * The messages of a queue on the console's page Queues: a list for each state, and one whole
 * message.
 *
 * Dead and completed messages begin with the newest. A progress such as `40` or `40%` is drawn as a
 * bar.
 *
 * A _dead_ message, or _dead letter_, has failed too often, or its listener has given up. A
 * _blocked_ message waits for an earlier message with the same ordering key. `queue` is always a
 * queue's path, such as `acme/queue:mail/`.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { textOfKey, toLatin1 } from "../base/encoding/latin1.ts";
import { formatCount, shortened } from "../base/encoding/text.ts";
import type { ListedQueue } from "../client/admin/queue_overview.ts";
import type { QueueMessage } from "../client/operations/queue_message.ts";
import { DENO_KV_QUEUE, shownQueue } from "../proto/formats/queue_path.ts";
import type { Bytes } from "./api.ts";
import { keyField, lineOf, utf8BytesOf } from "./display.ts";
import { href, hrefWith, type Parameters } from "./location.ts";
import {
  changeButton,
  promoteButton,
  queueAt,
  queuesIn,
  type Verb,
} from "./queue_actions.ts";
import {
  factList,
  nameOf,
  progressView,
  type QueueAddress,
  spanText,
  type State,
  STATES,
  valueText,
} from "./queue_text.ts";
import { capitalized, timeText } from "./units.ts";
import { ValueView } from "./value.ts";
import {
  ACTIONS_COLUMN,
  card,
  cardOf,
  empty,
  grid,
  type GridColumn,
  numberColumn,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, code, div, h3, pre, span } = tags;

const POLL = { everyMs: 2000 };
const PAGE_MESSAGES = 20;
const PREVIEW_CHARACTERS = 100;
/** A value of Deno KV can be decoded only if it is whole, so a preview reads more than it shows. */
const PREVIEW_BYTES = 4096;

/** What can be done with the messages in each state. */
const VERBS: Readonly<Record<State, readonly Verb[]>> = {
  delayed: ["cancel"],
  blocked: ["cancel"],
  ready: ["cancel"],
  running: ["cancel"],
  completed: [],
  dead: ["retry", "drop"],
};

/** The cells of a list, by the headings of their columns. */
const CELLS = {
  Enqueued: ({ enqueuedAtMs }) => timeText(enqueuedAtMs),
  Due: ({ dueAtMs }) => timeText(dueAtMs),
  // For a dead or completed message, `dueAtMs` is the time at which it ended.
  Ended: ({ dueAtMs }) => timeText(dueAtMs),
  "Ordering key": ({ orderingKey }) => code(null, orderingKey),
  Priority: ({ priority }) => priority,
  Deliveries: deliveriesOf,
  Waited: waitTimeOf,
  Ran: runTimeOf,
  Progress: ({ progress }) => progressView(progress),
  Listener: ({ holder }) => holder,
  Result: ({ result }) =>
    result && code(null, lineOf(toLatin1(result), PREVIEW_CHARACTERS)),
  "Last error": ({ error }) => shortened(error?.message ?? "", 200),
} satisfies Record<string, (message: QueueMessage) => ComponentChildren>;

type Heading = keyof typeof CELLS;

const NUMBERS: readonly Heading[] = ["Priority", "Deliveries", "Waited", "Ran"];

/** The columns that the list of each state has, besides the id and the value. */
const COLUMNS: Readonly<Record<State, readonly Heading[]>> = {
  delayed: ["Due", "Deliveries", "Last error"],
  blocked: ["Enqueued", "Ordering key"],
  ready: ["Due", "Priority", "Deliveries", "Last error"],
  running: ["Listener", "Deliveries", "Ran", "Progress"],
  completed: ["Ended", "Deliveries", "Waited", "Ran", "Result"],
  dead: ["Ended", "Deliveries", "Last error"],
};

function columnsOf(state: State): GridColumn[] {
  return COLUMNS[state].map((heading) =>
    NUMBERS.includes(heading) ? numberColumn(heading) : heading
  );
}

function buttonsOf(place: QueueAddress, message: QueueMessage): VNode[] {
  const { id, state } = message;
  if (message.isCancelled) return [span(null, "Cancelled")];
  const changes = VERBS[state].map((verb) => changeButton(verb, place, id));
  return state === "delayed" ? [promoteButton(place, id), ...changes] : changes;
}

interface MessagesProps {
  readonly place: QueueAddress;
  readonly status: ListedQueue;
  /** True if the queue has the setting `keep`, and so keeps its completed messages. */
  readonly isKeeping: boolean;
  readonly state: State;
  /** Where the page of messages begins; empty for the first page. */
  readonly start: Bytes;
}

/** One page of the messages in a state, below a tab for each state. */
export function Messages(props: MessagesProps): VNode {
  const { place, status, state, start } = props;
  const { queue, database } = place;
  const page = { start, limit: PAGE_MESSAGES, valueBytesMax: PREVIEW_BYTES };
  const request = { queue, state, ...page, newestFirst: hasEnded(state) };
  const load = async (signal: AbortSignal) =>
    (await queuesIn(database)).messages(request, { signal });
  const loaded = useLoad(load, [request], POLL);
  const tools = [
    status[state] > 0 && VERBS[state].map((verb) => changeButton(verb, place)),
    start !== "" && link("First page", { start: undefined }),
    loaded.data?.next && link("Next page", { start: loaded.data.next }),
  ];
  const messageRow = (message: QueueMessage) => [
    a(
      { href: hrefWith({ id: utf8BytesOf(message.id) }) },
      code(null, message.id),
    ),
    previewOf(queue, message.value),
    ...COLUMNS[state].map((heading) => CELLS[heading](message)),
    buttonsOf(place, message),
  ];
  const headings = ["Id", "Value", ...columnsOf(state), ACTIONS_COLUMN];
  const none = state === "completed" && !props.isKeeping
    ? "This queue keeps a completed message only if it has a result, and for up to an hour. To keep all completed messages, click Keep."
    : `There are no ${start === "" ? "" : "further "}${state} messages.`;
  return card(
    "Messages",
    tools,
    div(
      { class: "bar fields" },
      stateTabs(status, state),
      keyField("Find an id", "id", { keepsOthers: true }),
    ),
    when(
      loaded,
      ({ messages }) => grid(headings, messages.map(messageRow), { none }),
    ),
  );
}

/** A link to each state, with its number of messages. */
export function stateTabs(status: ListedQueue, state?: State): VNode {
  const tabs = STATES.map((tab) =>
    a(
      {
        href: hrefWith({ state: tab, start: undefined, id: undefined }),
        "aria-current": tab === state,
      },
      `${capitalized(tab)} `,
      span(
        { class: status[tab] > 0 ? `tally ${tab}` : "" },
        formatCount(status[tab]),
      ),
    )
  );
  return div({ class: "switch states" }, tabs);
}

/**
 * The first dead letters of a declaration. `backlogs` are the queues of its tenants with the most
 * dead letters or the longest waits.
 */
export function DeadLetters(
  { place, backlogs }: {
    place: QueueAddress;
    backlogs: readonly ListedQueue[];
  },
): VNode {
  const queues = backlogs.filter(({ dead }) => dead > 0).slice(0, PAGE_MESSAGES)
    .map(({ queue }) => queue).sort();
  const messageRow = (queue: Bytes, message: QueueMessage) => [
    code(null, nameOf(queue)),
    a(
      { href: href("queues", { queue, id: utf8BytesOf(message.id) }) },
      code(null, message.id),
    ),
    previewOf(queue, message.value),
    ...COLUMNS.dead.map((heading) => CELLS[heading](message)),
  ];
  const load = async (signal: AbortSignal) => {
    const overview = await queuesIn(place.database);
    const limit = Math.ceil(PAGE_MESSAGES / queues.length);
    const page = {
      start: "",
      limit,
      valueBytesMax: PREVIEW_BYTES,
      newestFirst: true,
    };
    const rows = await Promise.all(queues.map(async (queue) => {
      const { messages } = await overview.messages(
        { ...page, queue, state: "dead" },
        { signal },
      );
      return messages.map((message) => messageRow(queue, message));
    }));
    return rows.flat();
  };
  const headings = ["Queue", "Id", "Value", ...columnsOf("dead")];
  return card(
    "First dead letters",
    VERBS.dead.map((verb) => changeButton(verb, place)),
    when(
      useLoad(load, [place], POLL),
      (rows) => grid(headings, rows, { none: "There are no dead messages." }),
    ),
  );
}

function previewOf(queue: Bytes, value: Uint8Array): VNode {
  return code(null, shortened(valueText(queue, value), PREVIEW_CHARACTERS));
}

/** Everything about one message. `id` is the id as UTF-8. */
export function Message(
  { place, id }: { place: QueueAddress; id: Bytes },
): VNode {
  const { queue } = place;
  const name = textOfKey(id);
  const load = async (signal: AbortSignal) =>
    (await queueAt(place)).get(name, { signal });
  const loaded = useLoad(load, [place, id], POLL);
  const tools = [
    loaded.data && buttonsOf(place, loaded.data),
    link("Hide", { id: undefined }),
  ];
  const title = ["Message ", code({ ref: reveal }, name)];
  return cardOf({ title, tools }, loaded, (message) => {
    if (message === null) return empty("The queue has no such message.");
    const { value, result, error } = message;
    const isDenoKv = shownQueue(queue).name === DENO_KV_QUEUE;
    return [
      factsOf(message),
      h3(null, "Value"),
      isDenoKv ? block(valueText(queue, value)) : dataView(value),
      result && [h3(null, "Result"), dataView(result)],
      error &&
      [h3(null, "Last error"), block(stackText(error))],
    ];
  });
}

function stackText({ stack, message, cause }: Error): string {
  const causes = cause instanceof Error
    ? `\nCaused by: ${stackText(cause)}`
    : "";
  return (stack || message) + causes;
}

function factsOf(message: QueueMessage): ComponentChildren {
  const { state, timeLimitMs } = message;
  return factList({
    State: state,
    Enqueued: timeText(message.enqueuedAtMs),
    [hasEnded(state) ? "Ended" : "Due"]: timeText(message.dueAtMs),
    Deliveries: deliveriesOf(message),
    Priority: message.priority,
    "Ordering key": message.orderingKey,
    Listener: message.holder,
    Waited: waitTimeOf(message),
    Ran: runTimeOf(message),
    "Time limit": timeLimitMs ? spanText(timeLimitMs) : null,
    Progress: progressView(message.progress),
  });
}

function hasEnded(state: State): boolean {
  return state === "dead" || state === "completed";
}

/** How often a message has gone to a listener. `attempt` also counts a delivery to come. */
function deliveriesOf({ state, attempt }: QueueMessage): number {
  return state === "running" || state === "completed" ? attempt : attempt - 1;
}

/** The time from the enqueue to the last run. */
function waitTimeOf({ enqueuedAtMs, deliveredAtMs }: QueueMessage): string {
  return deliveredAtMs ? spanText(deliveredAtMs - enqueuedAtMs) : "";
}

/** How long the last delivery took, or has taken so far. */
function runTimeOf({ state, deliveredAtMs, dueAtMs }: QueueMessage): string {
  if (!deliveredAtMs) return "";
  return spanText((state === "running" ? Date.now() : dueAtMs) - deliveredAtMs);
}

function dataView(value: Uint8Array): ComponentChildren {
  return h(ValueView, { entry: { key: "", value: toLatin1(value) } });
}

function block(text: string): VNode {
  return pre({ class: "value", tabIndex: 0 }, text);
}

function link(text: string, parameters: Parameters): VNode {
  return a({ class: "button quiet", href: hrefWith(parameters) }, text);
}

/** As the `ref` of an element, scrolls to the element when it appears. */
function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: "center" });
}

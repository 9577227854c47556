/**
 * The queues on the Live page: their counts, the messages in one state, and one whole message.
 *
 * @module
 */

import { h, type VNode } from "preact";
import { fromLatin1 } from "../../base/latin1.ts";
import type { ClientMethod } from "../../base/protobuf.ts";
import { formatCount, shortened } from "../../base/text.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  DENO_KV_QUEUE,
  MESSAGE_STATES,
  shownQueue,
} from "../../proto/formats/queue_path.ts";
import {
  type ChangeMessagesRequestAction as Verb,
  KEY_VALUE_METHODS,
  type QueueMessage,
  QUEUES_METHODS,
  type TransactResponse,
} from "../../proto/generated/console_data.ts";
import { actionButton } from "./action.ts";
import { type Bytes, call, callShards, shardsOf } from "./api.ts";
import { bytesOf, commandText, lineOf } from "./display.ts";
import { hrefWith, type Parameters } from "./location.ts";
import { capitalized, timeText } from "./units.ts";
import { v8Text } from "./v8_text.ts";
import {
  cardOf,
  empty,
  grid,
  type Loaded,
  note,
  type PageProps,
  tags,
  useCall,
  useLoad,
} from "./view.ts";

const { a, code, pre } = tags;

const { GetMessage, GetQueue, ListMessages, ListQueues } = QUEUES_METHODS;

const POLL = { everyMs: 3000 };
const QUEUES_MAX = 50;
const PAGE_MESSAGES = 20;
const PREVIEW_CHARACTERS = 100;
/** A value of Deno KV can be decoded only if it is whole, so a preview reads more than it shows. */
const PREVIEW_BYTES = 4096;

/** What can be done with the messages in each state. */
const VERBS: Readonly<Record<QueueMessage["state"], readonly Verb[]>> = {
  ready: ["cancel"],
  blocked: ["cancel"],
  delayed: ["cancel"],
  running: [],
  dead: ["retry", "drop"],
  completed: [],
};

/** A queue, and its database or shard. */
interface Place {
  readonly queue: Bytes;
  readonly database: string;
}

export type Props = PageProps & { readonly prefix: Bytes };

/** Polls what each shard lists below the prefix. */
export function useList<List>(
  method: ClientMethod<{ prefix: Bytes }, List>,
  { database, prefix }: Props,
): Loaded<List[]> {
  const shards = shardsOf(database, folderRange(prefix));
  const load = (signal: AbortSignal) =>
    callShards(method, { prefix }, { shards, signal });
  return useLoad(load, [prefix], POLL);
}

export function Queues(props: Props) {
  const loaded = useList(ListQueues, props);
  const headings = MESSAGE_STATES.map((state) => `#${capitalized(state)}`);
  return cardOf({ title: "Queues" }, loaded, (pages) => {
    const all = pages.flatMap(({ queues }) => queues);
    const rows = all.slice(0, QUEUES_MAX).map(({ queue, ...counts }) => [
      code(null, nameOf(queue)),
      ...MESSAGE_STATES.map((state) =>
        counts[state] === 0 ? "0" : a({
          href: hrefWith({ queue, state, start: undefined, id: undefined }),
          "aria-label": `${counts[state]} ${state} messages`,
        }, formatCount(counts[state]))
      ),
    ]);
    return [
      grid(["Name", ...headings], rows, { none: "No queue is in use." }),
      (all.length > QUEUES_MAX || pages.some(({ next }) => next !== "")) &&
      note("This list is incomplete. Choose a prefix, such as queue:m."),
    ];
  });
}

export function Messages(props: PageProps & { queue: Bytes }) {
  const { queue, parameters: { state: given, start = "", id } } = props;
  const state = MESSAGE_STATES.find((known) => known === given) ?? "dead";
  const [database = ""] = shardsOf(props.database, folderRange(queue));
  const place = { queue, database };
  const page = { start, limit: PAGE_MESSAGES, valueBytesMax: PREVIEW_BYTES };
  const request = { queue, state, ...page };
  const loaded = useCall(ListMessages, request, { database });
  const tools = [
    VERBS[state].map((verb) => changeButton(verb, place)),
    start !== "" && link("First page", { start: undefined }),
    loaded.data?.next && link("Next page", { start: loaded.data.next }),
    link("Close", { queue: undefined }),
  ];
  const rowOf = (message: QueueMessage) => [
    a({ href: hrefWith({ id: bytesOf(message.id) }) }, code(null, message.id)),
    timeText(message.dueAtMs),
    code(null, shortened(valueText(queue, message), PREVIEW_CHARACTERS)),
    message.holder || shortened(message.errors[0]?.message ?? "", 200),
    VERBS[state].map((verb) => changeButton(verb, place, message.id)),
  ];
  const time = state === "dead" ? "Died" : "Due";
  const about = state === "running" ? "Holder" : "Last error";
  const headings = ["Id", time, "Message", about, "_Actions"];
  const title = `${capitalized(state)} messages of ${nameOf(queue)}`;
  return [
    cardOf(
      { title, tools },
      loaded,
      ({ messages }) => grid(headings, messages.map(rowOf)),
    ),
    id &&
    h(Message, { ...place, id: new TextDecoder().decode(fromLatin1(id)) }),
  ];
}

function Message({ queue, database, id }: Place & { id: string }): VNode {
  const loaded = useCall(GetMessage, { queue, id }, { database });
  const block = (text: string) => pre({ class: "value", tabIndex: 0 }, text);
  const tools = link("Hide", { id: undefined });
  return cardOf({ title: `Message ${id}`, tools }, loaded, ({ message }) => {
    if (message === null) return empty("This message is gone.");
    const { state, attempt, priority, orderKey, holder, errors } = message;
    const facts = [
      `${capitalized(state)}${holder && ` on ${holder}`}`,
      `enqueued at ${timeText(message.enqueuedAtMs)}`,
      `deliveries: ${state === "running" ? attempt : attempt - 1}`,
      `priority: ${priority}`,
      `key: ${orderKey || "none"}`,
    ];
    const stacks = errors.map(({ stack, message }) => stack || message);
    return [
      note(facts.join("; ")),
      block(valueText(queue, message)),
      stacks.length > 0 && block(stacks.join("\nCaused by: ")),
    ];
  });
}

/** Without an id, the button changes all messages that `verb` applies to. */
function changeButton(verb: Verb, { queue, database }: Place, id = ""): VNode {
  const { prefix, name } = shownQueue(queue);
  const kind = verb === "cancel" ? "ready, blocked and delayed" : "dead";
  const effect = verb === "retry" ? "enqueues again" : "removes";
  const target = id ? `the message ${id}` : `all ${kind} messages`;
  const text = capitalized(verb) + (id ? "" : " all");
  return actionButton(text, {
    title: `${text} ${id ? "this message" : `${kind} messages`}`,
    // The confirming button can't be called "Cancel", because that is the button that closes the
    // dialog.
    verb: verb === "cancel" ? "Remove" : capitalized(verb),
    about: `This ${effect} ${target}.`,
    ...verb !== "retry" && { isDestructive: true },
    command: () =>
      commandText(`queue ${verb}`, [lineOf(name), ...id ? [id] : []], {
        all: !id,
        prefix: lineOf(prefix) || false,
        database,
      }),
    async run(_, { signal }) {
      const options = { database, signal };
      const { sequence } = await call(GetQueue, { queue }, options);
      const which = id ? { id } : { allThrough: sequence };
      const change = { type: "changeMessages", queue, action: verb } as const;
      for (let start: Bytes | undefined = ""; start !== undefined;) {
        const { results: [result] }: TransactResponse = await call(
          KEY_VALUE_METHODS.Transact,
          { compares: [], then: [{ ...change, ...which, start }], else: [] },
          options,
        );
        if (result?.type !== "changeMessages") return;
        if (id && !result.count) throw new Error("This message has moved on.");
        start = result.next;
      }
    },
  });
}

function link(text: string, parameters: Parameters): VNode {
  return a({ class: "button quiet", href: hrefWith(parameters) }, text);
}

function nameOf(queue: Bytes): string {
  const { prefix, name } = shownQueue(queue);
  return lineOf(prefix ? `${name} in ${prefix}` : name);
}

function valueText(queue: Bytes, { value }: QueueMessage): string {
  const isDenoKv = shownQueue(queue).name === DENO_KV_QUEUE;
  return isDenoKv && v8Text(fromLatin1(value)) || lineOf(value);
}

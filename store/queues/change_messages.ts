/**
 * Chooses the messages that a request cancels, promotes, drops, retries or clears: one message, or
 * one page of the messages that existed when the client began. `ChangeMessagesRequest` in
 * `proto/kvstore.proto` explains these actions, and `messages.ts` the states of a message. A
 * message's _head_ is its small, changing part, which stays in memory (`head.ts`).
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import { WORK } from "../../base/resources/work.ts";
import type {
  ChangeMessagesRequest,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { Head, QueueIndex } from "./message_index.ts";
import { isWaiting, type Messages } from "./messages.ts";

/** One operation looks at this many messages at most, so that it ends soon. */
export const PAGE_MESSAGES = 256;
/** A page also ends at this size, because the disk reads a message to free its space. */
const PAGE_BYTES = 8 * MIB;
/** About the work of removing a full page. */
export const PAGE_WORK = PAGE_MESSAGES * WORK.message +
  PAGE_BYTES * WORK.readByte;
/**
 * The states that a cancel searches, in this order. A waiting message only moves to a later state
 * of this list, so a message that moves between two pages isn't missed.
 */
const WAITING = ["blocked", "delayed", "ready"] as const;
const DEAD = ["dead"] as const;
/** What a clear searches. `bareIds` are the completed messages of which only the id is kept. */
const EVERYTHING = [
  "running",
  ...WAITING,
  "dead",
  "completed",
  "bareIds",
] as const;

type Changes = Pick<
  Messages,
  "remove" | "retry" | "clear" | "promote" | "hasDelay"
>;

/**
 * Cancels or promotes waiting messages, drops or retries dead messages, or clears messages in any
 * state.
 */
export function changeMessages(
  request: ChangeMessagesRequest,
  queue: QueueIndex,
  messages: Changes,
): QueueChangeResponse {
  const { heads, next } = request.id === ""
    ? choosePage(request, queue)
    : chooseById(request, { queue, messages });
  for (const head of heads) {
    if (request.action === "retry") messages.retry(queue, head);
    else if (request.action === "promote") messages.promote(queue, head);
    else if (request.action === "clear") messages.clear(queue, head);
    else messages.remove(queue, head);
  }
  const count = heads.length;
  return next === undefined ? { count } : { count, next };
}

/** The messages to change, and where the next page starts if there is one. */
interface Choice {
  readonly heads: readonly Head[];
  readonly next?: string;
}

function chooseById(
  { action, id }: ChangeMessagesRequest,
  { queue, messages }: { queue: QueueIndex; messages: Changes },
): Choice {
  // Two messages can have one id: a running message, and its "rerun", which waits for the running
  // message to end. The id then means the rerun.
  const head = queue.rerunOf(id) ?? queue.find(id);
  if (head === undefined) return { heads: [] };
  if (action === "clear") return { heads: [head] };
  if (action === "promote") {
    return { heads: messages.hasDelay(head) ? [head] : [] };
  }
  const fits = action === "cancel" ? isWaiting(head) : head.state === "dead";
  return { heads: fits ? [head] : [] };
}

/**
 * The start of a page is one digit, which is the position of a state in the list of states,
 * followed by the index's cursor within that state.
 */
function choosePage(
  { action, allThrough, start = "" }: ChangeMessagesRequest,
  queue: QueueIndex,
): Choice {
  const heads: Head[] = [];
  const firstState = Number.parseInt(start.charAt(0)) || 0;
  let left = PAGE_MESSAGES;
  let bytes = 0;
  const isClear = action === "clear";
  const states = isClear ? EVERYTHING : action === "cancel" ? WAITING : DEAD;
  for (const [at, state] of states.entries()) {
    if (at < firstState) continue;
    const cursor = at === firstState ? start.slice(1) : "";
    const candidates = state === "bareIds"
      ? queue.bareIds(cursor)
      : queue.inOrder(state, cursor);
    for (const head of candidates) {
      if (left-- === 0 || bytes >= PAGE_BYTES) {
        // Between two pages, a ready message may start to run, and so move to a state that was
        // searched already. A clear therefore begins again after each page that has found messages.
        const beginsAgain = isClear && heads.length > 0;
        return { heads, next: beginsAgain ? "0" : at + queue.cursorOf(head) };
      }
      // `allThrough` is the store's sequence when the client began. From that sequence, a message
      // gets its `number` at the enqueue, and a dead message got its `turn` when it died.
      const since = state === "dead" && !isClear ? head.turn : head.number;
      if (since > allThrough) continue;
      heads.push(head);
      bytes += head.bodyBytes + head.noteBytes;
    }
  }
  return { heads };
}

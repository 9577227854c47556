/**
 * Chooses the messages that a request cancels, drops or retries: one message, or one page of the
 * messages that existed when the client began.
 *
 * @module
 */

import type {
  ChangeMessagesRequest,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { Head, QueueIndex } from "./message_index.ts";
import { isWaiting, type Messages } from "./messages.ts";

/** One operation looks at this many messages at most, so that it ends soon. */
const PAGE_MESSAGES = 256;
/**
 * The states that a cancel searches, in this order. A waiting message only moves to a later state
 * of this list, so a message that moves between two pages isn't missed.
 */
const WAITING = ["blocked", "delayed", "ready"] as const;
const DEAD = ["dead"] as const;

/** Cancels waiting messages, or drops or retries dead messages. */
export function changeMessages(
  request: ChangeMessagesRequest,
  queue: QueueIndex,
  messages: Pick<Messages, "remove" | "retry">,
): QueueChangeResponse {
  const { heads, next } = request.id === ""
    ? choosePage(request, queue)
    : chooseById(request, queue);
  for (const head of heads) {
    if (request.action === "retry") messages.retry(queue, head);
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
  queue: QueueIndex,
): Choice {
  const head = queue.successorOf(id) ?? queue.find(id);
  if (head === undefined) return { heads: [] };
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
  for (const [at, state] of (action === "cancel" ? WAITING : DEAD).entries()) {
    if (at < firstState) continue;
    const cursor = at === firstState ? start.slice(1) : "";
    for (const head of queue.inOrder(state, cursor)) {
      if (left-- === 0) return { heads, next: at + queue.cursorOf(head) };
      // A message gets its number at the enqueue, and a dead message got its turn when it died.
      const since = state === "dead" ? head.turn : head.number;
      if (since <= allThrough) heads.push(head);
    }
  }
  return { heads };
}

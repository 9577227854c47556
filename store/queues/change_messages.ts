/**
 * Chooses the messages that a request cancels, promotes, drops, retries or clears: one message, or
 * one page of the messages that existed when the client began. `ChangeMessagesRequest` in
 * `proto/kvstore.proto` explains these actions, and `messages.ts` the states of a message.
 *
 * In log entries with the rule `cancelsEveryState`, a cancel applies to a message in any state, and
 * a cancel of all messages applies to the running ones, too. In older entries, both apply only to
 * waiting messages.
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import { WORK } from "../../base/resources/work.ts";
import type {
  ChangeMessagesRequest,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import type { Head, QueueIndex } from "./message_index.ts";
import { isWaiting, type Messages } from "./messages.ts";

/** One operation looks at this many messages at most, so that it ends soon. */
export const PAGE_MESSAGES = 256;
/** A page also ends at this size, because the disk reads a message to free its space. */
const PAGE_BYTES = 8 * MIB;
/** About the work of removing a full page. */
export const PAGE_WORK = PAGE_MESSAGES * WORK.message +
  PAGE_BYTES * WORK.readByte;
/** A waiting message only moves to a later state of this list, so no page misses that message. */
const WAITING = ["blocked", "delayed", "ready"] as const;
/** A running message may move back to an earlier state of this list, so a cancel makes passes. */
const UNFINISHED = [...WAITING, "running"] as const;
/** Before a page's start: an earlier page of this pass has found a message. */
const HAS_FOUND = "+";
/** The start of the first state, without a cursor. */
const FIRST_PAGE = "0";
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
  "remove" | "retry" | "clear" | "promote" | "hasDelay" | "cancel"
>;

/** What a request changes, and by which rules. */
interface Target {
  readonly queue: QueueIndex;
  readonly messages: Changes;
  readonly rules: Pick<LogEntryRules, "cancelsEveryState">;
}

/** Promotes waiting messages, drops or retries dead messages, or cancels or clears messages. */
export function changeMessages(
  request: ChangeMessagesRequest,
  target: Target,
): QueueChangeResponse {
  const { queue, messages, rules } = target;
  const { action, id } = request;
  if (action === "cancel" && rules.cancelsEveryState) {
    return id === "" ? cancelPage(request, target) : cancelById(id, target);
  }
  const states = action === "clear"
    ? EVERYTHING
    : action === "cancel"
    ? WAITING
    : DEAD;
  const { heads, next } = id === ""
    ? choosePage(request, { queue, states })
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

/** Cancels the message with an id, and its rerun. The two count as one. */
function cancelById(
  id: string,
  { queue, messages }: Target,
): QueueChangeResponse {
  const results = [queue.rerunOf(id), queue.find(id)]
    .map((head) => head !== undefined && messages.cancel(queue, head));
  return { count: Number(results.includes(true)) };
}

/**
 * Cancels one page of a _pass_ over the unfinished messages. Between two pages, a running message
 * may fail, and so move to a state that was searched already. So a pass of several pages that has
 * found a message is followed by another pass.
 */
function cancelPage(
  request: ChangeMessagesRequest,
  { queue, messages }: Target,
): QueueChangeResponse {
  const given = request.start ?? "";
  const start = given.startsWith(HAS_FOUND) ? given.slice(1) : given;
  const { heads, next } = choosePage(
    { ...request, start },
    { queue, states: UNFINISHED },
  );
  const count = heads.filter((head) => messages.cancel(queue, head)).length;
  const hasFound = given !== start || count > 0;
  if (next !== undefined) {
    return { count, next: hasFound ? HAS_FOUND + next : next };
  }
  return hasFound && start.length > FIRST_PAGE.length
    ? { count, next: FIRST_PAGE }
    : { count };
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
  { queue, states }: {
    queue: QueueIndex;
    states: readonly (typeof EVERYTHING)[number][];
  },
): Choice {
  const heads: Head[] = [];
  const firstState = Number.parseInt(start.charAt(0)) || 0;
  let left = PAGE_MESSAGES;
  let bytes = 0;
  const isClear = action === "clear";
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
        return {
          heads,
          next: beginsAgain ? FIRST_PAGE : at + queue.cursorOf(head),
        };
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

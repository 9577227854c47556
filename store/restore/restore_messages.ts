/**
 * Loads the messages of a backup into a group that is being restored (`restore.ts`). They come from
 * a client, so each is verified first: a message that breaks the rules of the index of messages
 * (`store/queues/message_index.ts`) would stop every replica.
 *
 * A message has up to three parts. Its _head_ has its queue, id and state, its _body_ has the value
 * and the options, and its _note_ has errors, progress and result. `MessageHead` in
 * `proto/entry.proto` explains each field of a head.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Mutable } from "../../base/encoding/protobuf.ts";
import { queuePartsOf } from "../../proto/formats/queue_path.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  type MessageHead,
  type MessageRow,
  readMessageBody,
  readMessageNote,
} from "../../proto/generated/entry.ts";
import { decodeRow } from "../decode_row.ts";
import type { MessageIndex } from "../queues/message_index.ts";
import { malformedRestore } from "./restore_block.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { StoreState } from "../rows.ts";
import { quoteKey } from "../indexes/entries.ts";

/** What loading a message needs from the store. */
export interface MessageTarget {
  readonly state: Mutable<Pick<StoreState, "sequence">>;
  readonly messageIndex: Pick<MessageIndex, "heads" | "add" | "nextSequence">;
}

/**
 * The highest count or time in a restored message. The store adds such numbers, and the sums must
 * stay safe integers.
 */
const NUMBER_MAX = 2 ** 51;

/** Adds a message of a backup. Returns the error if the message is invalid. */
export function restoreMessage(
  { head, body, note }: MessageRow,
  { state, messageIndex }: MessageTarget,
): ErrorResult | null {
  if (head === null) return malformed("a message has no head");
  const queue = messageIndex.heads.queue(head.queue);
  // A _rerun_ shares its id with a running message, and is blocked until that delivery ends.
  const namesake = head.isRerun
    ? queue?.rerunOf(head.id)
    : queue?.find(head.id);
  const problem = namesake === undefined
    ? problemOfHead(head) ?? problemOfParts(head, { body, note })
    : "the id of another message";
  if (problem !== null) {
    const name = `${quoteKey(head.id)} of ${quoteKey(head.queue)}`;
    return malformed(`the message ${name} has ${problem}`);
  }
  // Messages that are enqueued after the restore must sort after the restored messages.
  const { turn, arrival, delivery } = head;
  state.sequence = Math.max(state.sequence, turn, arrival, delivery);
  // A new number is certain to be unused. The order of the messages doesn't depend on it.
  const number = messageIndex.nextSequence();
  // `hasSharedHolder` says that the message's listener listens to a declaration for all tenants.
  // That declaration may not be loaded yet, and the end of the restore ends all deliveries anyway.
  messageIndex.add({ ...head, number, hasSharedHolder: false }, body, note);
  return null;
}

/** Completes the sentence "the message has …"; null if the head is valid. */
function problemOfHead(head: MessageHead): string | null {
  const { queue, state, isRerun, orderingKey } = head;
  // In the store's keys, a slash and a zero byte mark the end of a queue's name.
  const isQueue = queue.length <= LIMITS.queueBytesMax &&
    queuePartsOf(queue) !== null && !queue.includes("/\0");
  if (!isQueue || isDeclaration(queue)) return "an invalid queue";
  if (head.id === "") return "no id";
  if (Math.abs(head.priority) > LIMITS.messagePriorityMax) {
    return `the priority ${head.priority}`;
  }
  for (const [field, value] of Object.entries(head)) {
    if (typeof value !== "number" || field === "priority") continue;
    if (!isInRange(value)) return `${value} as its ${field}`;
  }
  if (isRerun && state !== "blocked") {
    return "the mark of a rerun, but isn't blocked";
  }
  if (head.hasSucceeded && state !== "running") {
    return "a final result, but isn't running";
  }
  if (head.hasCancel && state !== "running") {
    return "the mark of a cancel, but isn't running";
  }
  if (head.isResultOnly && (state !== "completed" || head.keptUntilMs === 0)) {
    return "only a result, but isn't kept";
  }
  // Only a rerun, or a message behind another with the same ordering key, can be blocked.
  const isStuck = state === "blocked" && !isRerun && orderingKey === "";
  return isStuck ? "nothing that blocks it" : null;
}

/** Like {@linkcode problemOfHead}, for the body and the note. */
function problemOfParts(
  { state }: MessageHead,
  { body, note }: Pick<MessageRow, "body" | "note">,
): string | null {
  if (body.length === 0 && state !== "completed") return "no body";
  try {
    decodeRow(readMessageNote, note);
    const { backoff } = decodeRow(readMessageBody, body);
    return backoff?.pausesMs.every(isInRange) ?? true
      ? null
      : "an invalid pause";
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT")) throw error;
    return "a body or a note that can't be decoded";
  }
}

function isInRange(value: number): boolean {
  return value >= 0 && value <= NUMBER_MAX;
}

function malformed(reason: string): ErrorResult {
  return errorResult("MALFORMED", malformedRestore(reason).message);
}

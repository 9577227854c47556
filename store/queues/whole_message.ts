/**
 * A message as programs see it, put together from the three parts that `message_index.ts` stores.
 * The head has the state, and is also in memory. The _body_ has the value and the options, and
 * the _note_ has the errors, the progress and the result.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import { isCancelled } from "./head.ts";
import { MESSAGE_OVERHEAD_BYTES } from "./keys.ts";
import type { Head, MessageIndex } from "./message_index.ts";

const NO_FAILURES: readonly api.Failure[] = [];

/** A message, with the number that tells it from earlier and later messages with its id. */
export interface NumberedMessage {
  readonly number: number;
  readonly message: api.QueueMessage;
}

/** Reads a whole message in the form of the API, but without its `holder`. */
export function readMessage(
  index: Pick<MessageIndex, "body" | "note">,
  head: Head,
): api.QueueMessage {
  const { state } = head;
  const body = index.body(head);
  const note = index.note(head);
  const value = body?.value ?? NO_BYTES;
  const wasDelivered = state === "running" || state === "completed";
  return {
    id: head.id,
    value,
    valueBytes: value.length,
    state,
    attempt: head.attempts + 1,
    // If the queue keeps only a completed message's result, this time has moved into the head.
    enqueuedAtMs: body?.enqueuedAtMs ?? head.enqueuedAtMs ?? 0,
    dueAtMs: head.dueAtMs,
    priority: head.priority,
    orderingKey: head.orderingKey,
    errors: note?.errors ?? NO_FAILURES,
    delivery: state === "running" ? head.delivery : 0,
    holder: "",
    progress: note?.progress,
    result: note?.result,
    traceParent: body?.traceParent,
    timeoutMs: head.timeoutMs || undefined,
    deliveredAtMs: wasDelivered ? head.deliveredAtMs : undefined,
    isCancelled: isCancelled(head) || undefined,
  };
}

/** About how many bytes of memory a message takes. */
export function sizeOf(message: api.QueueMessage): number {
  const { value, progress, result, errors } = message;
  let bytes = MESSAGE_OVERHEAD_BYTES + value.length + (progress?.length ?? 0) +
    (result?.length ?? 0);
  for (const { name, message, stack } of errors) {
    bytes += name.length + message.length + stack.length;
  }
  return bytes;
}

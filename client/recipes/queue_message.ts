/**
 * The messages of queues, as programs send and receive them.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import {
  decodeMessage,
  dueMsOf,
  encodeMessage,
  idOf,
  type MessageHeader,
  newMessageId,
  waitingKey,
} from "../../proto/formats/queue_format.ts";
import { checkArgument, type OptionKinds } from "../arguments.ts";
import { toBytes, type Value } from "../keys.ts";
import type { Entry } from "../result.ts";

/** When a message is delivered, and how often it is retried. */
export interface MessageOptions {
  /** Milliseconds before the first delivery, by the clocks of the programs. Default: 0. */
  readonly delayMs?: number;
  /**
   * The pause in milliseconds before each retry. A message whose handler throws once more becomes a dead
   * letter. Default: 100, 1000, 5000, 30,000 and 60,000, as in Deno KV.
   */
  readonly backoffMs?: readonly number[];
}

/** @internal */
export const MESSAGE_OPTIONS = {
  delayMs: "duration",
  backoffMs: "durations",
} as const satisfies OptionKinds<MessageOptions>;

/** Leaves room in a request for the keys and the header with which a listener moves the message. */
const MESSAGE_BYTES_MAX = 1024 * 1024;

/** A message that a handler gets, or a dead letter. */
export class QueueMessage {
  /** The same in every delivery, so a handler can recognize a message that it has handled before. */
  readonly id: string;
  /** The value as bytes. */
  readonly value: Uint8Array;
  /** The number of this delivery, from 1. Deliveries whose listener was lost count, too. */
  readonly attempt: number;
  /** Unix time in milliseconds, by the clock of the sender. */
  readonly enqueuedAtMs: number;
  /** Why the previous delivery failed; null if there was none. */
  readonly lastError: string | null;

  /**
   * The key of the entry is without the prefix of its queue.
   *
   * @internal
   */
  constructor(entry: Pick<Entry, "key" | "value">) {
    const { header, value } = decodeMessage(entry.value);
    const { failures = 0, interruptions = 0, error = null } = header;
    this.id = idOf(entry.key);
    this.value = value;
    this.attempt = 1 + failures + interruptions;
    this.enqueuedAtMs = dueMsOf(this.id);
    this.lastError = error;
  }

  /** Decodes the value as UTF-8. */
  text(): string {
    return new TextDecoder("utf-8", { ignoreBOM: true }).decode(this.value);
  }

  /**
   * Parses the value as JSON. The type is what you expect it to be: nothing checks it.
   *
   * @throws {SyntaxError} if it isn't valid JSON.
   */
  json<Type = unknown>(): Type {
    return JSON.parse(this.text());
  }
}

/**
 * @throws {TypeError} if the name can't be part of a queue's keys.
 * @internal
 */
export function checkQueueName(name: string): void {
  checkArgument("name", { kind: "text", value: name });
  if (/^[^/]{1,255}$/.test(name)) return;
  throw new TypeError(
    `The name of a queue must have 1 to 255 characters and no /, not ${
      JSON.stringify(name)
    }`,
  );
}

/**
 * The key and the value that add a message to a queue. The key is without the prefix of the queue.
 *
 * @throws {DkvError} VALUE_TOO_LARGE
 * @internal
 */
export function newMessage(
  message: MessageOptions & Pick<MessageHeader, "keysIfUndelivered"> & {
    value: Value;
  },
): { id: string; key: string; value: Uint8Array } {
  const { delayMs = 0, backoffMs, keysIfUndelivered } = message;
  const header = {
    ...backoffMs && { backoffMs },
    ...keysIfUndelivered?.length && { keysIfUndelivered },
  };
  const bytes = toBytes(message.value);
  const value = encodeMessage({ header, value: bytes });
  if (value.length > MESSAGE_BYTES_MAX + 1024) {
    throw new DkvError(
      "VALUE_TOO_LARGE",
      `The message is too large: ${value.length} bytes with its options, at most ${MESSAGE_BYTES_MAX}`,
    );
  }
  const nowMs = Date.now();
  const id = newMessageId(nowMs);
  const key = waitingKey(id, delayMs > 0 ? nowMs + delayMs : null);
  return { id, key, value };
}

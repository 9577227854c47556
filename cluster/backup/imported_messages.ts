/**
 * Converts the messages in a file of Deno KV to the rows that a restore loads, for
 * `denokv_file.ts`. `store/queues/message_index.ts` explains the parts of a row: head, body and
 * note.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import {
  type MessageRow,
  writeMessageBody,
  writeMessageNote,
} from "../../proto/generated/entry.ts";
import { EMPTY_HEAD } from "../../store/queues/head.ts";
import type { Key } from "../../store/range.ts";

/** As a Unix time in milliseconds, this is in the year 10889. */
const NUMBER_MAX = 2 ** 48;

/** A message of another store. Times are Unix times. */
export interface ImportedMessage {
  readonly queue: Key;
  readonly id: string;
  readonly value: Uint8Array;
  readonly state: "ready" | "delayed";
  readonly enqueuedAtMs: number;
  readonly dueAtMs: number;
  readonly backoffMs: readonly number[];
  /** Encoded keys of Deno KV. */
  readonly keysIfUndelivered: readonly Key[];
}

/** Converts a message. `number` is its position among the messages of the backup, from 1. */
export function rowOfMessage(
  message: ImportedMessage,
  number: number,
): MessageRow {
  const { queue, id, state, backoffMs } = message;
  return {
    head: {
      ...EMPTY_HEAD,
      number,
      queue,
      id,
      state,
      // Messages that are otherwise equal sort by these two numbers: in the order of the backup.
      turn: number,
      arrival: number,
      dueAtMs: inRange(message.dueAtMs),
    },
    body: encode(writeMessageBody, {
      value: message.value,
      backoff: { pausesMs: backoffMs.map(inRange) },
      keysIfUndelivered: message.keysIfUndelivered.filter(Boolean),
      enqueuedAtMs: inRange(message.enqueuedAtMs),
    }),
    note: encode(writeMessageNote, { errors: [] }),
  };
}

/**
 * The nearest time that the store accepts. Other stores allow any number, and one such
 * message would otherwise make the whole restore fail.
 */
function inRange(number: number): number {
  return Math.min(Math.max(Math.ceil(number) || 0, 0), NUMBER_MAX);
}

/**
 * Converts the messages in a backup of dkv 0.2.0, or in a file of Deno KV, to the rows that a
 * restore loads. dkv 0.2.0 had one ordinary key for each message, whose value was the byte 3, a
 * line of JSON, and the message:
 *
 * ```text
 *   PREFIX queue:NAME/ready/ID              PREFIX queue:NAME/running/LEASE/ID
 *   PREFIX queue:NAME/delayed/DUE ID        PREFIX queue:NAME/dead/ID
 *   PREFIX queue:NAME/listeners/LEASE       no message
 * ```
 *
 * `DUE` and the beginning of `ID` are Unix times in milliseconds, as 12 hexadecimal digits.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { encode } from "../../base/protobuf.ts";
import {
  type MessageRow,
  writeMessageBody,
  writeMessageNote,
} from "../../proto/generated/entry.ts";
import { EMPTY_HEAD } from "../../store/queues/head.ts";
import type { Key } from "../../store/range.ts";
import type { BackupGroup } from "./backup.ts";

const OLD_KEY_REGEXP =
  /^(.*queue:[^/]+\/)(?:(ready|dead|running\/[\da-f-]+|delayed)\/([\da-f]{12})?([\da-f]{30})|listeners\/[\da-f-]+)$/s;
const NEWLINE = 0x0a;
/** As a Unix time in milliseconds, this is in the year 10889. */
const NUMBER_MAX = 2 ** 48;

/** The line of JSON in a message of 0.2.0. */
interface OldHeader {
  readonly backoffMs?: readonly number[];
  readonly failures?: number;
  readonly interruptions?: number;
  readonly error?: string;
  /** Encoded keys of Deno KV. */
  readonly keysIfUndelivered?: readonly Key[];
}

/** A message of another store. Times are Unix times. */
export interface ForeignMessage extends OldHeader {
  readonly queue: Key;
  readonly id: string;
  readonly value: Uint8Array;
  readonly state: "ready" | "delayed" | "dead";
  readonly enqueuedAtMs: number;
  readonly dueAtMs: number;
}

/** Converts a message. `number` is its position among the messages of the backup, from 1. */
export function rowOfMessage(
  message: ForeignMessage,
  number: number,
): MessageRow {
  const {
    queue,
    id,
    state,
    backoffMs,
    error,
    failures = 0,
    interruptions = 0,
  } = message;
  return {
    head: {
      ...EMPTY_HEAD,
      number,
      queue,
      id,
      state,
      turn: number,
      arrival: number,
      dueAtMs: inRange(message.dueAtMs),
      attempts: inRange(failures + interruptions),
      failures: inRange(failures),
    },
    body: encode(writeMessageBody, {
      value: message.value,
      backoff: backoffMs ? { pausesMs: backoffMs.map(inRange) } : null,
      keysIfUndelivered: message.keysIfUndelivered?.filter(Boolean) ?? [],
      enqueuedAtMs: inRange(message.enqueuedAtMs),
    }),
    note: encode(writeMessageNote, {
      errors: error ? [{ name: "Error", message: error, stack: "" }] : [],
    }),
  };
}

/**
 * The nearest count or time that the store accepts. Other stores allow any number, and one such
 * message would otherwise make the whole restore fail.
 */
function inRange(number: number): number {
  return Math.min(Math.max(Math.ceil(number) || 0, 0), NUMBER_MAX);
}

/**
 * Wraps a group from a backup of dkv 0.2.0, so that its messages are rows instead of keys. Messages
 * that were running become ready.
 */
export function withConvertedMessages(group: BackupGroup): BackupGroup {
  return {
    ...group,
    blocks: null,
    async *versions() {
      for await (const page of group.versions()) {
        yield page.filter(({ key }) => !isOldQueueKey(key));
      }
    },
    async *messages() {
      const existing = await existingMessages(group);
      for await (const page of group.versions()) {
        yield page.flatMap(({ key, revision, value }) => {
          const found = existing.get(key);
          if (found?.revision !== revision) return [];
          const message = decodeOld(OLD_KEY_REGEXP.exec(key)!, value);
          return rowOfMessage(message, found.number);
        });
      }
    },
  };
}

/**
 * In 0.2.0, a message moved to another key whenever its state changed, so the history has it
 * several times. This finds the keys that still exist, with the revisions of their last versions,
 * and numbers them in the order of their ids, which is the order of the enqueues.
 */
async function existingMessages(
  group: BackupGroup,
): Promise<Map<Key, { revision: number; number: number }>> {
  // By queue and id: if two keys claim to be the same message, the later one wins.
  const last = new Map<string, { key: Key; revision: number }>();
  for await (const page of group.versions()) {
    for (const { key, type, revision } of page) {
      const [, queue, , , id] = mayBeOld(key) && OLD_KEY_REGEXP.exec(key) || [];
      if (id === undefined) continue;
      const name = id + queue;
      if (type === "put") last.set(name, { key, revision });
      else if (last.get(name)?.key === key) last.delete(name);
    }
  }
  return new Map(
    [...last.keys()].sort().map((name, at) => {
      const { key, revision } = last.get(name)!;
      return [key, { revision, number: at + 1 }];
    }),
  );
}

/** True for the key of a message or a listener of 0.2.0. */
export function isOldQueueKey(key: Key): boolean {
  return mayBeOld(key) && OLD_KEY_REGEXP.test(key);
}

/**
 * A quick test whether a key may be a message of 0.2.0. It is false if the key is too long or has a
 * zero byte after a slash: no request could name such a queue today, so the key stays an ordinary
 * key.
 */
function mayBeOld(key: Key): boolean {
  return key.includes("queue:") && key.length <= LIMITS.queueBytesMax &&
    !key.includes("/\0");
}

function decodeOld(
  [, queue = "", folder = "", due, id = ""]: RegExpExecArray,
  stored: Uint8Array,
): ForeignMessage {
  const enqueuedAtMs = Number.parseInt(id.slice(0, 12), 16);
  const message = {
    queue,
    id,
    value: stored,
    state: folder === "delayed" || folder === "dead" ? folder : "ready",
    enqueuedAtMs,
    dueAtMs: due === undefined ? enqueuedAtMs : Number.parseInt(due, 16),
  } as const;
  const end = stored.indexOf(NEWLINE);
  try {
    const line = new TextDecoder().decode(stored.subarray(1, end));
    const header: OldHeader = JSON.parse(line);
    return { ...header, ...message, value: stored.subarray(end + 1) };
  } catch {
    // The value has no valid line of JSON. As in 0.2.0, all its bytes are then the message.
    return message;
  }
}

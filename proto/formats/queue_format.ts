/**
 * How a queue is stored: as ordinary keys, so that permissions, quotas and backups cover it. Each message
 * is one key, and a transaction moves it from one state to the next.
 *
 * ```text
 *   queue:NAME/ready/ID             waits for a listener
 *   queue:NAME/delayed/DUE ID       waits for its time, after `delayMs` or a failure
 *   queue:NAME/running/LEASE/ID     belongs to the listener with this lease
 *   queue:NAME/dead/ID              has failed too often
 *   queue:NAME/listeners/LEASE      exists as long as that lease
 * ```
 *
 * `DUE` and the beginning of `ID` are Unix times in milliseconds, as 12 hexadecimal digits. `queue:NAME` is
 * the shard key, so a queue is in one shard.
 *
 * @module
 */

/** All keys of queues begin with it. */
export const QUEUES = "queue:";
/** The name of the only queue of a Deno KV database. */
export const DENO_KV_QUEUE = "denokv";
/**
 * Precedes that queue among the keys of its database, as latin1. No key of Deno KV begins with this byte, so
 * `list` never returns messages, while a permission for the database includes them.
 */
export const DENO_KV_QUEUES = "\xff";
/** The pauses before the retries of a message, as in Deno KV. */
export const BACKOFF_MS: readonly number[] = [100, 1000, 5000, 30_000, 60_000];

/** A name of 255 characters, with what precedes and follows it. */
const QUEUE_KEY_BYTES_MAX = 900;
const TIME_DIGITS = 12;
/** A Deno KV value of the type `Uint8Array` begins with this byte. So an atomic write of Deno KV can enqueue. */
const FORMAT = 3;
const NEWLINE = 0x0a;
const encoder = new TextEncoder();

/** The folders of a queue that contain messages. */
export const QUEUE_STATES = ["ready", "delayed", "running", "dead"] as const;

/** What a queue remembers of a message, besides its value. Absent numbers are 0. */
export interface MessageHeader {
  /** Absent for {@linkcode BACKOFF_MS}. */
  readonly backoffMs?: readonly number[];
  /** How often a handler has thrown. */
  readonly failures?: number;
  /** How often a listener was lost with it. */
  readonly interruptions?: number;
  /** Why the last delivery failed. */
  readonly error?: string;
  /** For Deno KV: encoded keys, as latin1. */
  readonly keysIfUndelivered?: readonly string[];
}

/** The value of a message's key. */
export interface StoredMessage {
  readonly header: MessageHeader;
  readonly value: Uint8Array;
}

export function queuePrefix(name: string): string {
  return `${QUEUES}${name}/`;
}

const FOLDER_REGEXP =
  /queue:[^/]+\/(ready|delayed|running|dead|listeners)\/[^/]*\/?[^/]+$/;

/** The folder of a queue that a key of the store is in; undefined if it belongs to no queue. */
export function queueFolderOf(key: string): string | undefined {
  return key.includes(QUEUES)
    ? key.slice(-QUEUE_KEY_BYTES_MAX).match(FOLDER_REGEXP)?.[1]
    : undefined;
}

/** The key of the store, as latin1, that precedes the queue of a Deno KV database. */
export function denoKvQueuesPrefix(database: string): string {
  return `denokv/${database}/${DENO_KV_QUEUES}`;
}

/** The key of a message that waits, without the prefix of its queue. `dueMs` is null if it is ready. */
export function waitingKey(id: string, dueMs: number | null): string {
  return dueMs === null ? `ready/${id}` : `delayed/${timeDigits(dueMs)}${id}`;
}

/** The Unix time in a waiting key: since when, or from when on, the message can be delivered. */
export function dueMsOf(key: string): number {
  const at = key.lastIndexOf("/") + 1;
  return Number.parseInt(key.slice(at, at + TIME_DIGITS), 16) || 0;
}

/** The id of the message with this key, which is without the prefix of its queue. */
export function idOf(key: string): string {
  const skipped = key.startsWith("delayed/") ? TIME_DIGITS : 0;
  return key.slice(key.lastIndexOf("/") + 1 + skipped);
}

let sender: string | undefined;
let count = 0;

/** A unique id. The ids of one process ascend, and end with a counter. */
export function newMessageId(nowMs: number): string {
  if (sender === undefined || count === 2 ** 24) {
    const [first = 0, ...others] = crypto.getRandomValues(new Uint16Array(4));
    sender = others.map((one) => one.toString(16).padStart(4, "0")).join("");
    count = first;
  }
  return timeDigits(nowMs) + sender + (count++).toString(16).padStart(6, "0");
}

function timeDigits(timeMs: number): string {
  const wholeMs = Math.min(Math.ceil(timeMs), 16 ** TIME_DIGITS - 1);
  return wholeMs.toString(16).padStart(TIME_DIGITS, "0");
}

/** The format's byte, the header as a line of JSON, and the value. */
export function encodeMessage({ header, value }: StoredMessage): Uint8Array {
  const head = encoder.encode(
    `${String.fromCharCode(FORMAT)}${JSON.stringify(header)}\n`,
  );
  const stored = new Uint8Array(head.length + value.length);
  stored.set(head);
  stored.set(value, head.length);
  return stored;
}

/** The value of a dead letter that is ready again, with all its retries. */
export function revivedMessage(stored: Uint8Array): Uint8Array {
  const { header: old, value } = decodeMessage(stored);
  const { failures: _, interruptions: __, ...header } = old;
  return encodeMessage({ header, value });
}

/** Bytes in another format, which anybody with the permission can put there, count as the value. */
export function decodeMessage(stored: Uint8Array): StoredMessage {
  const end = stored.indexOf(NEWLINE);
  try {
    if (stored[0] === FORMAT && end > 0) {
      const line = new TextDecoder().decode(stored.subarray(1, end));
      return {
        header: { ...JSON.parse(line) },
        value: stored.subarray(end + 1),
      };
    }
  } catch {
    // Not JSON.
  }
  return { header: {}, value: stored };
}

/**
 * Converts the messages in a backup of dkv 0.2.0, or in a file of Deno KV, to the keys of
 * `store/queues/keys.ts`. dkv 0.2.0 had one ordinary key for each message, whose value was the byte
 * 3, a line of JSON, and the message:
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
import { encode, NO_BYTES } from "../../base/protobuf.ts";
import { deadlineOf, leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { writeStoredMessage } from "../../proto/generated/entry.ts";
import { baseOf } from "../../store/queues/keys.ts";
import type { Key } from "../../store/range.ts";
import type { BackupGroup, BackupVersion } from "./backup.ts";

const OLD_KEY_REGEXP =
  /^(.*queue:[^/]+\/)(?:(ready|dead|running\/[\da-f-]+|delayed)\/([\da-f]{12})?([\da-f]{30})|listeners\/[\da-f-]+)$/s;
const NEWLINE = 0x0a;

/** The line of JSON in a message of 0.2.0. */
interface OldHeader {
  readonly backoffMs?: readonly number[];
  readonly failures?: number;
  readonly interruptions?: number;
  readonly error?: string;
  /** Encoded keys of Deno KV. */
  readonly keysIfUndelivered?: readonly Key[];
}

/**
 * A message of another store. Times are Unix times. Messages become ready in the order of
 * `enqueuedAtMs` and `id`.
 */
export interface ForeignMessage extends OldHeader {
  readonly queue: Key;
  readonly id: string;
  readonly value: Uint8Array;
  readonly state: "ready" | "delayed" | "dead";
  readonly enqueuedAtMs: number;
  readonly dueAtMs: number;
}

/** The puts that create a message. */
export function versionsOfMessage(
  message: ForeignMessage,
  revision: number,
): BackupVersion[] {
  const { id, state, backoffMs, error, failures = 0, interruptions = 0 } =
    message;
  const base = baseOf(message.queue);
  const deadline = leaseOfDeadline(message.dueAtMs);
  const dueAtMs = deadlineOf(deadline);
  // A sequence normally comes from a revision. The time of the enqueue can take its place: a
  // restored cluster continues from a revision above any time in milliseconds, so new messages
  // still sort after the restored messages.
  const digits = (number: number, width: number) =>
    number.toString(36).padStart(width, "0");
  const sequence = digits(message.enqueuedAtMs, 11) + digits(0, 5);
  const places = {
    ready: `r${digits(LIMITS.messagePriorityMax + 1, 5)}`,
    delayed: `d${digits(dueAtMs, 9)}`,
    dead: "z",
  };
  const place = places[state] + sequence;
  const record = encode(writeStoredMessage, {
    ...message,
    priority: 0,
    orderKey: "",
    backoff: backoffMs ? { pausesMs: backoffMs.map(Math.ceil) } : null,
    keepIdMs: 0,
    keysIfUndelivered: message.keysIfUndelivered?.filter(Boolean) ?? [],
    dueAtMs,
    sequence,
    place,
    attempts: failures + interruptions,
    failures,
    crashes: 0,
    errors: error ? [{ name: "Error", message: error, stack: "" }] : [],
  });
  const put = {
    type: "put",
    revision,
    createRevision: revision,
    version: 1,
  } as const;
  const lease = state === "delayed" ? deadline : 0n;
  return [
    { ...put, key: `${base}m${id}`, value: record, lease: 0n },
    { ...put, key: base + place + id, value: NO_BYTES, lease },
  ];
}

/**
 * Wraps a group from a backup of dkv 0.2.0, so that its messages appear in the current format.
 * Messages that were running become ready.
 */
export function withConvertedMessages(group: BackupGroup): BackupGroup {
  return {
    ...group,
    blocks: null,
    async *versions() {
      // In 0.2.0, a message moved to another key whenever its state changed, so the history has it
      // several times. A first pass finds the keys that still exist, and only their last versions
      // are converted.
      const last = new Map<Key, number>();
      for await (const page of group.versions()) {
        for (const { key, type, revision } of page) {
          if (type === "delete") last.delete(key);
          else if (mayBeOld(key)) last.set(key, revision);
        }
      }
      for await (const page of group.versions()) {
        yield page.flatMap((version) => {
          const parts = mayBeOld(version.key) &&
            OLD_KEY_REGEXP.exec(version.key);
          if (!parts) return version;
          const isMessage = parts[2] &&
            last.get(version.key) === version.revision;
          return isMessage
            ? versionsOfMessage(
              decodeOld(parts, version.value),
              version.revision,
            )
            : [];
        });
      }
    },
  };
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

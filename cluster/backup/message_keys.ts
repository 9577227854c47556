/**
 * Converts the messages in a backup of format 2, which previews of dkv 0.3.0 wrote. They kept each
 * message in several keys, which begin with the base of its queue (`store/queues/keys.ts`):
 *
 * ```text
 *   m ID            a StoredMessage with the value, as it was enqueued
 *   s ID            a StoredMessage without the value. If this key exists, it has the current state
 *   e ID            StoredErrors: the last errors, if they were too long for the key `s`
 *   x LEASE ID      exists while a listener holds the message
 *   i ID            the id of a completed message, until the deadline of the key
 *   r b d z k …     keys that only sorted the messages, and marked the order keys in use
 * ```
 *
 * The keys of listeners and schedules haven't changed since, and stay as they are.
 *
 * @module
 */

import { encode, NO_BYTES, Reader } from "../../base/protobuf.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import {
  type MessageHead,
  type MessageRow,
  readStoredErrors,
  readStoredMessage,
  type StoredMessage,
  writeMessageBody,
  writeMessageNote,
} from "../../proto/generated/entry.ts";
import type { Failure } from "../../proto/generated/kvstore.ts";
import {
  baseOfKey,
  isQueueKey,
  NO_QUEUE,
  queueOf,
} from "../../store/queues/keys.ts";
import { EMPTY_HEAD } from "../../store/queues/head.ts";
import type { Key } from "../../store/range.ts";
import type { BackupGroup, BackupVersion } from "./backup.ts";

export const LAST_FORMAT_WITH_MESSAGE_KEYS = 2;

/** The letters of all keys that belonged to messages. */
const MESSAGE_KINDS = "msexirbdzk";
/** The length of the lease in the key of a running message. */
const LEASE_DIGITS = 13;
/**
 * A sequence is a text of this length that sorts like the moment at which the store made it. The
 * `place` of a message ends with the sequence of the moment at which it entered its state.
 */
const SEQUENCE_DIGITS = 16;
/** The state of a message, by the first letter of its `place`. */
const STATES: Readonly<Record<string, MessageHead["state"]>> = {
  r: "ready",
  b: "blocked",
  d: "delayed",
  z: "dead",
};

/** The last version of a key, without the value of a message. */
interface LastVersion {
  readonly revision: number;
  /** For the keys `m` and `s`. */
  readonly record?: StoredMessage;
  /** For the key `e`. */
  readonly errors?: readonly Failure[];
}

/**
 * Wraps a group from a backup of format 2, so that its messages are rows instead of keys. Messages
 * that were running become ready.
 */
export function withMessagesFromKeys(group: BackupGroup): BackupGroup {
  return {
    ...group,
    blocks: null,
    async *versions() {
      for await (const page of group.versions()) {
        yield page.filter(({ key }) => partsOf(key) === null);
      }
    },
    async *messages() {
      // The history may have several versions of each key. A first pass finds the last versions,
      // but keeps no values, which may not fit into memory.
      const keys = new MessageKeys();
      for await (const page of group.versions()) {
        for (const version of page) keys.add(version);
      }
      const numbers = keys.numberSequences();
      for await (const page of group.versions()) {
        yield page.flatMap((version) => keys.convert(version, numbers) ?? []);
      }
    },
  };
}

/** The keys of messages that exist at the end of a history. */
class MessageKeys {
  /** By the key. The key of a running message is listed without its lease. */
  readonly #last = new Map<Key, LastVersion>();

  /** Takes the next version of the history. */
  add({ key, type, revision, value }: BackupVersion): void {
    const { base, kind = "", id } = partsOf(key) ?? {};
    if (base === undefined || !"msexi".includes(kind)) return;
    const name = base + kind + id;
    if (type === "delete") return void this.#last.delete(name);
    if (kind === "m" || kind === "s") {
      const record = { ...readStoredMessage(readerOf(value)), value: NO_BYTES };
      this.#last.set(name, { revision, record });
    } else if (kind === "e") {
      this.#last.set(name, { revision, ...readStoredErrors(readerOf(value)) });
    } else {
      this.#last.set(name, { revision });
    }
  }

  /** Gives the sequences of all messages the numbers from 1 on, in their order. */
  numberSequences(): Map<string, number> {
    const sequences = new Set<string>();
    for (const { record } of this.#last.values()) {
      if (record === undefined) continue;
      sequences.add(record.sequence).add(record.place.slice(-SEQUENCE_DIGITS));
    }
    return new Map([...sequences].sort().map((text, at) => [text, at + 1]));
  }

  /** The row for the last version of a key `m` or `i`; null for any other version. */
  convert(
    { key, revision, value, lease }: BackupVersion,
    numbers: ReadonlyMap<string, number>,
  ): MessageRow | null {
    const parts = partsOf(key);
    if (parts === null || this.#last.get(key)?.revision !== revision) {
      return null;
    }
    const { base, kind, id } = parts;
    const named = { ...EMPTY_HEAD, queue: queueOf(base), id };
    if (kind === "i") return keptId(named, deadlineOf(lease));
    if (kind !== "m") return null;
    const enqueued = readStoredMessage(readerOf(value));
    const current = this.#last.get(`${base}s${id}`)?.record ?? enqueued;
    const { place, priority, orderKey, dueAtMs, failures, crashes } = current;
    const errors = this.#last.get(`${base}e${id}`)?.errors ?? current.errors;
    const wasRunning = this.#last.has(`${base}x${id}`);
    const arrival = numbers.get(current.sequence)!;
    return {
      head: {
        ...named,
        number: arrival,
        state: STATES[place.charAt(0)] ?? "ready",
        turn: numbers.get(place.slice(-SEQUENCE_DIGITS))!,
        arrival,
        priority,
        orderKey,
        dueAtMs,
        attempts: current.attempts + Number(wasRunning),
        failures,
        losses: crashes,
        crashes,
        keepIdMs: current.keepIdMs,
      },
      body: encode(writeMessageBody, enqueued),
      note: encode(writeMessageNote, { errors }),
    };
  }
}

/** A completed message of which only the id is kept, until the Unix time `deadlineMs`. */
function keptId(named: MessageHead, deadlineMs: number): MessageRow {
  // The key doesn't say when the message was completed. Only the sum of both times matters.
  const times = { dueAtMs: deadlineMs - 1, keepIdMs: 1 };
  const head = { ...named, ...times, state: "completed" } as const;
  return { head, body: NO_BYTES, note: NO_BYTES };
}

/** Splits the key of a message; null for any other key. Only the keys `m s e x i` have an `id`. */
function partsOf(key: Key): { base: Key; kind: string; id: string } | null {
  if (!isQueueKey(key) || key.startsWith(NO_QUEUE)) return null;
  const base = baseOfKey(key);
  const kind = key.charAt(base.length);
  if (kind === "" || !MESSAGE_KINDS.includes(kind)) return null;
  const id = key.slice(base.length + 1 + (kind === "x" ? LEASE_DIGITS : 0));
  return { base, kind, id };
}

function readerOf(data: Uint8Array): Reader {
  return new Reader(data, "The backup", "BACKUP_INVALID");
}

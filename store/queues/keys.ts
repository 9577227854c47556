/**
 * The keys of a queue. They are bookkeeping (`proto/formats/bookkeeping.ts`) whose path is the
 * queue, a zero byte, and one of these:
 *
 * ```text
 *   m ID                      StoredMessage with the value. Written once
 *   s ID                      StoredMessage without the value. If it exists, it is the current one
 *
 *   r RANK SEQUENCE ID        ready        ┐
 *   b ORDER_KEY SEQUENCE ID   blocked      │ Each message has exactly one of these keys, without a value.
 *   d DUE SEQUENCE ID         delayed      │ So the key index sorts and counts the messages of each state,
 *   x LEASE ID                running      │ and handing a message out reads nothing from the disk
 *   z SEQUENCE ID             dead         ┘
 *
 *   k ORDER_KEY               a message with this order key is ready, delayed or running
 *   i ID                      the id of a completed message, until its deadline
 *   l LEASE                   StoredListener, attached to its lease
 *   c NAME                    ScheduleRequest
 *   t NAME                    ScheduleTimer, whose deadline is the next occurrence
 * ```
 *
 * A delayed message has a deadline, like a key with a TTL. When the store deletes such a key, or
 * the key of a listener, `queues.ts` reacts. So queues have no timers of their own. Numbers have a
 * fixed width, in base 36.
 *
 * @module
 */

import { type Key, prefixEnd } from "../../base/latin1.ts";
import { LIMITS } from "../../base/limits.ts";
import { NO_BYTES } from "../../base/protobuf.ts";
import { bookkeepingKey, pathOf } from "../../proto/formats/bookkeeping.ts";
import type { KeyRecord } from "../index/key_index.ts";
import type { Keys } from "../keys.ts";
import type { Mvcc } from "../mvcc.ts";
import type { KeyRange } from "../range.ts";
import { decodeRow } from "../decode_row.ts";

/** The letter of each kind of key. */
export const KIND = {
  message: "m",
  progress: "s",
  ready: "r",
  blocked: "b",
  delayed: "d",
  running: "x",
  dead: "z",
  orderKey: "k",
  keptId: "i",
  listener: "l",
  schedule: "c",
  timer: "t",
} as const;

const QUEUE_KEYS = bookkeepingKey("queue", "");
/** The keys and the record of a message, besides its queue and its value. */
export const MESSAGE_OVERHEAD_BYTES = 200;
const DIGITS = { rank: 5, time: 9, revision: 11, count: 5, lease: 13 } as const;
export const SEQUENCE_DIGITS: number = DIGITS.revision + DIGITS.count;
/** The ready messages that a lost listener has held come before all priorities. */
export const SUSPECTS: string = KIND.ready + digits(0, DIGITS.rank);

function digits(number: number | bigint, width: number): string {
  return number.toString(36).padStart(width, "0");
}

/** What all keys of a queue begin with. */
export function baseOf(queue: Key): Key {
  return bookkeepingKey("queue", `${queue}\0`);
}

export function isQueueKey(key: Key): boolean {
  return key.startsWith(QUEUE_KEYS);
}

/** The base of the queue that has this key. */
export function baseOfKey(key: Key): Key {
  return key.slice(0, key.indexOf("/\0") + 2);
}

/** Reverses {@linkcode baseOf}. */
export function queueOf(base: Key): Key {
  return pathOf(base).slice(0, -1);
}

export function rangeWith(prefix: Key): { start: Key; end: Key } {
  return { start: prefix, end: prefixEnd(prefix) };
}

/** Sorts like the two numbers. */
export function sequenceOf(revision: number, count: number): string {
  return digits(revision, DIGITS.revision) + digits(count, DIGITS.count);
}

/** How keys name the listener with this lease. */
export function listenerOf(lease: bigint): string {
  return digits(BigInt.asUintN(64, lease), DIGITS.lease);
}

/**
 * A place is the part of a message's key between the base and the id. These lack their sequence.
 */
export const PLACE = {
  ready: (priority: number): string =>
    KIND.ready + digits(LIMITS.messagePriorityMax + 1 - priority, DIGITS.rank),
  blocked: (orderKey: string): string =>
    KIND.blocked + String.fromCharCode(orderKey.length) + orderKey,
  delayed: (dueMs: number): string => KIND.delayed + digits(dueMs, DIGITS.time),
} as const;

/** The id in the key of a message's state. */
export function idOf(base: Key, key: Key): string {
  const kind = key[base.length];
  const start = base.length + 1;
  if (kind === KIND.running) return key.slice(start + DIGITS.lease);
  const skipped = kind === KIND.ready
    ? DIGITS.rank
    : kind === KIND.delayed
    ? DIGITS.time
    : kind === KIND.blocked
    ? 1 + key.charCodeAt(start)
    : 0;
  return key.slice(start + skipped + SEQUENCE_DIGITS);
}

/** The first existing keys of a range. */
export function firstKeys(
  mvcc: Pick<Mvcc, "visit">,
  range: KeyRange,
  limit = Infinity,
): KeyRecord[] {
  const records: KeyRecord[] = [];
  if (limit > 0) mvcc.visit(range, (record) => records.push(record) < limit);
  return records;
}

/** Decodes the value of a key; null if the key doesn't exist. */
export function readStored<Stored>(
  mvcc: Pick<Mvcc, "find" | "read">,
  key: Key,
  read: Parameters<typeof decodeRow<Stored>>[0],
): Stored | null {
  const record = mvcc.find(key);
  return record ? decodeRow(read, mvcc.read(record.position).value) : null;
}

/**
 * The bases of the queues that begin with `prefix`, from the queue `start` on. The store may change
 * meanwhile.
 */
export function* basesIn(
  mvcc: () => Pick<Mvcc, "visit">,
  { prefix = "", start = "" }: { prefix?: Key; start?: Key } = {},
): Generator<Key> {
  const { end } = rangeWith(bookkeepingKey("queue", prefix));
  let from = bookkeepingKey("queue", start > prefix ? start : prefix);
  while (from < end) {
    const [first] = firstKeys(mvcc(), { start: from, end }, 1);
    if (first === undefined) return;
    const base = baseOfKey(first.key);
    if (base !== NO_QUEUE) yield base;
    from = prefixEnd(base);
  }
}

/** The base of keys that concern all queues. */
export const NO_QUEUE: Key = baseOf("/");

/**
 * Changes the keys of queues. A key changes once per revision, so a second change begins the next
 * revision.
 */
export class QueueWriter {
  readonly mvcc: Mvcc;
  readonly #keys: Keys;
  #revision = 0;
  /** The sequences that the revision has used. */
  #count = 0;

  constructor({ mvcc, keys }: { mvcc: Mvcc; keys: Keys }) {
    this.mvcc = mvcc;
    this.#keys = keys;
  }

  /** The Unix time of the log entry. */
  get nowMs(): number {
    return this.#keys.wallTimeMs;
  }

  /**
   * Call before each group of changes: with the revision of their transaction, if they have one.
   */
  begin(revision: number = this.mvcc.revision + 1): void {
    if (revision !== this.#revision) this.#count = 0;
    this.#revision = revision;
  }

  /** Higher than all earlier sequences, also after a restore. The caller must change a key. */
  nextSequence(): string {
    return sequenceOf(this.#revision, this.#count++);
  }

  put(key: Key, value: Uint8Array = NO_BYTES, lease = 0n): void {
    if (this.mvcc.record(key)?.modRevision === this.#revision) this.begin();
    this.#keys.put({ key, value, lease }, this.#revision);
  }

  /** False if the key doesn't exist. */
  delete(key: Key): boolean {
    const record = this.mvcc.find(key);
    if (record !== undefined) this.deleteRecord(record);
    return record !== undefined;
  }

  deleteRecord(record: KeyRecord): void {
    if (record.modRevision === this.#revision) this.begin();
    this.#keys.deleteRecord(record, this.#revision);
  }
}

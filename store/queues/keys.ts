/**
 * The keys in which the store keeps a queue. They are bookkeeping keys, in the reserved part of the
 * key space (`proto/formats/bookkeeping.ts`). All keys of a queue begin with its "base", which ends
 * with the queue's name and a zero byte. One of these follows:
 *
 * ```text
 *   m ID                      the message: a StoredMessage with the value. Written once
 *   s ID                      its progress: a StoredMessage without its large parts. If this
 *                             key exists, it has the current state
 *   e ID                      StoredErrors: its last errors, if they are too long for its progress
 *
 *   r RANK SEQUENCE ID        ready        ┐
 *   b ORDER_KEY SEQUENCE ID   blocked      │
 *   d DUE SEQUENCE ID         delayed      ├ the state keys
 *   x LEASE ID                running      │
 *   z SEQUENCE ID             dead         ┘
 *
 *   k ORDER_KEY               a message with this order key is ready, delayed or running
 *   i ID                      the id of a completed message, until its deadline
 *   l LEASE                   StoredListener, attached to its lease
 *   c NAME                    ScheduleRequest
 *   t NAME                    ScheduleTimer, whose deadline is the next occurrence
 * ```
 *
 * Each message has exactly one of the five state keys, which have no value. So the key index sorts
 * and counts the messages of each state, and handing out a message reads nothing from the disk.
 *
 * The key of a delayed message has a deadline, like a key with a TTL. When the store deletes such a
 * key, or the key of a listener, `queues.ts` reacts. So queues have no timers of their own. Numbers
 * have a fixed width, in base 36, so that they sort correctly.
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

/** The letter that follows the queue's base in each kind of key. */
export const KIND = {
  message: "m",
  progress: "s",
  errors: "e",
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
  settings: "o",
} as const;

const QUEUE_KEYS = bookkeepingKey("queue", "");
/**
 * About how many bytes the keys and the record of a message take, besides the name of its queue and
 * its value.
 */
export const MESSAGE_OVERHEAD_BYTES = 200;
/** A message takes at least two keys: one for its content, and one for its state. */
export const KEYS_PER_MESSAGE = 2;
const DIGITS = { rank: 5, time: 9, revision: 11, count: 5, lease: 13 } as const;
export const SEQUENCE_DIGITS: number = DIGITS.revision + DIGITS.count;
/**
 * Follows the queue's base in the keys of suspects: ready messages whose last listener crashed or
 * was cut off. Their rank is 0, so they sort before the ready messages of all priorities.
 */
export const SUSPECTS: string = KIND.ready + digits(0, DIGITS.rank);

function digits(number: number | bigint, width: number): string {
  return number.toString(36).padStart(width, "0");
}

/** The base of a queue: the prefix that all its keys in the store begin with. */
export function baseOf(queue: Key): Key {
  return bookkeepingKey("queue", `${queue}\0`);
}

export function isQueueKey(key: Key): boolean {
  return key.startsWith(QUEUE_KEYS);
}

/** The base (the common prefix of the keys) of the queue to which this key belongs. */
export function baseOfKey(key: Key): Key {
  return key.slice(0, key.indexOf("/\0") + 2);
}

/** The name of the queue whose keys begin with `base`. Reverses {@linkcode baseOf}. */
export function queueOf(base: Key): Key {
  return pathOf(base).slice(0, -1);
}

/** The range of all keys that begin with a prefix. */
export function rangeWith(prefix: Key): { start: Key; end: Key } {
  return { start: prefix, end: prefixEnd(prefix) };
}

/**
 * Encodes a revision and a counter within that revision as text that sorts in the same order. In a
 * message's key, this sequence keeps the messages in the order of their arrival.
 */
export function sequenceOf(revision: number, count: number): string {
  return digits(revision, DIGITS.revision) + digits(count, DIGITS.count);
}

/** The name of a listener in the keys of its queue: the id of its lease, in base 36. */
export function listenerOf(lease: bigint): string {
  return digits(BigInt.asUintN(64, lease), DIGITS.lease);
}

/**
 * A message's place is the part of its state key between the queue's base and the message's id. It
 * says which state the message is in, and sorts it there. These functions return the start of a
 * place; the caller appends a sequence.
 */
export const PLACE = {
  ready: (priority: number): string =>
    KIND.ready + digits(LIMITS.messagePriorityMax + 1 - priority, DIGITS.rank),
  blocked: (orderKey: string): string =>
    KIND.blocked + String.fromCharCode(orderKey.length) + orderKey,
  delayed: (dueMs: number): string => KIND.delayed + digits(dueMs, DIGITS.time),
} as const;

/** Extracts the id of a message from its state key (ready, blocked, delayed, running or dead). */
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

/** The records of the first `limit` keys of a range that exist now. */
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
 * Yields the base of each queue whose name begins with `prefix`, from the queue `start` on. Each
 * queue takes a new search, so the store may change or be replaced between two queues.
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

/**
 * A base that no queue can have. Below it, `schedules.ts` lists the timers of all queues that wait
 * for the leader, so that the leader finds them without visiting every queue.
 */
export const NO_QUEUE: Key = baseOf("/");

/**
 * Puts and deletes the keys of queues, and chooses the revision of each change. A key may change
 * only once per revision, so the second change of a key begins the next revision.
 */
export class QueueWriter {
  readonly mvcc: Mvcc;
  /**
   * The `is_full` of the log entry that is being applied: the leader found no room in the quota or
   * on the disks. The queues then leave out what no request could be refused for, such as the
   * message of a schedule or the stack of an error.
   */
  isFull = false;
  readonly #keys: Keys;
  #revision = 0;
  /** How many sequences {@linkcode nextSequence} has returned in the current revision. */
  #count = 0;

  constructor({ mvcc, keys }: { mvcc: Mvcc; keys: Keys }) {
    this.mvcc = mvcc;
    this.#keys = keys;
  }

  /** The Unix time of the log entry that is being applied. */
  get nowMs(): number {
    return this.#keys.wallTimeMs;
  }

  /**
   * Chooses the revision of the following changes. Call it before each group of changes. Changes
   * that belong to a transaction pass its revision; other changes get a new revision.
   */
  begin(revision: number = this.mvcc.revision + 1): void {
    if (revision !== this.#revision) this.#count = 0;
    this.#revision = revision;
  }

  /**
   * Returns a sequence that sorts after all earlier sequences, even after a restore. The caller
   * must then change a key. Otherwise the revision would stay unused, and its sequences could be
   * repeated.
   */
  nextSequence(): string {
    return sequenceOf(this.#revision, this.#count++);
  }

  put(key: Key, value: Uint8Array = NO_BYTES, lease = 0n): void {
    if (this.mvcc.record(key)?.modRevision === this.#revision) this.begin();
    this.#keys.put({ key, value, lease }, this.#revision);
  }

  /** Deletes a key. Returns false if the key doesn't exist. */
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

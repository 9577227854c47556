/**
 * The keys in which the store keeps the listeners, schedules and settings of a queue. Messages
 * aren't keys: see `message_index.ts`. These are bookkeeping keys, in the reserved part of the key
 * space (`proto/formats/bookkeeping.ts`). All keys of a queue begin with its "base", which ends
 * with the queue's name and a zero byte. One of these follows:
 *
 * ```text
 *   l LEASE   StoredListener, attached to its lease
 *   c NAME    ScheduleRequest
 *   t NAME    ScheduleTimer, whose deadline is the next occurrence
 *   o         QueueSettings
 *   d         empty; keeps a declaration without listeners and settings (`declarations.ts`)
 * ```
 *
 * When the store deletes the key of a listener, because its lease has ended, `queues.ts` reacts.
 * A timer isn't deleted at its deadline: `queues.ts` lets its schedule occur.
 *
 * @module
 */

import { type Key, prefixEnd } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { WORK } from "../../base/resources/work.ts";
import {
  bookkeepingKey,
  pathOf,
  QUEUE_KEYS,
} from "../../proto/formats/bookkeeping.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type { Keys } from "../keys.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { KeyVersion } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import type { StoreState } from "../rows.ts";
import { decodeRow } from "../decode_row.ts";

/** The letter that follows the queue's base in each kind of key. */
export const KIND = {
  listener: "l",
  schedule: "c",
  timer: "t",
  settings: "o",
  declared: "d",
} as const;

/** About how many bytes the rows of a message take, besides the name of its queue and its value. */
export const MESSAGE_OVERHEAD_BYTES = 200;
/** In a quota of keys, an unfinished message counts as this many keys, and a completed one as 1. */
export const KEYS_PER_MESSAGE = 2;
/** Any lease id has at most this many digits in base 36. */
const LEASE_DIGITS = 13;

/** The base of a queue: the prefix that all its keys in the store begin with. */
export function baseOf(queue: Key): Key {
  return bookkeepingKey("queue", `${queue}\0`);
}

/** The key that has the definition of a schedule. */
export function scheduleKey(queue: Key, name: string): Key {
  return baseOf(queue) + KIND.schedule + name;
}

export function isQueueKey(key: Key): boolean {
  return key.startsWith(QUEUE_KEYS);
}

/** True for the results of {@linkcode scheduleKey}. */
export function isScheduleKey(key: Key): boolean {
  if (!isQueueKey(key)) return false;
  const base = baseOfKey(key);
  return base !== NO_QUEUE && key.startsWith(KIND.schedule, base.length);
}

/** True for the keys that exist because of a schedule: its definition and its timer's keys. */
export function belongsToSchedule(key: Key): boolean {
  if (!isQueueKey(key)) return false;
  const base = baseOfKey(key), kind = key.charAt(base.length);
  // Each key with the prefix `NO_QUEUE` names a timer.
  return base === NO_QUEUE || kind === KIND.schedule || kind === KIND.timer;
}

/** The base (the common prefix of the keys) of the queue to which this key belongs. */
export function baseOfKey(key: Key): Key {
  // A queue's name is a path that ends with a slash, such as `acme/queue:mail/`. `checkQueue` in
  // `store/operations/queue.ts` refuses a name with a zero byte after a slash, so the first such
  // pair ends the base.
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
 * The last result of {@linkcode listenerOf}. A listener finishes many messages in a row, and
 * converting its lease again for each of them would be slow.
 */
let lastListener = { lease: 0n, name: "0".repeat(LEASE_DIGITS) };

/** The name of a listener in the keys of its queue: the id of its lease, in base 36. */
export function listenerOf(lease: bigint): string {
  if (lease !== lastListener.lease) {
    const digits = BigInt.asUintN(64, lease).toString(36);
    lastListener = { lease, name: digits.padStart(LEASE_DIGITS, "0") };
  }
  return lastListener.name;
}

/** The newest versions of the first `limit` keys of a range that exist now. */
export function firstKeys(
  mvcc: Pick<Mvcc, "visit">,
  range: Range,
  limit = Infinity,
): KeyVersion[] {
  const records: KeyVersion[] = [];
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
 * A base that no queue can have. Below it, `unplanned_timers.ts` lists the timers of cron schedules
 * whose next time the leader has yet to compute, so that the leader finds them without visiting
 * every queue.
 */
export const NO_QUEUE: Key = baseOf("/");

type Clocks = Pick<StoreState, "wallTimeMs">;

/** What {@linkcode QueueWriter} needs from the store. */
interface QueueWriterNeeds {
  readonly mvcc: Mvcc;
  readonly keys: Keys;
  readonly state: Clocks;
  readonly rules: Pick<LogEntryRules, "isFull">;
}

/**
 * Puts and deletes the keys of queues, and chooses the revision of each change. A key may change
 * only once per revision, so the second change of a key begins the next revision.
 */
export class QueueWriter {
  readonly mvcc: Mvcc;
  readonly #keys: Keys;
  readonly #clocks: Clocks;
  readonly #rules: QueueWriterNeeds["rules"];
  #revision = 0;

  constructor({ mvcc, keys, state, rules }: QueueWriterNeeds) {
    this.mvcc = mvcc;
    this.#keys = keys;
    this.#clocks = state;
    this.#rules = rules;
  }

  /**
   * True if the leader has found no room in the quota or on the disks for the current log entry.
   * The queues then leave out what no request could be refused for, such as the message of a
   * schedule or the stack of an error.
   */
  get isFull(): boolean {
    return this.#rules.isFull;
  }

  /** The Unix time of the log entry that is being applied. */
  get nowMs(): number {
    return this.#clocks.wallTimeMs;
  }

  /**
   * Chooses the revision of the following changes. Call it before each group of changes. Changes
   * that belong to a transaction pass its revision; other changes get a new revision.
   */
  begin(revision: number = this.mvcc.revision + 1): void {
    this.#revision = revision;
  }

  put(
    key: Key,
    value: Uint8Array = NO_BYTES,
    lease: LeaseOrDeadline = 0n,
  ): void {
    if (this.mvcc.newest(key)?.modRevision === this.#revision) this.begin();
    this.#keys.put({ key, value, lease }, this.#revision);
    this.#keys.stepBudget.spend(WORK.row);
  }

  /** Deletes a key. Returns false if the key doesn't exist. */
  delete(key: Key): boolean {
    const record = this.mvcc.find(key);
    if (record === undefined) return false;
    if (record.modRevision === this.#revision) this.begin();
    this.#keys.deleteFound(record, this.#revision);
    return true;
  }
}

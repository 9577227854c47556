/**
 * Moves the messages of queues from state to state. `keys.ts` shows the keys of a message, and
 * `listeners.ts` hands ready messages to listeners.
 *
 * ```text
 *   enqueue ──▶ blocked ──▶ delayed ──▶ ready ──▶ running ──▶ completed: removed
 *      ▲                       ▲          ▲          │
 *      │                       │          └──────────┤ its listener stops, or is lost
 *      │                       └─────────────────────┤ it fails
 *      └──────────retry────────── dead ◀─────────────┘ it fails or crashes once too often
 * ```
 *
 * Messages with the same order key run one after the other: all but the first are blocked.
 *
 * @module
 */

import { encode, NO_BYTES } from "../../base/protobuf.ts";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { encodeStoredValue } from "../../proto/formats/denokv_value.ts";
import { denoKvDatabaseOf } from "../../proto/formats/queue_path.ts";
import {
  readStoredErrors,
  readStoredMessage,
  type StoredMessage,
  writeStoredErrors,
  writeStoredMessage,
} from "../../proto/generated/entry.ts";
import type {
  ChangeMessagesRequest,
  EnqueueRequest,
  EnqueueResponse,
  Failure,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { KeyRecord } from "../index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import {
  baseOf,
  firstKeys,
  idOf,
  KIND,
  PLACE,
  queueOf,
  type QueueWriter,
  rangeWith,
  readStored,
  SEQUENCE_DIGITS,
  SUSPECTS,
} from "./keys.ts";
import type { Key } from "../range.ts";

/** The default pauses before the retries of a failed message, as in Deno KV. */
const BACKOFF_MS: readonly number[] = [100, 1000, 5000, 30_000, 60_000];
/**
 * The default of `keepIdMs`: for this long after a message with an id from its sender has
 * completed, another message with that id counts as a duplicate.
 */
const KEEP_ID_MS = 3_600_000;
/**
 * A message is dead after it has crashed this many listeners. Otherwise it could crash them
 * forever.
 */
const CRASHES_MAX = 10;
/**
 * A message with a larger value gets a progress record (a copy without the value) from the start.
 * Changes of its state read that record, and so don't read the large value.
 */
const SMALL_VALUE_BYTES_MAX = 2048;
/** One operation cancels, drops or retries at most this many messages, so that it ends soon. */
const PAGE_MESSAGES = 256;
/**
 * How many characters of an error a progress record holds. Every change of a message's state writes
 * that record again, also on a full disk, so the record must stay small.
 */
const BRIEF_ERROR = { name: 40, message: 160 } as const;
const NO_KEYS: readonly Key[] = [];
const LOST: Failure = {
  name: "Error",
  message: "Its listener crashed or was cut off",
  stack: "",
};

/**
 * A stored message with its id, and the base (the key prefix) of its queue. A message that was read
 * from its progress record lacks its large parts: {@linkcode readValue}, {@linkcode readErrors} and
 * {@linkcode readUndeliveredKeys} get them.
 */
export interface Message extends StoredMessage {
  readonly base: Key;
  readonly id: string;
}

/**
 * Why a running message becomes ready again: the listener never started it (`unstarted`), the
 * listener stopped in good order (`stopped`), or the listener was lost. If a lost listener held
 * several messages, each is a `suspect`. If it held only one, that message is `guilty` of the
 * crash.
 */
export type Release = "unstarted" | "stopped" | "suspect" | "guilty";

/**
 * Reads the current state of a message: its progress record, or else the record from its enqueue.
 * Null if the message doesn't exist.
 */
export function readMessage(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  id: string,
): Message | null {
  const stored =
    readStored(mvcc, base + KIND.progress + id, readStoredMessage) ??
      readStored(mvcc, base + KIND.message + id, readStoredMessage);
  return stored && Object.assign(stored, { base, id });
}

/** The value of a message that exists. Progress records lack it, so it may take another read. */
export function readValue(
  mvcc: Pick<Mvcc, "find" | "read">,
  { base, id, value }: Message,
): Uint8Array {
  if (value.length > 0) return value;
  return readStored(mvcc, base + KIND.message + id, readStoredMessage)!.value;
}

/** The `keysIfUndelivered` of a message that exists. Progress records lack them. */
export function readUndeliveredKeys(
  mvcc: Pick<Mvcc, "find" | "read">,
  { base, id }: Message,
): readonly Key[] {
  return readStored(mvcc, base + KIND.message + id, readStoredMessage)!
    .keysIfUndelivered;
}

/** The errors of a message's last failure, as completely as the store has them. */
export function readErrors(
  mvcc: Pick<Mvcc, "find" | "read">,
  { base, id, errors }: Message,
): readonly Failure[] {
  if (errors.length === 0) return errors;
  return readStored(mvcc, base + KIND.errors + id, readStoredErrors)?.errors ??
    errors;
}

export class Messages {
  readonly #writer: QueueWriter;
  readonly #onReady: (base: Key, key: Key) => void;

  /** `onReady` gets the key of each message that becomes ready. */
  constructor(writer: QueueWriter, onReady: (base: Key, key: Key) => void) {
    this.#writer = writer;
    this.#onReady = onReady;
  }

  enqueue(request: EnqueueRequest): EnqueueResponse {
    const writer = this.#writer;
    const { mvcc, nowMs } = writer;
    const { value, orderKey } = request;
    const base = baseOf(request.queue);
    const isChosen = request.id !== "";
    let { id } = request;
    if (isChosen && this.#isTaken(base, id)) return { id, isNew: false };
    const sequence = writer.nextSequence();
    // The sequence alone is only unique within this group. With the time, generated ids also differ
    // between shards and clusters.
    if (!isChosen) id = nowMs.toString(36) + sequence;
    while (mvcc.find(base + KIND.message + id) !== undefined) id += "0";
    const message = {
      base,
      id,
      value,
      priority: request.priority ?? 0,
      orderKey,
      backoff: request.backoff,
      traceParent: request.traceParent,
      keepIdMs: isChosen ? request.keepIdMs ?? KEEP_ID_MS : 0,
      keysIfUndelivered: request.keysIfUndelivered,
      enqueuedAtMs: nowMs,
      dueAtMs: nowMs + request.delayMs,
      sequence,
      place: "",
      attempts: 0,
      failures: 0,
      crashes: 0,
      errors: [],
    };
    message.place = this.#enter(message);
    writer.put(base + KIND.message + id, encode(writeStoredMessage, message));
    // `complete` reads only the progress record, and simply deletes a message that has none. So a
    // message needs that record now if `complete` must pass on its order key or keep its id.
    const needsSecond = orderKey !== "" || message.keepIdMs > 0 ||
      value.length > SMALL_VALUE_BYTES_MAX;
    if (needsSecond) this.#save(message);
    else this.#putPlace(message);
    return { id, isNew: true };
  }

  #isTaken(base: Key, id: string): boolean {
    const { mvcc } = this.#writer;
    return mvcc.find(base + KIND.message + id) !== undefined ||
      mvcc.find(base + KIND.keptId + id) !== undefined;
  }

  /**
   * Chooses the place (the state and the order) of a new or retried message. The message is blocked
   * if another message holds its order key. Otherwise it takes the order key, and is delayed or
   * ready.
   */
  #enter(message: Message): string {
    const { base, orderKey, sequence } = message;
    if (orderKey !== "") {
      const key = base + KIND.orderKey + orderKey;
      if (this.#writer.mvcc.find(key)) {
        return PLACE.blocked(orderKey) + sequence;
      }
      this.#writer.put(key);
    }
    return this.#waitingPlace(message, sequence);
  }

  #waitingPlace({ dueAtMs, priority }: Message, sequence: string): string {
    return dueAtMs > this.#writer.nowMs
      ? PLACE.delayed(dueAtMs) + sequence
      : PLACE.ready(priority) + sequence;
  }

  /**
   * Writes the progress record of a message, and the state key for its `place`. The message's
   * previous state key must have been deleted.
   */
  #save(message: Message): void {
    this.#writer.put(
      message.base + KIND.progress + message.id,
      encode(writeStoredMessage, {
        ...message,
        value: NO_BYTES,
        keysIfUndelivered: NO_KEYS,
      }),
    );
    this.#putPlace(message);
  }

  /**
   * Replaces the errors of a message, and returns their beginning for its progress record. The
   * whole errors get a key of their own, unless the disk or the quota is full: failures are
   * accepted even then, and their errors would use up the space that deletes need.
   */
  #saveErrors({ base, id }: Message, errors: readonly Failure[]): Failure[] {
    const writer = this.#writer;
    const { name, message, stack } = errors[0]!;
    const brief = {
      name: name.slice(0, BRIEF_ERROR.name).toWellFormed(),
      message: message.slice(0, BRIEF_ERROR.message).toWellFormed(),
      stack: "",
    };
    const isWhole = errors.length === 1 && stack === "" &&
      brief.name === name && brief.message === message;
    const key = base + KIND.errors + id;
    if (isWhole || writer.isFull) writer.delete(key);
    else writer.put(key, encode(writeStoredErrors, { errors }));
    return [brief];
  }

  #putPlace({ base, place, id, dueAtMs }: Message): void {
    const key = base + place + id;
    const deadline = place[0] === KIND.delayed ? leaseOfDeadline(dueAtMs) : 0n;
    this.#writer.put(key, NO_BYTES, deadline);
    if (place[0] === KIND.ready) this.#onReady(base, key);
  }

  /** Reads the message to which a state key (ready, blocked, delayed, running or dead) belongs. */
  #at(base: Key, key: Key): Message {
    return readMessage(this.#writer.mvcc, base, idOf(base, key))!;
  }

  /**
   * Makes a delayed message ready, after its key has expired. It gets a new sequence, so it runs
   * after the messages of its priority that are ready already.
   */
  becomeDue(base: Key, key: Key): void {
    const message = this.#at(base, key);
    const place = PLACE.ready(message.priority) + this.#writer.nextSequence();
    this.#save({ ...message, place });
  }

  /**
   * Removes a running message that its listener has completed. `running` is the message's state
   * key.
   */
  complete(base: Key, running: KeyRecord): void {
    const writer = this.#writer;
    const id = idOf(base, running.key);
    writer.deleteRecord(running);
    if (writer.mvcc.find(base + KIND.progress + id) === undefined) {
      return void writer.delete(base + KIND.message + id);
    }
    const message = this.#at(base, running.key);
    this.#remove(message);
    this.#passOrderKey(message);
    if (message.keepIdMs === 0) return;
    const deadline = leaseOfDeadline(writer.nowMs + message.keepIdMs);
    writer.put(base + KIND.keptId + id, NO_BYTES, deadline);
  }

  /**
   * Schedules the retry of a running message that has failed. If it has no retry left, it is dead.
   */
  fail(base: Key, running: KeyRecord, errors: readonly Failure[]): void {
    const old = this.#at(base, running.key);
    this.#writer.deleteRecord(running);
    const pauseMs = (old.backoff?.pausesMs ?? BACKOFF_MS)[old.failures];
    const message = {
      ...old,
      errors: this.#saveErrors(old, errors),
      attempts: old.attempts + 1,
      failures: old.failures + 1,
      dueAtMs: this.#writer.nowMs + (pauseMs ?? 0),
    };
    if (pauseMs === undefined) return this.#die(message);
    const place = this.#waitingPlace(message, this.#writer.nextSequence());
    this.#save({ ...message, place });
  }

  /** Makes a running message ready again, ahead of the messages that became due after it. */
  release(base: Key, running: KeyRecord, reason: Release): void {
    const old = this.#at(base, running.key);
    this.#writer.deleteRecord(running);
    if (reason === "unstarted") return this.#putPlace(old);
    const attempts = old.attempts + 1;
    if (reason === "stopped") return this.#save({ ...old, attempts });
    const crashes = old.crashes + (reason === "guilty" ? 1 : 0);
    const place = SUSPECTS + old.place.slice(-SEQUENCE_DIGITS);
    const errors = this.#saveErrors(old, [LOST]);
    const message = { ...old, attempts, crashes, place, errors };
    if (crashes < CRASHES_MAX) this.#save(message);
    else this.#die(message);
  }

  /**
   * Gives up on a message. It stays in the queue as dead, unless it is a message of Deno KV with
   * `keysIfUndelivered`: then its value is written to these keys, and the message is removed.
   * Several keys would multiply the value, so without room for that, the message stays as dead.
   */
  #die(message: Message): void {
    const writer = this.#writer;
    const database = denoKvDatabaseOf(queueOf(message.base));
    const keys = new Set(
      database === null ? [] : readUndeliveredKeys(writer.mvcc, message),
    );
    const lacksRoom = writer.isFull && keys.size > 1;
    if (database === null || keys.size === 0 || lacksRoom) {
      const place = KIND.dead + writer.nextSequence();
      this.#save({ ...message, place, dueAtMs: writer.nowMs });
    } else {
      const data = readValue(writer.mvcc, message);
      const value = encodeStoredValue({ encoding: "v8", data });
      this.#remove(message);
      // Begins a new revision, so that all these keys get the same, new versionstamp, as in Deno
      // KV.
      writer.begin();
      for (const key of keys) {
        writer.put(entryKey(database, key), value);
      }
    }
    this.#passOrderKey(message);
  }

  #remove({ base, id, errors }: Message): void {
    if (errors.length > 0) this.#writer.delete(base + KIND.errors + id);
    this.#writer.delete(base + KIND.message + id);
    this.#writer.delete(base + KIND.progress + id);
  }

  /** Unblocks the next message with the order key of this message, or frees the order key. */
  #passOrderKey({ base, orderKey, sequence }: Message): void {
    if (orderKey === "") return;
    const writer = this.#writer;
    const { start, end } = rangeWith(base + PLACE.blocked(orderKey));
    // Starts the search at this message's sequence. The deleted keys of earlier messages stay in
    // the index until a compaction, and a search from the start would have to skip them all.
    const [first] = firstKeys(writer.mvcc, { start: start + sequence, end }, 1);
    if (first === undefined) {
      return void writer.delete(base + KIND.orderKey + orderKey);
    }
    const next = this.#at(base, first.key);
    writer.deleteRecord(first);
    this.#save({ ...next, place: this.#waitingPlace(next, next.sequence) });
  }

  /** Cancels, drops or retries one message, or one page of messages. */
  change(request: ChangeMessagesRequest): QueueChangeResponse {
    const { queue, action, id, allThrough, start = "" } = request;
    const base = baseOf(queue);
    if (id !== "") return { count: Number(this.#changeOne(base, id, action)) };
    const { mvcc } = this.#writer;
    let [count, left] = [0, PAGE_MESSAGES];
    // The states are listed in the order of their keys. A waiting message only moves to a later
    // state in this list, so a message that moves between two pages isn't missed.
    const waiting = [KIND.blocked, KIND.delayed, KIND.ready];
    for (const kind of action === "cancel" ? waiting : [KIND.dead]) {
      const range = rangeWith(base + kind);
      if (start > kind) range.start = base + start;
      for (const record of firstKeys(mvcc, range, left + 1)) {
        if (left-- === 0) return { count, next: record.key.slice(base.length) };
        const id = idOf(base, record.key);
        const since = kind === KIND.dead
          ? record
          : mvcc.find(base + KIND.message + id)!;
        if (since.modRevision > allThrough) continue;
        count += Number(this.#changeOne(base, id, action));
      }
    }
    return { count };
  }

  /**
   * Cancels a waiting message, or drops or retries a dead message. False if it is in another state.
   */
  #changeOne(
    base: Key,
    id: string,
    action: ChangeMessagesRequest["action"],
  ): boolean {
    const writer = this.#writer;
    const old = readMessage(writer.mvcc, base, id);
    if (old === null) return false;
    const [kind] = old.place;
    if ((kind === KIND.dead) === (action === "cancel")) return false;
    // A running message has no key at its recorded place, and can't be changed.
    if (!writer.delete(base + old.place + id)) return false;
    if (action === "retry") {
      const counts = { attempts: 0, failures: 0, crashes: 0 };
      const sequence = writer.nextSequence();
      const message = { ...old, ...counts, sequence, dueAtMs: writer.nowMs };
      this.#save({ ...message, place: this.#enter(message) });
      return true;
    }
    this.#remove(old);
    if (kind === KIND.ready || kind === KIND.delayed) this.#passOrderKey(old);
    // A listener may be getting no messages so that it can run this suspect alone. `onReady` makes
    // the store hand out messages again, or that listener would stay idle.
    if (old.place.startsWith(SUSPECTS)) this.#onReady(base, base + old.place);
    return true;
  }
}

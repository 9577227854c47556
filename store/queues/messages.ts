/**
 * The life of a message in a queue. `queue_keys.ts` shows its keys, and `queue_listeners.ts` hands
 * it out.
 *
 * ```text
 *   enqueue ──▶ blocked ──▶ delayed ──▶ ready ──▶ running ──▶ completed: removed
 *      ▲                       ▲          ▲          │
 *      │                       │          └──────────┤ its listener stops, or is lost
 *      │                       └─────────────────────┤ it fails
 *      └──────────retry────────── dead ◀─────────────┘ it fails or crashes once too often
 * ```
 *
 * Of the messages with one order key, all but the first are blocked.
 *
 * @module
 */

import { encode, NO_BYTES } from "../../base/protobuf.ts";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { encodeStoredValue } from "../../proto/formats/denokv_value.ts";
import { denoKvDatabaseOf } from "../../proto/formats/queue_path.ts";
import {
  readStoredMessage,
  type StoredMessage,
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

/** As in Deno KV. */
const BACKOFF_MS: readonly number[] = [100, 1000, 5000, 30_000, 60_000];
const KEEP_ID_MS = 3_600_000;
/** A message that crashes its programs must not do so forever. */
const CRASHES_MAX = 10;
/**
 * A message with a larger value always has a second record, so that its steps never read the value.
 */
const SMALL_VALUE_BYTES_MAX = 2048;
/** Bounds the work of one operation. */
const PAGE_MESSAGES = 256;
const LOST: Failure = {
  name: "Error",
  message: "Its listener crashed or was cut off",
  stack: "",
};

/** A message of the queue with this base. Its value may be left out. */
export interface Message extends StoredMessage {
  readonly base: Key;
  readonly id: string;
}

/**
 * Why a listener gives a message back. A message is guilty if its listener was lost with no other
 * message.
 */
export type Release = "unstarted" | "stopped" | "suspect" | "guilty";

/** The current record of a message; null if it doesn't exist. */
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

/** The value of a message that exists. */
export function readValue(
  mvcc: Pick<Mvcc, "find" | "read">,
  { base, id, value }: Message,
): Uint8Array {
  if (value.length > 0) return value;
  return readStored(mvcc, base + KIND.message + id, readStoredMessage)!.value;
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
    // With the time, ids also differ between shards and clusters.
    if (!isChosen) id = nowMs.toString(36) + sequence;
    while (mvcc.find(base + KIND.message + id) !== undefined) id += "0";
    const message = {
      base,
      id,
      value,
      priority: request.priority,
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
    // Completion reads only the second record, and so reads nothing for most messages.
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

  /** The first place of a message. It takes its order key, unless another message has it. */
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
   * Writes the record of a message that has no place at the moment, and puts the message into its
   * place.
   */
  #save(message: Message): void {
    this.#writer.put(
      message.base + KIND.progress + message.id,
      encode(writeStoredMessage, { ...message, value: NO_BYTES }),
    );
    this.#putPlace(message);
  }

  #putPlace({ base, place, id, dueAtMs }: Message): void {
    const key = base + place + id;
    const deadline = place[0] === KIND.delayed ? leaseOfDeadline(dueAtMs) : 0n;
    this.#writer.put(key, NO_BYTES, deadline);
    if (place[0] === KIND.ready) this.#onReady(base, key);
  }

  /** The message that the key of a state stands for. */
  #at(base: Key, key: Key): Message {
    return readMessage(this.#writer.mvcc, base, idOf(base, key))!;
  }

  /**
   * Call when the key of a delayed message has expired. It comes after the messages that were due
   * before.
   */
  becomeDue(base: Key, key: Key): void {
    const message = this.#at(base, key);
    const place = PLACE.ready(message.priority) + this.#writer.nextSequence();
    this.#save({ ...message, place });
  }

  /** Removes a running message. */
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

  /** Schedules the retry of a running message, if it has one left. */
  fail(base: Key, running: KeyRecord, errors: readonly Failure[]): void {
    const old = this.#at(base, running.key);
    this.#writer.deleteRecord(running);
    const pauseMs = (old.backoff?.pausesMs ?? BACKOFF_MS)[old.failures];
    const message = {
      ...old,
      errors,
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
    const message = { ...old, attempts, crashes, place, errors: [LOST] };
    if (crashes < CRASHES_MAX) this.#save(message);
    else this.#die(message);
  }

  #die(message: Message): void {
    const writer = this.#writer;
    const database = denoKvDatabaseOf(queueOf(message.base));
    if (database === null || message.keysIfUndelivered.length === 0) {
      const place = KIND.dead + writer.nextSequence();
      this.#save({ ...message, place, dueAtMs: writer.nowMs });
    } else {
      const data = readValue(writer.mvcc, message);
      const value = encodeStoredValue({ encoding: "v8", data });
      this.#remove(message);
      // As in Deno KV, all keys get the same versionstamp, and a new one.
      writer.begin();
      for (const key of new Set(message.keysIfUndelivered)) {
        writer.put(entryKey(database, key), value);
      }
    }
    this.#passOrderKey(message);
  }

  #remove({ base, id }: Message): void {
    this.#writer.delete(base + KIND.message + id);
    this.#writer.delete(base + KIND.progress + id);
  }

  /** Unblocks the next message with the order key of this message, or frees the order key. */
  #passOrderKey({ base, orderKey, sequence }: Message): void {
    if (orderKey === "") return;
    const writer = this.#writer;
    const { start, end } = rangeWith(base + PLACE.blocked(orderKey));
    // The search starts after the deleted keys of the earlier messages.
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
    const { queue, action, id, allThroughRevision, start = "" } = request;
    const base = baseOf(queue);
    if (id !== "") return { count: Number(this.#changeOne(base, id, action)) };
    const { mvcc } = this.#writer;
    let [count, left] = [0, PAGE_MESSAGES];
    // In the order of their keys. Waiting messages only move forward in it, so no page misses a
    // message.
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
        if (since.modRevision > allThroughRevision) continue;
        count += Number(this.#changeOne(base, id, action));
      }
    }
    return { count };
  }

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
    // A running message is not in its place.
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
    // A listener may have been kept free for this message.
    if (old.place.startsWith(SUSPECTS)) this.#onReady(base, base + old.place);
    return true;
  }
}

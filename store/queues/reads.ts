/**
 * Reads the counts, listeners, schedules and messages of queues, for the service `Queues` and for
 * metrics.
 *
 * @module
 */

import { deadlineOf } from "../../proto/formats/deadline.ts";
import { MESSAGE_STATES } from "../../proto/formats/queue_path.ts";
import { readScheduleTimer } from "../../proto/generated/entry.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import type { KeyRecord } from "../index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import {
  firstKeys,
  idOf,
  KIND,
  queueOf,
  rangeWith,
  readStored,
  SUSPECTS,
} from "./keys.ts";
import { listenersOf, readListener, runningRange } from "./listeners.ts";
import { readErrors, readMessage, readValue } from "./messages.ts";
import { readSchedule } from "./schedules.ts";
import type { Key } from "../range.ts";

export type QueueSource = Pick<
  Mvcc,
  "count" | "find" | "read" | "revision" | "visit"
>;

/**
 * A queue's age is the longest wait among the first ready messages of its priorities. Only this
 * many of the highest priorities are searched, because each takes a read from the disk.
 */
const AGED_PRIORITIES_MAX = 16;
const PAGE_ITEMS_MAX = 1000;
const PAGE_BYTES = 4 * 1024 * 1024;

/**
 * Counts the messages of a queue in each state, and computes how long ready messages have waited.
 * `nowMs` is the current Unix time.
 */
export function queueStatus(
  mvcc: QueueSource,
  base: Key,
  nowMs: number,
): api.QueueStatus {
  const count = (kind: string) => mvcc.count(rangeWith(base + kind), 0);
  let oldestMs = nowMs;
  const range = rangeWith(base + KIND.ready);
  for (let left = AGED_PRIORITIES_MAX; left > 0; left--) {
    const [first] = firstKeys(mvcc, range, 1);
    if (first === undefined) break;
    const { dueAtMs } = readMessage(mvcc, base, idOf(base, first.key))!;
    oldestMs = Math.min(oldestMs, dueAtMs);
    const priority = first.key.slice(0, base.length + SUSPECTS.length);
    range.start = rangeWith(priority).end;
  }
  return {
    queue: queueOf(base),
    ready: count(KIND.ready),
    blocked: count(KIND.blocked),
    delayed: count(KIND.delayed),
    running: count(KIND.running),
    dead: count(KIND.dead),
    ageMs: Math.round(nowMs - oldestMs),
    completed: 0,
    isPaused: false,
    listeners: count(KIND.listener),
    enqueuedTotal: 0,
    completedTotal: 0,
    failedTotal: 0,
  };
}

export function queueListeners(
  mvcc: QueueSource,
  base: Key,
): api.QueueListener[] {
  return listenersOf(mvcc, base, PAGE_ITEMS_MAX).map((name) => ({
    ...readListener(mvcc, base, name)!,
    running: mvcc.count(runningRange(base, name), 0),
    prefetch: 0,
  }));
}

export function queueSchedules(
  mvcc: QueueSource,
  base: Key,
): api.QueueSchedule[] {
  const timers = firstKeys(mvcc, rangeWith(base + KIND.timer), PAGE_ITEMS_MAX);
  return timers.map(({ key, lease }) => {
    const name = key.slice(base.length + 1);
    const { everyMs, cron, timeZone } = readSchedule(mvcc, base, name)!;
    const nextAtMs = lease === 0n
      ? readStored(mvcc, key, readScheduleTimer)!.overdueMs
      : deadlineOf(lease);
    return { name, everyMs, cron, timeZone, nextAtMs };
  });
}

/**
 * Reads the message to which a state key (ready, blocked, delayed, running or dead) belongs, in the
 * form of the API. `holder`, which describes the listener of a running message, stays empty.
 */
export function messageAt(
  mvcc: QueueSource,
  base: Key,
  { key, modRevision }: KeyRecord,
): api.QueueMessage {
  const message = readMessage(mvcc, base, idOf(base, key))!;
  const value = readValue(mvcc, message);
  const state = MESSAGE_STATES.find((name) => KIND[name] === key[base.length])!;
  return {
    id: message.id,
    value,
    valueBytes: value.length,
    state,
    attempt: message.attempts + 1,
    enqueuedAtMs: message.enqueuedAtMs,
    dueAtMs: message.dueAtMs,
    priority: message.priority,
    orderKey: message.orderKey,
    traceParent: message.traceParent,
    errors: readErrors(mvcc, message),
    delivery: state === "running" ? modRevision : 0,
    holder: "",
  };
}

/** About the size of a message in a response. */
export function messageBytes({ valueBytes, errors }: api.QueueMessage): number {
  return errors.reduce(
    (sum, error) =>
      sum + error.name.length + error.message.length + error.stack.length,
    valueBytes + 256,
  );
}

function withHolder(
  mvcc: QueueSource,
  base: Key,
  record: KeyRecord,
): api.QueueMessage {
  const message = messageAt(mvcc, base, record);
  if (message.state !== "running") return message;
  const name = record.key.slice(base.length + 1, -message.id.length);
  return { ...message, holder: readListener(mvcc, base, name)!.holder };
}

/**
 * Reads a message by its id, in whatever state it is. Null if the queue has no message with this
 * id.
 */
export function findMessage(
  mvcc: QueueSource,
  base: Key,
  id: string,
): api.QueueMessage | null {
  const { place } = readMessage(mvcc, base, id) ?? {};
  if (place === undefined) return null;
  const record = mvcc.find(base + place + id) ??
    listenersOf(mvcc, base)
      .flatMap((name) => mvcc.find(base + KIND.running + name + id) ?? [])[0]!;
  return withHolder(mvcc, base, record);
}

export function listMessages(
  mvcc: QueueSource,
  base: Key,
  { state, start, limit, valueBytesMax }: api.ListMessagesRequest,
): Pick<api.ListMessagesResponse, "messages" | "next"> {
  if (state === "completed") return { messages: [], next: "" };
  const { start: first, end } = rangeWith(base + KIND[state]);
  const count = Math.min(limit || Infinity, PAGE_ITEMS_MAX);
  const messages: api.QueueMessage[] = [];
  let bytes = 0;
  for (
    const record of firstKeys(mvcc, { start: first + start, end }, count + 1)
  ) {
    if (messages.length === count || bytes >= PAGE_BYTES) {
      return { messages, next: record.key.slice(first.length) };
    }
    const message = withHolder(mvcc, base, record);
    bytes += messageBytes(message);
    const value = message.value.subarray(0, valueBytesMax);
    messages.push({ ...message, value });
  }
  return { messages, next: "" };
}

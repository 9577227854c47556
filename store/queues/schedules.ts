/**
 * Recurring messages. The deadline of a schedule's timer is its next occurrence. When the timer
 * expires, the store enqueues that occurrence, and sets the timer to the first occurrence after the
 * present. So any number of missed occurrences becomes one message.
 *
 * Replicas may have different data of time zones. So the timer of a cron expression is unplanned at
 * first: it has no deadline until the leader has computed one, and proposed it with
 * `planSchedules`.
 *
 * @module
 */

import { compareBytes } from "../../base/byte_order.ts";
import type { CronTiming } from "../../base/cron.ts";
import { LIMITS } from "../../base/limits.ts";
import { encode } from "../../base/protobuf.ts";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import {
  type PlannedOccurrence,
  readScheduleTimer,
  writeScheduleTimer,
} from "../../proto/generated/entry.ts";
import {
  readScheduleRequest,
  type ScheduleRequest,
  writeScheduleRequest,
} from "../../proto/generated/kvstore.ts";
import type { Mvcc } from "../mvcc.ts";
import {
  baseOf,
  baseOfKey,
  firstKeys,
  KIND,
  MESSAGE_OVERHEAD_BYTES,
  NO_QUEUE,
  queueOf,
  type QueueWriter,
  rangeWith,
  readStored,
} from "./keys.ts";
import { type Messages, readMessage } from "./messages.ts";
import type { Key } from "../range.ts";
import { decodeRow } from "../decode_row.ts";

/** An occurrence that finds no room is tried again after this time. */
const FULL_RETRY_MS = 10_000;

/** A timer that waits for the leader. */
export interface Unplanned extends CronTiming {
  readonly timer: Key;
  readonly revision: number;
  readonly afterMs: number;
}

/** Null if the schedule doesn't exist. */
export function readSchedule(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  name: string,
): ScheduleRequest | null {
  return readStored(mvcc, base + KIND.schedule + name, readScheduleRequest);
}

export class Schedules {
  readonly #writer: QueueWriter;
  readonly #messages: Messages;
  #isFull = false;

  constructor(writer: QueueWriter, messages: Messages) {
    this.#writer = writer;
    this.#messages = messages;
  }

  /**
   * Call before each log entry. `isFull` is the entry's `is_full`: the leader found no room in the
   * quota or on the disks, so timers that expire during this entry must not enqueue messages.
   */
  beginEntry(isFull: boolean): void {
    this.#isFull = isFull;
  }

  /** Declares or removes a schedule. False if that changes nothing. */
  declare(request: ScheduleRequest): boolean {
    const writer = this.#writer;
    const { name, everyMs, cron, timeZone } = request;
    const base = baseOf(request.message.queue);
    const key = base + KIND.schedule + name;
    const timer = base + KIND.timer + name;
    if (everyMs === 0 && cron === "") {
      writer.delete(timer);
      writer.delete(NO_QUEUE + timer);
      return writer.delete(key);
    }
    const value = encode(writeScheduleRequest, request);
    const stored = writer.mvcc.get(key, 0)?.value;
    if (stored && compareBytes(stored, value) === 0) return false;
    const old = stored && decodeRow(readScheduleRequest, stored);
    writer.put(key, value);
    const isSameTiming = old?.everyMs === everyMs && old.cron === cron &&
      old.timeZone === timeZone;
    if (isSameTiming) return true;
    const lastMs = readStored(writer.mvcc, timer, readScheduleTimer)?.lastMs ??
      0;
    this.#wind(timer, { everyMs, lastMs });
    return true;
  }

  /** Call when a timer has expired: with its row, and its deadline. */
  occur(timer: Key, expired: { position: number; atMs: number }): void {
    const { mvcc } = this.#writer;
    const base = baseOfKey(timer);
    const name = timer.slice(base.length + 1);
    const { message, everyMs, pileUp } = readSchedule(mvcc, base, name)!;
    const { value } = mvcc.read(expired.position);
    if (this.#isFull) {
      const retry = leaseOfDeadline(this.#writer.nowMs + FULL_RETRY_MS);
      return this.#writer.put(timer, value, retry);
    }
    let { lastMs } = decodeRow(readScheduleTimer, value);
    const last = readMessage(mvcc, base, `${name}@${lastMs}`);
    const isWaiting = last?.attempts === 0 &&
      mvcc.find(base + last.place + last.id) !== undefined;
    // A database may have no quota, so a pile needs a limit of its own.
    const pileBytes = (message.value.length + MESSAGE_OVERHEAD_BYTES) *
      mvcc.count(rangeWith(`${base}${KIND.message}${name}@`), 0);
    if (!isWaiting || pileUp && pileBytes < LIMITS.pileBytesMax) {
      lastMs = expired.atMs;
      // A restore may have given the queue another prefix.
      const [queue, id] = [queueOf(base), `${name}@${lastMs}`];
      this.#messages.enqueue({ ...message, queue, id, keepIdMs: 0 });
    }
    this.#wind(timer, { everyMs, lastMs });
  }

  /**
   * Sets a timer to the first occurrence after the present. If the clock has gone back, none is
   * repeated.
   */
  #wind(
    timer: Key,
    { everyMs, lastMs }: { everyMs: number; lastMs: number },
  ): void {
    const writer = this.#writer;
    const afterMs = Math.max(writer.nowMs, lastMs);
    const value = encode(writeScheduleTimer, { afterMs, lastMs });
    if (everyMs === 0) {
      writer.put(timer, value);
      return writer.put(NO_QUEUE + timer);
    }
    const nextMs = afterMs - afterMs % everyMs + everyMs;
    writer.put(timer, value, leaseOfDeadline(nextMs));
    writer.delete(NO_QUEUE + timer);
  }

  /** The first timers that wait for the leader. */
  unplanned(limit: number): Unplanned[] {
    const { mvcc } = this.#writer;
    return firstKeys(mvcc, rangeWith(NO_QUEUE), limit).map((marker) => {
      const timer = marker.key.slice(NO_QUEUE.length);
      const base = baseOfKey(timer);
      const { cron = "", timeZone = "" } =
        readSchedule(mvcc, base, timer.slice(base.length + 1)) ?? {};
      const { afterMs = 0 } = readStored(mvcc, timer, readScheduleTimer) ?? {};
      return { timer, revision: marker.modRevision, cron, timeZone, afterMs };
    });
  }

  /**
   * Gives a timer its deadline, unless it has been planned or set again since the leader saw it.
   */
  plan({ timer, revision, atMs }: PlannedOccurrence): void {
    const writer = this.#writer;
    if (writer.mvcc.find(NO_QUEUE + timer)?.modRevision !== revision) return;
    writer.delete(NO_QUEUE + timer);
    const entry = writer.mvcc.get(timer, 0);
    if (entry === null || atMs === 0) return;
    writer.put(timer, entry.value, leaseOfDeadline(atMs));
  }
}

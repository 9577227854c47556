/**
 * Recurring messages. Each schedule has a timer: a key whose deadline is the next occurrence. When
 * the timer expires, the store enqueues that occurrence, and sets the timer to the first occurrence
 * after the present. So any number of missed occurrences becomes one message.
 *
 * Replicas may have different time zone data, and would diverge if each evaluated cron expressions.
 * So the timer of a cron expression is "unplanned" at first: it has no deadline until the leader
 * has computed the next occurrence, and proposed it with `planSchedules`.
 *
 * @see docs/decisions.md#the-leader-computes-the-occurrences-of-cron-expressions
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

/**
 * If the quota or a disk is full when a schedule is due, its message is enqueued after this pause.
 */
const FULL_RETRY_MS = 10_000;

/**
 * The timer of a cron schedule that has no deadline yet. The leader must compute the first
 * occurrence after `afterMs`, and propose it together with `timer` and `revision`.
 */
export interface Unplanned extends CronTiming {
  readonly timer: Key;
  readonly revision: number;
  readonly afterMs: number;
}

/** Reads the definition of a schedule. Null if the schedule doesn't exist. */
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

  /**
   * Adds or replaces a schedule, or removes it if the request has neither an interval nor a cron
   * expression. Returns false if that changes nothing.
   */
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

  /**
   * Enqueues the message of a schedule whose timer has expired, and sets the timer again. It skips
   * the message if the previous occurrence hasn't started yet, unless the schedule has `pileUp`.
   * `expired` has the row position and the deadline of the timer, whose key is already deleted.
   */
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
    // Limits the size of the schedule's unfinished messages. Without listeners and without a quota,
    // a schedule with `pileUp` would otherwise fill the disk.
    const pileBytes = (message.value.length + MESSAGE_OVERHEAD_BYTES) *
      mvcc.count(rangeWith(`${base}${KIND.message}${name}@`), 0);
    if (!isWaiting || pileUp && pileBytes < LIMITS.pileBytesMax) {
      lastMs = expired.atMs;
      // Takes the queue's name from the timer's key and not from the stored request, because a
      // restore may have moved the queue to another prefix.
      const [queue, id] = [queueOf(base), `${name}@${lastMs}`];
      this.#messages.enqueue({ ...message, queue, id, keepIdMs: 0 });
    }
    this.#wind(timer, { everyMs, lastMs });
  }

  /**
   * Sets a timer to the first occurrence after the present, and after the last occurrence
   * (`lastMs`), so that none is repeated if the clock has gone back. The timer of a cron expression
   * gets no deadline yet, and is listed for the leader instead.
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

  /**
   * At most `limit` of the timers whose next occurrence the leader must compute. The leader asks
   * outside a command, so it passes the keys that readers may see.
   */
  unplanned(
    mvcc: Pick<Mvcc, "find" | "read" | "visit">,
    limit: number,
  ): Unplanned[] {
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
   * Gives a timer the deadline that the leader has computed. Does nothing if the timer has got a
   * deadline or has been set again since the leader read it, because the deadline may then be
   * wrong.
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

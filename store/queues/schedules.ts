/**
 * Recurring messages. Each schedule has a timer: a key whose deadline is the next occurrence. When
 * the timer expires, the store enqueues that occurrence, and sets the timer to the first occurrence
 * after the present. So any number of missed occurrences becomes one message.
 *
 * Only the leader evaluates cron expressions (`cluster/group/schedule_planner.ts`), because
 * replicas may have different time zone data, and would diverge.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import type { CronTiming } from "../../base/time/cron.ts";
import { LIMITS } from "../../base/limits.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import { deadlineOf, leaseOfDeadline } from "../../proto/formats/deadline.ts";
import {
  type PlannedOccurrence,
  readScheduleTimer,
  type ScheduleTimer,
  writeScheduleTimer,
} from "../../proto/generated/entry.ts";
import {
  type EnqueueRequest,
  readScheduleRequest,
  type ScheduleRequest,
  writeScheduleRequest,
} from "../../proto/generated/kvstore.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import {
  baseOf,
  baseOfKey,
  basesIn,
  firstKeys,
  KIND,
  MESSAGE_OVERHEAD_BYTES,
  NO_QUEUE,
  queueOf,
  type QueueWriter,
  rangeWith,
  readStored,
} from "./keys.ts";
import type { QueueChanges } from "./changes.ts";
import { isWaiting, type Messages } from "./messages.ts";
import type { Key, KeyVersion } from "../range.ts";
import { UnplannedTimers } from "./unplanned_timers.ts";
import { decodeRow } from "../decode_row.ts";

/** The value of a timer whose schedule has never occurred. */
const NEW_TIMER: ScheduleTimer = {
  afterMs: 0,
  lastMs: 0,
  localMs: 0,
  timeZoneVersion: "",
  overdueMs: 0,
};

/**
 * The timer of a cron schedule, with all that the leader needs to compute its next occurrence.
 * `ScheduleTimer` in `proto/entry.proto` explains the other fields.
 */
export interface CronTimer extends CronTiming, ScheduleTimer {
  /** The key of the timer. */
  readonly timer: Key;
  /** The revision of the timer's last change. */
  readonly revision: number;
  /** The timer's deadline, as Unix time; 0 if it has none. */
  readonly atMs: number;
  /** True if the timer has been set, and no leader has tried to compute its deadline since. */
  readonly isUnplanned: boolean;
  /** The size of the schedule with its name and its message, all of which had to be read. */
  readonly bytes: number;
}

/** The keys as readers may see them. The leader reads timers outside a command. */
type VisibleKeys = Pick<Mvcc, "find" | "read" | "visit">;

/** Reads the definition of a schedule. Null if the schedule doesn't exist. */
export function readSchedule(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  name: string,
): ScheduleRequest | null {
  return readStored(mvcc, base + KIND.schedule + name, readScheduleRequest);
}

/**
 * Yields the timers whose next occurrence the leader must compute, the oldest first. The store must
 * not change in between.
 */
export function* unplannedTimers(
  mvcc: VisibleKeys,
  { unplanned }: Pick<Schedules, "unplanned">,
): Generator<CronTimer> {
  for (const key of unplanned.oldestFirst) {
    const timer = readTimer(mvcc, key);
    // This timer and all later timers belong to an unfinished command.
    if (!timer.isUnplanned) return;
    yield timer;
  }
}

/**
 * Yields the timers of all schedules, and null after each queue, so that the caller can pause among
 * many queues without schedules. Each timer takes a new search, so the store may change in between.
 * The timer of an interval has an empty `cron` and `timeZone`.
 */
export function* allTimers(
  mvcc: () => VisibleKeys,
): Generator<CronTimer | null> {
  for (const base of basesIn(mvcc)) {
    const { start, end } = rangeWith(base + KIND.timer);
    let [record] = firstKeys(mvcc(), { start, end }, 1);
    while (record !== undefined) {
      const { key } = record;
      yield readTimer(mvcc(), key);
      [record] = firstKeys(mvcc(), { start: `${key}\0`, end }, 1);
    }
    yield null;
  }
}

/** Reads a timer, and the timing of its schedule. */
function readTimer(mvcc: VisibleKeys, timer: Key): CronTimer {
  const base = baseOfKey(timer);
  const { cron = "", timeZone = "", message } =
    readSchedule(mvcc, base, timer.slice(base.length + 1)) ?? {};
  const { modRevision = 0, lease = 0n } = mvcc.find(timer) ?? {};
  return {
    ...readStored(mvcc, timer, readScheduleTimer) ?? NEW_TIMER,
    cron,
    timeZone,
    timer,
    revision: modRevision,
    atMs: lease === 0n ? 0 : deadlineOf(lease),
    bytes: timer.length + (message?.value.length ?? 0),
    // Each unplanned timer is listed by a second key, which has the prefix `NO_QUEUE`.
    isUnplanned: mvcc.find(NO_QUEUE + timer) !== undefined,
  };
}

/** What {@linkcode Schedules} needs from the other parts of the queues. */
export interface SchedulesNeeds {
  readonly writer: QueueWriter;
  readonly changes: Pick<QueueChanges, "open">;
  readonly messages: Pick<Messages, "enqueue">;
  readonly closedTenants: { takesJobs(queue: Key): boolean };
}

/**
 * To _wind_ a timer is to aim it at the next occurrence. `declare` winds the timer of a new
 * schedule, or of a schedule whose timing has changed. The timer of an interval is then _planned_,
 * and the timer of a cron expression is _unplanned_:
 *
 * | State     | Deadline | What ends the state                                                   |
 * | --------- | -------- | --------------------------------------------------------------------- |
 * | unplanned | none     | `plan` sets the timer to the time that the leader has computed        |
 * | planned   | yes      | `occur` enqueues and winds; without room, it makes the timer overdue  |
 * | overdue   | none     | `plan` enqueues and winds, if there is room                           |
 *
 * If the leader can't compute a time, the timer is in a fourth state, _timeless_: it has no
 * deadline until a later `plan` gives it one.
 *
 * A timer becomes overdue if it expires while the quota or the disks are full. It then waits until
 * the leader sees room. Retries at fixed times would use up the disk space that is reserved for
 * deletes.
 */
export class Schedules {
  readonly unplanned: UnplannedTimers;
  readonly #writer: QueueWriter;
  readonly #changes: SchedulesNeeds["changes"];
  readonly #messages: SchedulesNeeds["messages"];
  readonly #closedTenants: SchedulesNeeds["closedTenants"];
  #overdueRevision = 0;

  constructor({ writer, changes, messages, closedTenants }: SchedulesNeeds) {
    this.#writer = writer;
    this.unplanned = new UnplannedTimers(writer);
    this.#changes = changes;
    this.#messages = messages;
    this.#closedTenants = closedTenants;
  }

  /**
   * The last revision at which a timer became overdue; 0 if none has since the store was loaded.
   * It tells the leader when to search for overdue timers. Keys that list these timers would count
   * towards the quota of keys, and could keep that quota used up for ever.
   */
  get overdueRevision(): number {
    return this.#overdueRevision;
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
    this.#changes.open(request.message.queue);
    if (everyMs === 0 && cron === "") return this.remove(base, name);
    const value = encode(writeScheduleRequest, request);
    const stored = writer.mvcc.get(key, 0)?.value;
    if (stored && compareBytes(stored, value) === 0) return false;
    const old = stored && decodeRow(readScheduleRequest, stored);
    writer.put(key, value);
    const isSameTiming = old?.everyMs === everyMs && old.cron === cron &&
      old.timeZone === timeZone;
    if (isSameTiming) return true;
    const { lastMs } = readStored(writer.mvcc, timer, readScheduleTimer) ??
      NEW_TIMER;
    this.#wind(timer, { everyMs, lastMs, localMs: 0 });
    return true;
  }

  /** Removes a schedule of the queue whose keys begin with `base`. False if it doesn't exist. */
  remove(base: Key, name: string): boolean {
    const timer = base + KIND.timer + name;
    this.#writer.delete(timer);
    this.unplanned.delete(timer);
    return this.#writer.delete(base + KIND.schedule + name);
  }

  /**
   * Lets a schedule occur whose timer has expired, or marks the timer as overdue if there is no
   * room. Returns the size of the schedule, as a measure of the work.
   */
  occur({ key: timer, position, lease }: KeyVersion): number {
    const writer = this.#writer;
    const stored = decodeRow(
      readScheduleTimer,
      writer.mvcc.read(position).value,
    );
    const atMs = deadlineOf(lease);
    if (!writer.isFull) {
      return timer.length + this.#enqueue(timer, stored, atMs);
    }
    writer.put(
      timer,
      encode(writeScheduleTimer, { ...stored, overdueMs: atMs }),
    );
    this.#overdueRevision = writer.mvcc.find(timer)!.modRevision;
    return timer.length;
  }

  /**
   * Enqueues the message of the occurrence at `atMs`, and sets the timer again. It skips the
   * message if the previous occurrence hasn't started yet, unless the schedule has `pileUp`.
   * Returns the size of the message.
   */
  #enqueue(timer: Key, stored: ScheduleTimer, atMs: number): number {
    const { mvcc } = this.#writer;
    const base = baseOfKey(timer);
    const name = timer.slice(base.length + 1);
    const { message, everyMs, pileUp } = readSchedule(mvcc, base, name)!;
    let { lastMs, localMs } = stored;
    const queue = this.#changes.open(queueOf(base));
    const last = queue.find(`${name}@${lastMs}`);
    const isUnstarted = last?.attempts === 0 && isWaiting(last);
    // Limits the size of the schedule's unfinished messages. Without listeners and without a quota,
    // a schedule with `pileUp` would otherwise fill the disk.
    const pileBytes = (message.value.length + MESSAGE_OVERHEAD_BYTES) *
      queue.occurrences(name);
    const isDue = !isUnstarted || (pileUp && pileBytes < LIMITS.pileBytesMax);
    // An unfinished erase may not have reached the schedule yet.
    if (isDue && this.#closedTenants.takesJobs(queue.queue)) {
      lastMs = atMs;
      this.#enqueueOccurrence(message, queue.queue, `${name}@${lastMs}`);
    }
    this.#wind(timer, { everyMs, lastMs, localMs });
    return message.value.length;
  }

  /**
   * Enqueues an occurrence of a schedule at once, and leaves its timer alone. Returns false if the
   * schedule doesn't exist.
   */
  runNow(queue: Key, name: string): boolean {
    const { mvcc, nowMs } = this.#writer;
    const schedule = readSchedule(mvcc, baseOf(queue), name);
    if (schedule === null) return false;
    const id = `${name}@${nowMs}`;
    if (this.#enqueueOccurrence(schedule.message, queue, id)) return true;
    // The schedule has already occurred in this millisecond. The number of the queue's enqueues
    // makes the id unique, or the message would be dropped as a duplicate.
    const { enqueued } = this.#changes.open(queue).state;
    return this.#enqueueOccurrence(
      schedule.message,
      queue,
      `${id}.${enqueued}`,
    );
  }

  /**
   * Enqueues the stored message of a schedule, and returns false if the id is taken. It ignores the
   * queue's name in that message, because a restore may have moved the queue to another prefix.
   */
  #enqueueOccurrence(message: EnqueueRequest, queue: Key, id: string): boolean {
    return this.#messages.enqueue({ ...message, queue, id, keepIdMs: 0 }).isNew;
  }

  /**
   * Sets a timer to the first occurrence after the present, and after the last occurrence
   * (`lastMs`), so that none is repeated if the clock has gone back. The timer of a cron expression
   * gets no deadline yet, and is listed for the leader instead. `localMs` is the local time of the
   * occurrence that was planned last, so that new rules of its zone can't repeat that occurrence.
   */
  #wind(
    timer: Key,
    { everyMs, lastMs, localMs }: {
      everyMs: number;
      lastMs: number;
      localMs: number;
    },
  ): void {
    const writer = this.#writer;
    const afterMs = Math.max(writer.nowMs, lastMs);
    const value = encode(writeScheduleTimer, {
      ...NEW_TIMER,
      afterMs,
      lastMs,
      localMs,
    });
    if (everyMs === 0) {
      writer.put(timer, value);
      return this.unplanned.add(timer);
    }
    const nextMs = afterMs - afterMs % everyMs + everyMs;
    writer.put(timer, value, leaseOfDeadline(nextMs));
    this.unplanned.delete(timer);
  }

  /**
   * Gives a timer the deadline that the leader has computed, or none if the leader couldn't compute
   * it. Does nothing if the timer has changed since the leader read it, because the deadline may
   * then be wrong. An overdue timer occurs instead, unless the room is gone again.
   */
  plan(occurrence: PlannedOccurrence): void {
    const { timer, revision, atMs, localMs, timeZoneVersion } = occurrence;
    const writer = this.#writer;
    if ((writer.mvcc.find(timer)?.modRevision ?? 0) !== revision) return;
    this.unplanned.delete(timer);
    const stored = readStored(writer.mvcc, timer, readScheduleTimer);
    if (stored !== null && stored.overdueMs !== 0) {
      if (!writer.isFull) this.#enqueue(timer, stored, stored.overdueMs);
      return;
    }
    if (stored === null || atMs === 0) return;
    const planned = { ...stored, localMs, timeZoneVersion };
    writer.put(
      timer,
      encode(writeScheduleTimer, planned),
      leaseOfDeadline(atMs),
    );
  }
}

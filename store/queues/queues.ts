/**
 * The queues of a store. This module connects their parts, runs their timers, and hands out
 * messages at the end of each log entry.
 *
 * Messages have tables and an index of their own (`message_index.ts`), so a job takes no revision
 * and leaves no history. Listeners, schedules and settings change rarely, and are keys (`keys.ts`).
 * A queue is in the index for as long as it has a message or a key.
 *
 * @module
 */

import type { Steps } from "../../base/scheduler.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import type {
  ChangeMessagesRequest,
  ConfigureQueueRequest,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { Keys } from "../keys.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Key } from "../range.ts";
import type { StoreState } from "../rows.ts";
import { changeMessages } from "./change_messages.ts";
import { type MessageObserver, QueueChanges } from "./changes.ts";
import { planHandOut } from "./hand_out.ts";
import { KeptMessages } from "./kept_messages.ts";
import {
  baseOf,
  baseOfKey,
  basesIn,
  firstKeys,
  isQueueKey,
  KIND,
  queueOf,
  QueueWriter,
  rangeWith,
} from "./keys.ts";
import { Listeners } from "./listeners.ts";
import { type MessageIndex, QueueIndex } from "./message_index.ts";
import { Messages } from "./messages.ts";
import { Schedules } from "./schedules.ts";
import { Settings } from "./settings.ts";
import { TOPIC, Topics } from "./topics.ts";

/**
 * How many delays and other timers end with one log entry; the rest end with the next entries. If a
 * million messages became due in one entry, all later commands would wait for many seconds.
 */
const TIMERS_PER_ENTRY_MAX = 5000;

/** What {@linkcode Queues} needs from the store. */
export interface QueuesNeeds {
  readonly mvcc: Mvcc;
  readonly keys: Keys;
  readonly messageIndex: MessageIndex;
  readonly state: Pick<StoreState, "wallTimeMs">;
}

export class Queues {
  readonly writer: QueueWriter;
  readonly messages: Messages;
  readonly listeners: Listeners;
  readonly schedules: Schedules;
  readonly topics = new Topics();
  readonly #keys: Keys;
  readonly #index: MessageIndex;
  readonly #settings: Settings;
  readonly #changes: QueueChanges;
  readonly #kept: KeptMessages;

  constructor(store: QueuesNeeds, observer?: MessageObserver) {
    const { pace } = this.#keys = store.keys;
    const index = this.#index = store.messageIndex;
    const writer = this.writer = new QueueWriter(store);
    const settings = this.#settings = new Settings({ index, writer });
    const parts = { index, writer, settings, pace };
    const changes = this.#changes = new QueueChanges(index, observer);
    const kept = this.#kept = new KeptMessages(parts);
    const messages = this.messages = new Messages({ ...parts, changes, kept });
    this.listeners = new Listeners({ ...parts, changes, messages });
    this.schedules = new Schedules({ ...parts, changes, messages });
  }

  /** True if a queue has a message, a listener, a schedule or a setting. */
  exists(name: Key): boolean {
    const queue = this.#index.heads.queue(name);
    return queue !== undefined && !this.#isUnused(queue);
  }

  /** Cancels, drops, retries or clears messages, or lets a schedule occur now. */
  change(request: ChangeMessagesRequest): QueueChangeResponse {
    const queue = this.#index.heads.queue(request.queue);
    if (queue === undefined) return { count: 0 };
    if (request.action !== "runSchedule") {
      return changeMessages(request, queue, this.messages);
    }
    return { count: Number(this.schedules.runNow(queue.queue, request.id)) };
  }

  /** Changes the settings of a queue. Returns false if they stay as they are. */
  configure(request: ConfigureQueueRequest): boolean {
    this.#changes.open(request.queue);
    return this.#settings.configure(request);
  }

  /**
   * Removes a small part of a queue, and returns the number of removed things; 0 if at most
   * listeners are left. Schedules go first, because they would add messages. Settings go last, so
   * that a paused queue hands out nothing meanwhile.
   */
  empty(name: Key): number {
    const queue = this.#changes.open(name);
    const base = baseOf(name);
    this.writer.begin();
    const schedules = rangeWith(base + KIND.schedule);
    const [schedule] = firstKeys(this.writer.mvcc, schedules, 1);
    if (schedule !== undefined) {
      return Number(
        this.schedules.remove(base, schedule.key.slice(base.length + 1)),
      );
    }
    const all = { queue: name, id: "", allThrough: Number.MAX_SAFE_INTEGER };
    const { count } = this.change({ ...all, action: "clear" });
    return count > 0 ? count : Number(this.#settings.remove(queue));
  }

  /**
   * Like {@linkcode empty}, for a queue that belongs to another shard. Its listeners go, too, but
   * after the messages, because a running message must have a listener.
   */
  discard(name: Key): number {
    const count = this.empty(name);
    if (count > 0) return count;
    const queue = this.#changes.open(name);
    const { length: listeners } = this.listeners.limits(queue);
    this.listeners.removeAll(queue);
    return listeners;
  }

  /**
   * Reacts to the keys of queues that have expired or lost their lease: a lost listener gives back
   * its messages, and a schedule enqueues its message. Call it before the next command, which would
   * otherwise find messages that are held by no listener.
   */
  *followExpiries(): Steps<void> {
    if (!this.#keys.hasEndedBookkeeping) return;
    this.writer.begin();
    for (const { key, position, lease } of this.#keys.takeEndedBookkeeping()) {
      if (!isQueueKey(key)) continue;
      while (!this.#keys.pace.take()) yield;
      const base = baseOfKey(key);
      const kind = key[base.length];
      if (kind === KIND.listener) {
        const name = key.slice(base.length + 1);
        this.#keys.pace.spend(this.listeners.lose(queueOf(base), name));
      }
      if (kind === KIND.timer) {
        this.schedules.occur(key, { position, atMs: deadlineOf(lease) });
      }
    }
  }

  /** True if {@linkcode runTimers} has work to do in the current log entry. */
  get isTimerDue(): boolean {
    return this.#index.heads.nextDueMs <= this.writer.nowMs;
  }

  /**
   * Makes delayed messages ready, discards completed messages whose time is over, and wakes the
   * queues that were held back until now.
   */
  *runTimers(): Steps<void> {
    const index = this.#index;
    const { pace } = this.#keys;
    const { nowMs } = this.writer;
    for (let count = 0; count < TIMERS_PER_ENTRY_MAX; count++) {
      const due = index.heads.firstDue(nowMs);
      if (due === undefined) break;
      while (!pace.take()) yield;
      const queue = this.#changes.open(due.queue);
      if (due instanceof QueueIndex) {
        queue.state.wakeAtMs = 0;
        index.saveState(queue);
        yield* this.#kept.trim(queue);
      } else if (due.state === "delayed") this.messages.becomeDue(queue, due);
      else this.#kept.expire(queue, due);
    }
  }

  /**
   * Call when the clocks have jumped. A queue that is held back until a time of day then computes
   * that time again, or it would stand still for as long as the clocks were set back.
   */
  clocksJumped(): void {
    for (const { queue } of this.#index.heads.waitingQueues()) {
      this.#changes.open(queue);
    }
  }

  /** True if {@linkcode endEntry} has work to do. */
  get hasChanged(): boolean {
    return !this.#changes.isEmpty;
  }

  /**
   * Call after the last command of a log entry. In each queue that has changed, it discards the
   * completed messages beyond the queue's bounds, and hands ready messages to listeners. During a
   * restore it does neither, because a part of the queue may not be loaded yet.
   */
  *endEntry(
    entry: { index: number; term: number; isRestoring: boolean },
  ): Steps<void> {
    const { nowMs } = this.writer;
    for (const queue of entry.isRestoring ? [] : this.#changes.queues()) {
      if (this.#kept.trimAtMs(queue) <= nowMs) yield* this.#kept.trim(queue);
      this.#handOut(queue, entry);
      const trimAtMs = this.#kept.trimAtMs(queue);
      if (trimAtMs < (queue.state.wakeAtMs || Infinity)) {
        queue.state.wakeAtMs = trimAtMs;
      }
      if (this.#isUnused(queue)) this.#index.close(queue);
      else this.#index.saveState(queue);
    }
    this.#changes.clear();
  }

  #handOut(queue: QueueIndex, entry: { index: number; term: number }): void {
    const assignments = planHandOut(queue, {
      listeners: this.listeners.limits(queue),
      settings: this.#settings.of(queue.queue),
      nowMs: this.writer.nowMs,
      term: entry.term,
      rotation: entry.index,
    });
    let signalled = "";
    for (const assignment of assignments) {
      this.messages.deliver(queue, assignment);
      if (assignment.holder === signalled) continue;
      signalled = assignment.holder;
      this.topics.add(TOPIC.delivered(queue.queue, signalled));
    }
  }

  /** True if a queue has neither messages nor keys. */
  #isUnused(queue: QueueIndex): boolean {
    return queue.isEmpty && this.listeners.limits(queue).length === 0 &&
      this.writer.mvcc.count(rangeWith(baseOf(queue.queue)), 0) === 0;
  }

  /**
   * Removes all listeners and makes their messages ready again. Call it at the end of a restore:
   * the restored listeners were connected to the old cluster, and would never finish their
   * messages.
   */
  restored(): void {
    for (const base of basesIn(() => this.writer.mvcc)) {
      this.#index.open(queueOf(base));
    }
    this.writer.begin();
    for (const name of this.#index.heads.names("")) {
      const queue = this.#changes.open(name);
      this.messages.endRestoredDeliveries(queue);
      this.listeners.removeAll(queue);
    }
  }
}

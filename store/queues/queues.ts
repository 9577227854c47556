/**
 * The queues of a store. All their state is in keys (`keys.ts`), so snapshots, backups, the digest
 * and quotas cover them. This module connects messages, listeners and schedules, and tells them
 * when their keys have expired or lost their lease.
 *
 * @module
 */

import type { Steps } from "../../base/scheduler.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import type { Keys } from "../keys.ts";
import type { Mvcc } from "../mvcc.ts";
import { baseOfKey, basesIn, isQueueKey, KIND, QueueWriter } from "./keys.ts";
import { Listeners } from "./listeners.ts";
import { Messages } from "./messages.ts";
import { Schedules } from "./schedules.ts";
import { Topics } from "./topics.ts";

export class Queues {
  readonly writer: QueueWriter;
  readonly messages: Messages;
  readonly listeners: Listeners;
  readonly schedules: Schedules;
  readonly topics = new Topics();
  readonly #keys: Keys;

  constructor(parts: { mvcc: Mvcc; keys: Keys }) {
    const writer = this.writer = new QueueWriter(parts);
    this.#keys = parts.keys;
    this.messages = new Messages(
      writer,
      (base, key) => this.listeners.onReady(base, key),
    );
    this.listeners = new Listeners(writer, this.messages, this.topics);
    this.schedules = new Schedules(writer, this.messages);
  }

  /**
   * Reacts to the keys of queues that have expired or lost their lease: a delayed message becomes
   * ready, a lost listener gives back its messages, and a schedule enqueues its message. Call it
   * before the next command, which would otherwise find messages that are in no state.
   */
  *followExpiries(): Steps<void> {
    if (!this.#keys.hasEndedBookkeeping) return;
    this.writer.begin();
    for (const { key, position, lease } of this.#keys.takeEndedBookkeeping()) {
      if (!isQueueKey(key)) continue;
      while (!this.#keys.pace.take()) yield;
      const base = baseOfKey(key);
      const kind = key[base.length];
      if (kind === KIND.delayed) this.messages.becomeDue(base, key);
      if (kind === KIND.listener) {
        this.listeners.lose(base, key.slice(base.length + 1));
      }
      if (kind === KIND.timer) {
        this.schedules.occur(key, { position, atMs: deadlineOf(lease) });
      }
    }
  }

  /**
   * Removes all listeners and makes their messages ready again. Call it at the end of a restore:
   * the restored listeners were connected to the old cluster, and would never finish their
   * messages.
   */
  restored(): void {
    this.writer.begin();
    for (const base of basesIn(() => this.writer.mvcc)) {
      this.listeners.removeAll(base);
    }
  }
}

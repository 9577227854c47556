/**
 * The queues of a store. All their state is in keys (`queue_keys.ts`), so snapshots, backups, the
 * digest and quotas cover them. This module joins their parts, and tells them of expired keys and
 * ended leases.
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

export class Queues {
  readonly writer: QueueWriter;
  readonly messages: Messages;
  readonly listeners: Listeners;
  readonly schedules: Schedules;
  readonly #keys: Keys;

  constructor(parts: { mvcc: Mvcc; keys: Keys }) {
    const writer = this.writer = new QueueWriter(parts);
    this.#keys = parts.keys;
    this.messages = new Messages(
      writer,
      (base, key) => this.listeners.onReady(base, key),
    );
    this.listeners = new Listeners(writer, this.messages);
    this.schedules = new Schedules(writer, this.messages);
  }

  /** Call after keys have expired or a lease has ended, before the next command sees the queues. */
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
   * Call at the end of a restore. The listeners belonged to another cluster, so their messages run
   * again.
   */
  restored(): void {
    this.writer.begin();
    for (const base of basesIn(() => this.writer.mvcc)) {
      this.listeners.removeAll(base);
    }
  }
}

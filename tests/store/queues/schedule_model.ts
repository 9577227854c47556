/**
 * One schedule with an interval, for `queue_model.ts`.
 *
 * @module
 */

import type { ScheduleRequest } from "../../../proto/generated/kvstore.ts";
import {
  isWaiting,
  type MessageModel,
  type Situation,
} from "./message_model.ts";

export class ScheduleModel {
  readonly #situation: Situation;
  readonly #messages: MessageModel;
  #schedule: ScheduleRequest | null = null;
  /** The last occurrence that was enqueued, and the next occurrence. */
  #lastMs = 0;
  #nextMs = Infinity;
  /** True if the next occurrence was due while there was no room. */
  #isOverdue = false;
  /**
   * The revision of the timer's key, as the leader may know it; null once the timer has changed.
   */
  timerRevision: number | null = null;

  constructor(situation: Situation, messages: MessageModel) {
    this.#situation = situation;
    this.#messages = messages;
  }

  get exists(): boolean {
    return this.#schedule !== null;
  }

  declare(request: ScheduleRequest): void {
    const isSameTiming = request.everyMs === this.#schedule?.everyMs;
    this.#schedule = request.everyMs === 0 ? null : request;
    if (this.#schedule === null) this.#lastMs = 0;
    if (!isSameTiming) this.#wind();
  }

  passTime(): void {
    if (this.#isOverdue || this.#nextMs > this.#situation.nowMs) return;
    if (!this.#situation.isFull) return this.#occur();
    this.#isOverdue = true;
    this.timerRevision = null;
  }

  /** The leader has seen room, and the timer with this revision. */
  plan(revision: number): void {
    const isCurrent = this.#isOverdue && revision === this.timerRevision;
    if (!isCurrent || this.#situation.isFull) return;
    this.#situation.count("overdue");
    this.#occur();
  }

  /** Returns false if that enqueues nothing. */
  runNow(name: string): boolean {
    if (this.#schedule?.name !== name) return false;
    this.#situation.count("run now");
    const { nowMs } = this.#situation;
    return this.#enqueue(`${nowMs}`) ||
      this.#enqueue(`${nowMs}.${this.#messages.totals.enqueuedTotal}`);
  }

  #occur(): void {
    const { name, pileUp } = this.#schedule!;
    const last = this.#messages.find(`${name}@${this.#lastMs}`);
    if (pileUp || !(last?.attempts === 0 && isWaiting(last))) {
      this.#situation.count("occurred");
      this.#lastMs = this.#nextMs;
      this.#enqueue(`${this.#nextMs}`);
    }
    this.#wind();
  }

  #enqueue(time: string): boolean {
    const { name, message } = this.#schedule!;
    const id = `${name}@${time}`;
    return this.#messages.enqueue({ ...message, id, keepIdMs: 0 }, id);
  }

  /** Finds the first multiple of the interval after the present and the last occurrence. */
  #wind(): void {
    const everyMs = this.#schedule?.everyMs ?? Infinity;
    const afterMs = Math.max(this.#situation.nowMs, this.#lastMs);
    this.#nextMs = (Math.floor(afterMs / everyMs) + 1) * everyMs;
    this.#isOverdue = false;
    this.timerRevision = null;
  }
}

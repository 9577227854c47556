/**
 * Lets the updates and transactions of one client that have had a conflict on a key try again one
 * at a time. If they all tried again at once, only one would succeed in each round, and n calls
 * would need n² / 2 attempts.
 *
 * ```text
 *   first attempt ─▶ conflict ─▶ wait ─▶ next attempt ─▶ done: wake the oldest waiting call
 * ```
 *
 * This only chooses the pause after a conflict, and promises no order. The first attempt of a call
 * never waits. A later attempt waits for at most half of the time that its call has left, and then
 * takes the place of the running call. So a function of the program that hangs, or that itself
 * updates the key, makes no other call fail.
 *
 * @module
 */

import { TIMER_MS_MAX } from "../base/timer.ts";
import type { Deadline } from "./transport/deadline.ts";

/** The calls that have had a conflict on one key, and have not ended. */
interface ConflictQueue {
  /** The call that may try again now. */
  running: Contender;
  /** The other calls, oldest first, each with the function that ends its wait. */
  readonly waiting: Map<Contender, () => void>;
}

/** The queues of one client, by the name of their key. @internal */
export type ConflictQueues = Map<string, ConflictQueue>;

/** One update or transaction, which may take several attempts. @internal */
export class Contender {
  readonly #queues: ConflictQueues;
  readonly #deadline: Deadline;
  /** The client's timeout, which is used as the time left if the call has no time limit. */
  readonly #timeoutMs: number;
  /** The names of the keys whose queues this call has joined, sorted. */
  #names: readonly string[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    queues: ConflictQueues,
    { deadline, timeoutMs }: { deadline: Deadline; timeoutMs: number },
  ) {
    this.#queues = queues;
    this.#deadline = deadline;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Call after a conflict on the keys with these names. Resolves when the call may try again: with
   * true if it had to wait for another call.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  async waitForOthers(names: readonly string[]): Promise<boolean> {
    // All calls join their queues in one order, and join no others later. Otherwise, two calls
    // could wait for each other.
    if (this.#names.length === 0) this.#names = names.toSorted();
    let hasWaited = false;
    for (const name of this.#names) {
      const queue = this.#queues.get(name) ??
        { running: this, waiting: new Map() };
      this.#queues.set(name, queue);
      if (queue.running === this) continue;
      await this.#waitIn(queue);
      hasWaited = true;
    }
    return hasWaited;
  }

  /** Call when the call ends, also if it fails. Lets the next call on each of its keys go on. */
  leave(): void {
    clearTimeout(this.#timer);
    for (const name of this.#names) {
      const queue = this.#queues.get(name);
      queue?.waiting.delete(this);
      if (queue?.running !== this) continue;
      const [wakeOldest] = queue.waiting.values();
      if (wakeOldest === undefined) this.#queues.delete(name);
      else wakeOldest();
    }
  }

  #waitIn(queue: ConflictQueue): Promise<void> {
    const { timeoutMs: leftMs = this.#timeoutMs } = this.#deadline.left();
    const { promise, resolve } = Promise.withResolvers<void>();
    const wake = () => {
      clearTimeout(this.#timer);
      queue.waiting.delete(this);
      queue.running = this;
      resolve();
    };
    queue.waiting.set(this, wake);
    this.#timer = setTimeout(wake, Math.min(leftMs / 2, TIMER_MS_MAX));
    return this.#deadline.wait(promise);
  }
}

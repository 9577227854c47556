/**
 * Lets the updates and transactions of one client that have had a conflict on a key or a range try
 * again one at a time. If they all tried again at once, only one would succeed in each round, and n
 * calls would need n² / 2 attempts.
 *
 * ```text
 *   first attempt ─▶ conflict ─▶ wait ─▶ next attempt ─▶ done: wake the oldest waiting call
 * ```
 *
 * This only chooses a pause, and promises no order. If no call of the queue ends for half of the
 * time that a waiting call has left, that call takes the place of the running call. So a function
 * of the program that hangs, or that itself updates the key, makes no other call fail.
 *
 * An update waits here only if it has left the queue of its key, or gives way (`update_queue.ts`).
 *
 * @module
 */

import {
  clearTimeout,
  performance,
  setTimeout,
  type Timer,
  TIMER_MS_MAX,
} from "../../base/time/timer.ts";
import { overlap, type Span } from "../calls/span.ts";
import type { Deadline } from "../transport/deadline.ts";
import { checkRoomInLine, type Line } from "../transport/line.ts";

/**
 * What an attempt has both read and written. Of concurrent attempts that share such a key or range,
 * only one can commit.
 *
 * @internal
 */
export interface Contested {
  /** The names of the keys, and of the keys that the attempt has read and its client updates. */
  readonly keys: readonly string[];
  /** The ranges that the attempt has read, and whose answers its own writes change. */
  readonly ranges?: readonly ContestedRange[];
}

/** A range of keys, or of the positions in an index. @internal */
export interface ContestedRange extends Span {
  /** Identifies the index. */
  readonly index?: string;
}

/** Finding the queue of a range passes all queues, so a call waits only for its first ranges. */
const RANGES_MAX = 100;

/** The calls that have had a conflict on one key, or on overlapping ranges, and have not ended. */
interface ConflictQueue extends Line {
  /** The call that may try again now. */
  running: Contender;
  /** When a running call last ended, by `performance.now()`; 0 if none has. */
  endedMs: number;
  /** The other calls, oldest first, each with the function that ends its wait. */
  readonly waiting: Map<Contender, () => void>;
}

/**
 * The queues of one client, by the name of their key, or by a name that begins with `RANGE_MARK`.
 *
 * @internal
 */
export type ConflictQueues = Map<string, ConflictQueue>;

/** The names of keys have one byte for each character, so none of them has this character. */
const RANGE_MARK = "\u0100";

/** One update or transaction, which may take several attempts. @internal */
export class Contender {
  readonly #queues: ConflictQueues;
  readonly #deadline: Deadline;
  /** The client's timeout, which is used as the time left if the call has no time limit. */
  readonly #timeoutMs: number;
  /** The names of the queues that this call has joined, sorted. */
  #names: readonly string[] = [];
  /** The contested ranges of this call, by the name of the queue that it has joined for each. */
  #ranges: ReadonlyMap<string, ContestedRange> | undefined;
  #timer: Timer | undefined;

  constructor(
    queues: ConflictQueues,
    { deadline, timeoutMs }: { deadline: Deadline; timeoutMs: number },
  ) {
    this.#queues = queues;
    this.#deadline = deadline;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Call after a conflict. Resolves when the call may try again: with true if it had to wait for
   * another call.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  async waitForOthers({ keys, ranges = [] }: Contested): Promise<boolean> {
    // All calls join their queues in one order, and join no others later. Otherwise, two calls
    // could wait for each other.
    const isJoining = this.#names.length === 0;
    if (isJoining) {
      this.#ranges = new Map(
        ranges.slice(0, RANGES_MAX).map((span) => [this.#queueOf(span), span]),
      );
      this.#names = [...keys, ...this.#ranges.keys()].sort();
    }
    let hasWaited = false;
    for (const name of this.#names) {
      const queue = this.#queues.get(name) ??
        { running: this, waiting: new Map(), movedMs: 0, endedMs: 0 };
      this.#queues.set(name, queue);
      if (isJoining) this.#deadline.join(queue);
      if (queue.running === this) continue;
      await this.#waitIn(queue);
      hasWaited = true;
    }
    return hasWaited;
  }

  /** Call when the call ends, also if it fails. Lets the next call in each of its queues go on. */
  leave(): void {
    clearTimeout(this.#timer);
    for (const name of this.#names) {
      const queue = this.#queues.get(name);
      queue?.waiting.delete(this);
      if (queue?.running !== this) continue;
      queue.endedMs = performance.now();
      const [wakeOldest] = queue.waiting.values();
      if (wakeOldest === undefined) this.#queues.delete(name);
      else wakeOldest();
    }
  }

  /**
   * The name of the queue for a range. Calls also conflict if their ranges merely overlap, such as
   * the times of two bookings, so a call joins any queue whose running call has such a range.
   */
  #queueOf(span: ContestedRange): string {
    for (const [name, { running }] of this.#queues) {
      const other = running.#ranges?.get(name);
      if (other && other.index === span.index && overlap(span, other)) {
        return name;
      }
    }
    return ["", span.index, span.start, span.end].join(RANGE_MARK);
  }

  #waitIn(queue: ConflictQueue): Promise<void> {
    const { timeoutMs: leftMs = this.#timeoutMs } = this.#deadline.left();
    checkRoomInLine(queue.waiting.size);
    const { promise, resolve } = Promise.withResolvers<void>();
    const wake = () => {
      clearTimeout(this.#timer);
      queue.waiting.delete(this);
      queue.running = this;
      resolve();
    };
    queue.waiting.set(this, wake);
    const takeOverIn = (ms: number) => {
      const { endedMs } = queue;
      const takeOver = () => {
        const hasMoved = queue.endedMs > endedMs;
        if (!hasMoved || !this.#deadline.isPatient) return wake();
        takeOverIn(queue.endedMs + this.#timeoutMs / 2 - performance.now());
      };
      const delayMs = Math.max(0, Math.min(ms, TIMER_MS_MAX));
      this.#timer = setTimeout(takeOver, delayMs);
    };
    takeOverIn(leftMs / 2);
    return this.#deadline.waitInLine(promise, [queue]);
  }
}

/**
 * Lets the calls of `WatchMessage` on this node wait for a queue's message to be completed, or to
 * fail for the last time (`service/grpc/queue_streams.ts`). The message as it is at that moment,
 * with its result or its errors, is its "end".
 *
 * The store may remove a message in the log entry that ends it, so a stream that only read the
 * store would miss the end. This module therefore keeps a copy until the stream is closed.
 *
 * An id can name several messages, one after the other. Later messages have higher numbers.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { QueueMessage } from "../../proto/generated/kvstore.ts";
import type {
  MessageName,
  MessageObserver,
} from "../../store/queues/changes.ts";
import {
  type NumberedMessage,
  sizeOf,
} from "../../store/queues/whole_message.ts";

/**
 * An end up to this size is held even if the budget is used up, so that a client which doesn't read
 * large results can't take small results from others. The limit of open calls bounds these ends.
 */
const SMALL_END_BYTES = 1024;

/** What a stream tells about its wait. The stream updates the numbers. */
export interface MessageWaiter {
  /**
   * The wait is for the first message that ends and has at least this number. Null until the
   * replica has caught up, and the stream can look the number up. Meanwhile, each end replaces the
   * previous end, because the latest may turn out to be the awaited one.
   */
  since: number | null;
  /** The number of the message whose value the client has; 0 for none. */
  sentNumber: number;
  /** Called while the replica applies entries, so it should only resolve a promise. */
  readonly wake: () => void;
}

/** The end of a message, which all its waiters share. */
interface HeldEnd extends NumberedMessage {
  readonly bytes: number;
  holders: number;
}

export class MessageWaiters implements MessageObserver {
  readonly #budget: Budget;
  readonly #waiters = new Map<string, Set<MessageWaiter>>();
  readonly #ends = new Map<MessageWaiter, HeldEnd>();

  /**
   * `budget` bounds the bytes of the held ends. If an end doesn't fit, its streams read the store
   * instead, and find the message only if its queue keeps ended messages.
   */
  constructor(budget: Budget) {
    this.#budget = budget;
  }

  /** Wakes a waiter after each change of a message, until the result is disposed of. */
  add(name: MessageName, waiter: MessageWaiter): Disposable {
    const key = keyOf(name);
    const waiters = this.#waiters.getOrInsert(key, new Set()).add(waiter);
    return {
      [Symbol.dispose]: () => {
        this.#release(waiter);
        waiters.delete(waiter);
        if (waiters.size === 0) this.#waiters.delete(key);
      },
    };
  }

  /** The end of a waiter's message, if it has come. It may lack a value that the client has. */
  endFor(waiter: MessageWaiter): NumberedMessage | undefined {
    const end = this.#ends.get(waiter);
    return end && end.number >= (waiter.since ?? 0) ? end : undefined;
  }

  isAwaited(name: MessageName): boolean {
    return this.#waiters.size > 0 && this.#waiters.has(keyOf(name));
  }

  changed(name: MessageName): void {
    for (const waiter of this.#waiters.get(keyOf(name)) ?? []) waiter.wake();
  }

  ended(name: MessageName, { number, message }: NumberedMessage): void {
    const wantsEnd = (waiter: MessageWaiter) =>
      waiter.since === null || (number >= waiter.since && !this.endFor(waiter));
    const waiters = [...this.#waiters.get(keyOf(name)) ?? []].filter(wantsEnd);
    if (waiters.length === 0) return;
    for (const waiter of waiters) this.#release(waiter);
    const isValueSent = waiters.every(({ sentNumber }) =>
      sentNumber === number
    );
    const unsent = isValueSent ? { ...message, value: NO_BYTES } : message;
    const bytes = sizeOf(unsent);
    if (bytes > SMALL_END_BYTES && this.#budget.lacking(bytes) !== null) return;
    this.#budget.charge(bytes);
    const holders = waiters.length;
    const end = { number, message: copyOf(unsent), bytes, holders };
    for (const waiter of waiters) this.#ends.set(waiter, end);
  }

  /** Call when a snapshot has replaced the store, because any message may have changed. */
  wakeAll(): void {
    for (const waiters of this.#waiters.values()) {
      for (const waiter of waiters) waiter.wake();
    }
  }

  #release(waiter: MessageWaiter): void {
    const end = this.#ends.get(waiter);
    this.#ends.delete(waiter);
    if (end && --end.holders === 0) this.#budget.release(end.bytes);
  }
}

/**
 * Two messages never share a key: a queue's name ends in a slash, and has no zero byte after any
 * slash, so the first slash with a zero byte after it shows where the id begins.
 */
function keyOf({ queue, id }: MessageName): string {
  return `${queue}\0${id}`;
}

/** Without the copy, a small result would keep its whole log entry in memory. */
function copyOf(message: QueueMessage): QueueMessage {
  const { value, progress, result } = message;
  return {
    ...message,
    value: new Uint8Array(value),
    progress: progress && new Uint8Array(progress),
    result: result && new Uint8Array(result),
  };
}

/**
 * Remembers what the current log entry has done to queues. At its end, the store hands out messages
 * only in these queues, so that idle queues cost nothing. It also notifies an observer of each
 * message that a program waits for.
 *
 * @module
 */

import type { QueueMessage } from "../../proto/generated/kvstore.ts";
import type { Key } from "../range.ts";
import type { Head, MessageIndex, QueueIndex } from "./message_index.ts";
import { type NumberedMessage, readMessage } from "./whole_message.ts";

export type MessageName = Pick<Head, "queue" | "id">;

/**
 * The store calls the observer in the middle of a log entry, so the observer must neither read nor
 * change the store.
 */
export interface MessageObserver {
  /** The other methods are called only for the messages for which this is true. */
  isAwaited(name: MessageName): boolean;
  /** A message with this id was added, changed or removed. */
  changed(name: MessageName): void;
  /** A message is completed, or has failed for the last time. `changed` follows. */
  ended(name: MessageName, end: NumberedMessage): void;
}

/** How a message differs after its last run. */
type Outcome = Pick<
  QueueMessage,
  "state" | "dueAtMs" | "deliveredAtMs" | "errors" | "result"
>;

type Index = Pick<MessageIndex, "open" | "heads" | "body" | "note">;

export class QueueChanges {
  readonly #index: Index;
  readonly #observer: MessageObserver | undefined;
  /** In the order of their first changes, which is the same on all replicas. */
  readonly #queues = new Set<QueueIndex>();

  constructor(index: Index, observer?: MessageObserver) {
    this.#index = index;
    this.#observer = observer;
  }

  get isEmpty(): boolean {
    return this.#queues.size === 0;
  }

  /** Returns the index of a queue that is about to change, and creates the index if necessary. */
  open(name: Key): QueueIndex {
    const queue = this.#index.open(name);
    this.#queues.add(queue);
    return queue;
  }

  /** Call after a message has been added, changed or removed. */
  messageChanged(queue: QueueIndex, head: Head): void {
    this.#queues.add(queue);
    if (this.#observer?.isAwaited(head)) this.#observer.changed(head);
  }

  /** Call when the last run of a message has ended, before the message is changed or removed. */
  messageEnds(head: Head, outcome: Outcome): void {
    if (!this.#observer?.isAwaited(head)) return;
    // As in a stored head, `attempts` includes the last delivery only if that delivery has failed.
    const attempts = head.attempts + Number(outcome.state === "dead");
    const ended = { ...head, state: outcome.state, attempts };
    const message = { ...readMessage(this.#index, ended), ...outcome };
    this.#observer.ended(head, { number: head.number, message });
  }

  /**
   * The queues that have changed since {@linkcode clear}, without the queues that a restore has
   * removed meanwhile.
   */
  queues(): QueueIndex[] {
    return [...this.#queues]
      .filter((queue) => this.#index.heads.queue(queue.queue) === queue);
  }

  clear(): void {
    this.#queues.clear();
  }
}

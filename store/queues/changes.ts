/**
 * Remembers what the current log entry has done to queues. At its end, the store hands out messages
 * only in these queues, so that idle queues cost nothing, and wakes the streams that wait for these
 * changes (`topics.ts`).
 *
 * @module
 */

import type { Key } from "../range.ts";
import type { Head, MessageIndex, QueueIndex } from "./message_index.ts";
import type { Settings } from "./settings.ts";
import { TOPIC, type Topics } from "./topics.ts";

/** What {@linkcode QueueChanges} needs from the other parts of the queues. */
export interface QueueChangesNeeds {
  readonly index: Pick<MessageIndex, "open" | "heads">;
  readonly topics: Pick<Topics, "add">;
  readonly settings: Pick<Settings, "of">;
}

export class QueueChanges {
  readonly #index: QueueChangesNeeds["index"];
  readonly #topics: QueueChangesNeeds["topics"];
  readonly #settings: QueueChangesNeeds["settings"];
  /** In the order of their first changes, which is the same on all replicas. */
  readonly #queues = new Set<QueueIndex>();

  constructor(parts: QueueChangesNeeds) {
    this.#index = parts.index;
    this.#topics = parts.topics;
    this.#settings = parts.settings;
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
  messageChanged(queue: QueueIndex, { id }: Head): void {
    this.#queues.add(queue);
    // Streams can only watch messages in a queue with `keep`. Other queues need no topic.
    if (this.#settings.of(queue.queue).keep === null) return;
    this.#topics.add(TOPIC.message(queue.queue, id));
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

/**
 * Tells the streams of a node what a log entry has done to queues. No watch reports that, because
 * messages aren't keys. A _topic_ names something that a stream waits for, and carries no data: the
 * stream reads the store when its topic is signalled (`cluster/group/queue_signals.ts`).
 *
 * Topics are no part of the replicated state.
 *
 * @module
 */

import type { Key } from "../range.ts";

/** A queue's name never has a zero byte after a slash, so the topics of two queues differ. */
export const TOPIC = {
  /** A listener has messages, or news of its capacity. `holder` is its name: see `listenerOf`. */
  delivered: (queue: Key, holder: string): string => `${queue}\0l${holder}`,
} as const;

const NONE: readonly string[] = [];

/** Collects the topics of the log entry that is being applied. */
export class Topics {
  #topics = new Set<string>();

  add(topic: string): void {
    this.#topics.add(topic);
  }

  /** Returns each topic that was added since the last call, once. */
  take(): Iterable<string> {
    const topics = this.#topics;
    if (topics.size === 0) return NONE;
    this.#topics = new Set();
    return topics;
  }
}

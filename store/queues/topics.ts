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

/**
 * A queue's path ends with a slash, and never contains a slash followed by a zero byte. So the
 * first such pair in a topic marks the end of the path, and the topics of two queues differ.
 */
export const TOPIC = {
  /**
   * A listener has got messages, one of its messages is cancelled, or its stream must report
   * whether a higher capacity would bring the listener more messages (`capacities.ts`). `holder` is
   * its name: see `listenerOf`.
   */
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

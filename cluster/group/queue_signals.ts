/**
 * Wakes the streams of this node that wait for a change in a queue. `store/queues/topics.ts` lists
 * what they can wait for.
 *
 * @module
 */

export class QueueSignals {
  readonly #subscribers = new Map<string, Set<() => void>>();

  get hasSubscribers(): boolean {
    return this.#subscribers.size > 0;
  }

  /**
   * Calls `wake` after each log entry that signals the topic, and after each snapshot, until the
   * returned function is called. `wake` runs while the replica applies entries, so it should only
   * resolve a promise.
   */
  subscribe(topic: string, wake: () => void): () => void {
    const subscribers = this.#subscribers.getOrInsert(topic, new Set()).add(
      wake,
    );
    return () => {
      if (subscribers.delete(wake) && subscribers.size === 0) {
        this.#subscribers.delete(topic);
      }
    };
  }

  publish(topics: Iterable<string>): void {
    if (!this.hasSubscribers) return;
    for (const topic of topics) {
      this.#subscribers.get(topic)?.forEach((wake) => wake());
    }
  }

  /** Call when a snapshot has replaced the store, because any queue may have changed. */
  publishAll(): void {
    this.publish(this.#subscribers.keys());
  }
}

/**
 * The timers of cron schedules that wait for the leader to compute their next time, the oldest
 * first. `schedules.ts` calls them "unplanned". Each has a key with the prefix `NO_QUEUE`
 * (`keys.ts`), and this module keeps their order in memory. In the order of the keys, a leader that
 * is behind would serve the first tenants again and again, and never reach the last tenants.
 *
 * Only the leader's proposals depend on the order, so it needn't be the same on all replicas.
 *
 * The replicas don't compute these times themselves, because their time zone data may differ.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { firstKeys, NO_QUEUE, type QueueWriter, rangeWith } from "./keys.ts";

export class UnplannedTimers {
  readonly #writer: QueueWriter;
  #timers = new Set<Key>();

  constructor(writer: QueueWriter) {
    this.#writer = writer;
    this.load();
  }

  /** The keys of the timers, including the timers of an unfinished command. */
  get oldestFirst(): ReadonlySet<Key> {
    return this.#timers;
  }

  /**
   * Reads the list from its keys. Call it after a restore, which writes keys without this class.
   */
  load(): void {
    // `add` writes the key anew, so the positions of the rows have the order of the list.
    const records = firstKeys(this.#writer.mvcc, rangeWith(NO_QUEUE))
      .sort((a, b) => a.position - b.position);
    this.#timers = new Set(
      records.map(({ key }) => key.slice(NO_QUEUE.length)),
    );
  }

  /** Puts a timer at the end of the list, even if the timer is listed already. */
  add(timer: Key): void {
    this.#writer.put(NO_QUEUE + timer);
    this.#timers.delete(timer);
    this.#timers.add(timer);
  }

  delete(timer: Key): void {
    this.#writer.delete(NO_QUEUE + timer);
    this.#timers.delete(timer);
  }
}

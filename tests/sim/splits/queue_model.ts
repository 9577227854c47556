/**
 * The messages, listeners and schedules of the database that splits, as if it were one store.
 * `tests/store/queues/queue_model.ts` has the rules of queues. This model has only what a split
 * could break: that nothing is lost, and that nothing happens twice.
 *
 * @module
 */

import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { ListenRequest } from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Key } from "../../../store/range.ts";
import { must } from "../violation.ts";
import { owns } from "./keys.ts";

/** How far a schedule has come. */
interface Progress {
  /** The Unix time of the next occurrence. */
  readonly nextAtMs: number;
  /** The number of messages that the schedule has enqueued. */
  readonly occurrences: number;
  /** True if the next occurrence waits for room. It stays due if the clocks are then set back. */
  readonly isOverdue: boolean;
}

export class QueueModel {
  /** The queue of each message that was enqueued and isn't finished, by id. */
  readonly #unfinished = new Map<string, Key>();
  /** By lease. `untilMs` is the log time before which the lease can't expire. */
  readonly #listeners = new Map<bigint, { queue: Key; untilMs: number }>();
  /** By queue. Null during the log entry that first sets the schedule. */
  readonly #schedules = new Map<Key, Progress | null>();
  readonly #count: (what: string) => void;

  constructor(count: (what: string) => void) {
    this.#count = count;
  }

  enqueue(queue: Key, id: string): void {
    this.#unfinished.set(id, queue);
  }

  finish(id: string): void {
    this.#count("messages finished");
    must(
      this.#unfinished.delete(id),
      "each message is finished once",
      () => `${id} is finished again`,
    );
  }

  listen({ queue, lease, ttlMs }: ListenRequest, timeMs: number): void {
    this.#listeners.set(lease, { queue, untilMs: timeMs + ttlMs });
  }

  /** The clients always set the same schedule, and setting it again changes nothing. */
  schedule(queue: Key): void {
    this.#schedules.getOrInsert(queue, null);
  }

  /** Checks the queues of a shard after a log entry. */
  compare({ store, range }: { store: Store; range: ShardRange }): void {
    for (const [id, queue] of this.#unfinished) {
      must(
        !owns(range, queue) || store.queues.message(queue, id) !== null,
        "splits lose no message",
        () => `${queue} lacks ${id}`,
      );
    }
    for (const [lease, { queue, untilMs }] of this.#listeners) {
      if (!owns(range, queue) || store.state.timeMs >= untilMs) continue;
      must(
        store.queues.streamOf(queue, lease) !== null,
        "listeners go on after a split",
        () => `${queue} lacks the listener ${lease}`,
      );
    }
    for (const queue of this.#schedules.keys()) {
      if (owns(range, queue)) this.#followSchedule(store, queue);
    }
  }

  /** Call at the end of a run, when no schedule may be overdue for lack of room. */
  checkSchedules(range: ShardRange): void {
    for (const [queue, progress] of this.#schedules) {
      must(
        !owns(range, queue) || !progress!.isOverdue,
        "schedules go on after a split",
        () => `${queue} has been due since ${progress!.nextAtMs}`,
      );
    }
  }

  #followSchedule({ queues, wallTimeMs }: Store, queue: Key): void {
    const nextAtMs = queues.schedules(queue)[0]?.nextAtMs;
    must(
      nextAtMs !== undefined,
      "schedules go on after a split",
      () => `${queue} has no schedule`,
    );
    const occurrences = queues.status(queue, wallTimeMs).enqueuedTotal;
    const before = this.#schedules.get(queue);
    const isOverdue = nextAtMs <= wallTimeMs ||
      nextAtMs === before?.nextAtMs && before.isOverdue;
    this.#schedules.set(queue, { nextAtMs, occurrences, isOverdue });
    if (!before) return;
    const hasOccurred = nextAtMs !== before.nextAtMs;
    if (hasOccurred) this.#count("schedules run");
    must(
      occurrences === before.occurrences + Number(hasOccurred) &&
        (!hasOccurred || before.isOverdue || before.nextAtMs <= wallTimeMs),
      "each occurrence of a schedule makes one message",
      () =>
        `${queue} goes from ${JSON.stringify(before)} to ` +
        `${JSON.stringify({ nextAtMs, occurrences })} at ${wallTimeMs}`,
    );
  }
}

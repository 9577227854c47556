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
import { DECLARED_QUEUE, owns } from "./keys.ts";

/** How far a schedule has come. */
interface Progress {
  /** The Unix time of the next occurrence. */
  readonly nextAtMs: number;
  /** The number of messages that the schedule has enqueued. */
  readonly occurrences: number;
  /** True if the next occurrence waits for room. It stays due if the clocks are then set back. */
  readonly isOverdue: boolean;
}

/** A shard after a log entry, with its range before that entry. */
interface Shard {
  readonly store: Store;
  readonly range: ShardRange;
}

/** A listener of all tenants, and the range of the shard when the listener last called there. */
interface SharedListener {
  readonly lease: bigint;
  readonly range: ShardRange;
  readonly untilMs: number;
}

export class QueueModel {
  /** The queue of each message that was enqueued and isn't finished, by id. */
  readonly #unfinished = new Map<string, Key>();
  /** By lease. `untilMs` is the log time before which the lease can't expire. */
  readonly #listeners = new Map<bigint, { queue: Key; untilMs: number }>();
  /** By lease and range. */
  readonly #shared = new Map<string, SharedListener>();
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

  listen(
    { queue, lease, ttlMs }: ListenRequest,
    { store, range }: Shard,
  ): void {
    const untilMs = store.state.timeMs + ttlMs;
    if (queue !== DECLARED_QUEUE) {
      this.#listeners.set(lease, { queue, untilMs });
    } else {
      this.#shared.set(`${lease} ${range.start} ${range.end}`, {
        lease,
        range,
        untilMs,
      });
    }
  }

  /** The clients always set the same schedule, and setting it again changes nothing. */
  schedule(queue: Key): void {
    this.#schedules.getOrInsert(queue, null);
  }

  /** Checks the queues of a shard after a log entry. */
  compare({ store, range }: Shard): void {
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
    for (const listener of this.#shared.values()) {
      this.#checkShared(listener, { store, range });
    }
    for (const queue of this.#schedules.keys()) {
      if (owns(range, queue)) this.#followSchedule(store, queue);
    }
  }

  #checkShared(listener: SharedListener, { store, range }: Shard): void {
    const { lease, untilMs, range: { start, end } } = listener;
    const isHeir = range.start >= start && range.end <= end;
    if (!isHeir || store.state.timeMs >= untilMs) return;
    must(
      store.queues.streamOf(DECLARED_QUEUE, lease) !== null,
      "listeners go on after a split",
      () =>
        `${JSON.stringify(range)} lacks the listener ${lease} of all tenants`,
    );
    // After a split, a listener gets its messages only when it has called again.
    if (range.start !== start || range.end !== end) return;
    const { origins } = store.queues.deliveries(DECLARED_QUEUE, lease, {
      after: 0,
      bytesMax: Infinity,
    });
    must(
      origins.every(({ prefix }) => owns(range, prefix)),
      "a shard hands out only its own messages",
      () => `the listener ${lease} holds ${JSON.stringify(origins)}`,
    );
    if (origins.length > 0) return this.#count("entries with tenants served");
    for (const [id, queue] of this.#unfinished) {
      const message = owns(range, queue)
        ? store.queues.message(queue, id)
        : null;
      must(
        message?.state !== "ready" || message.attempt > 1,
        "no tenant waits beside an idle listener",
        () => `${queue} has ${id}, and the listener ${lease} has nothing`,
      );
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
      (nextAtMs === before?.nextAtMs && before.isOverdue);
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

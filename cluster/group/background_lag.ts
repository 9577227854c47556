/**
 * Measures how far each kind of a replica's background work is behind. All of this work goes in
 * bounded steps. The node's metrics report the lags. Without them, nothing would show that the
 * steps don't keep up.
 *
 * Work with deadlines is behind by the wait of its oldest due item. Other work is behind by the
 * time since it last had nothing left to do.
 *
 * @module
 */

import type { Store } from "../../store.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { RowRemoval } from "./compaction.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { LogClock } from "./log_clock.ts";

export interface BackgroundLagOptions {
  readonly store: () => Pick<
    Store,
    | "leases"
    | "keys"
    | "restore"
    | "timers"
    | "sessions"
    | "indexWork"
    | "ownership"
    | "queues"
    | "usage"
  >;
  readonly disk: Pick<ReplicaStorage, "rows">;
  readonly clock: Pick<GroupClock, "wallMs">;
  readonly logClock: Pick<LogClock, "timeMs">;
  readonly outputs: Pick<GroupOutputs, "now">;
  readonly rowRemoval: Pick<RowRemoval, "isRunning">;
  /** True while this replica leads, and reviews its schedules or has overdue schedules. */
  readonly isReviewingSchedules: () => boolean;
}

export class BackgroundLag {
  readonly #options: BackgroundLagOptions;
  /**
   * For each unfinished work without deadlines, the monotonic time at which it was first seen. Log
   * time would stand still during long entries.
   */
  readonly #sinceMs = new Map<string, number>();

  constructor(options: BackgroundLagOptions) {
    this.#options = options;
  }

  /** Notes which work is unfinished. Call it about once a second. */
  sample(): void {
    const { nowMs } = this.#options.outputs.now();
    for (const [work, isUnfinished] of Object.entries(this.#unfinished)) {
      if (isUnfinished) this.#sinceMs.getOrInsert(work, nowMs);
      else this.#sinceMs.delete(work);
    }
  }

  /** True if all work that is left waits for a deadline. */
  get isCaughtUp(): boolean {
    return this.#sinceMs.size === 0 &&
      !Object.values(this.#unfinished).includes(true);
  }

  /** The lag of each work in milliseconds, by its label in docs/monitoring.md. */
  get byWork(): Record<string, number> {
    const { clock: { wallMs }, logClock: { timeMs } } = this.#options;
    const store = this.#options.store();
    const [unplanned] = store.timers.unplannedSchedules();
    // While a restore loads keys, no key or lease expires and no timer runs, so none is late.
    const lagOf = (nowMs: number, dueMs = Infinity) =>
      store.restore.isLoading ? 0 : Math.max(0, nowMs - dueMs);
    const lagsMs: Record<string, number> = {
      leases: lagOf(timeMs, store.leases.next?.deadlineMs),
      expiry: lagOf(wallMs, store.keys.firstDeadlineMs),
      timers: lagOf(wallMs, store.timers.dueWallMs),
      schedule_planning: lagOf(wallMs, unplanned?.afterMs),
      sessions: store.sessions.expiryLagMs,
    };
    const { nowMs } = this.#options.outputs.now();
    for (const work of Object.keys(this.#unfinished)) {
      lagsMs[work] = nowMs - (this.#sinceMs.get(work) ?? nowMs);
    }
    return lagsMs;
  }

  get #unfinished(): Record<string, boolean> {
    const { store, disk, rowRemoval, isReviewingSchedules } = this.#options;
    const { indexWork, ownership: { shard }, queues, usage } = store();
    return {
      // A lease has ended, but some of its keys aren't deleted yet.
      lease_keys: store().leases.ending !== undefined,
      schedule_review: isReviewingSchedules(),
      // A change of a declaration hasn't reached the queues of all tenants yet.
      queue_sweep: queues.isSweeping,
      index_build: indexWork.hasBuilds,
      index_drop: indexWork.hasDiscarded,
      trimming: shard !== null && shard.trimCursor !== null,
      // The store is still counting its contents, as a shard does after a split.
      census: !usage.isCounted,
      compaction: rowRemoval.isRunning,
      // The timeline or the log of messages is above its size limit, and awaits pruning.
      backup_logs: disk.rows.areBackupLogsTooLong,
    };
  }
}

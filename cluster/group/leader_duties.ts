/**
 * What a leader proposes without being asked by a client: the id of a new cluster, the passing of
 * time, the next runs of schedules, long work such as building indexes and trimming, a new cluster
 * version, and compactions.
 *
 * Only log entries change the state. So a lease or a key doesn't expire when its time has come, but
 * when an entry with a later time is applied. If no client writes, the leader appends that entry.
 * Such an entry is a _stamp_: it has no commands, but has the times and the cluster version.
 *
 * The leader's group (`group.ts`) drives the duties:
 *
 * ```text
 *   tick             on each tick, unless the group is idle (`quiescence.ts`)
 *   isEntryDue       instead of `tick` while the group is idle; if true, the group wakes up
 *   ticksUntilDue    to find out when the group needs its next tick
 *   compactHistory   every few ticks, also while the group is idle
 * ```
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Store } from "../../store.ts";
import type { Request } from "../../store/command.ts";
import type { Batcher } from "./batcher.ts";
import {
  CompactionPolicy,
  hasHistory,
  type HistorySettings,
  type Timeline,
} from "./compaction.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { HistoryHolds } from "./history_holds.ts";
import type { LogClock } from "./log_clock.ts";
import type { Proposals } from "./proposals.ts";
import type { SchedulePlanner } from "./schedule_planner.ts";
import type { StepSeries, StepSeriesOptions } from "./step_series.ts";

export interface LeaderDutiesOptions {
  /** The id that the cluster gets if it has none yet. */
  readonly clusterId: string;
  /** The secret with which a new cluster enables authentication; empty to leave it disabled. */
  readonly tokenSecret: string;
  readonly settings: HistorySettings;
  readonly core: Pick<
    ReplicaStatus,
    "term" | "canPropose" | "hasCommittedInTerm" | "applied" | "lastIndex"
  >;
  readonly store: () => Pick<
    Store,
    | "state"
    | "revision"
    | "compactRevision"
    | "restore"
    | "timers"
    | "timeMs"
    | "usage"
    | "sessions"
  >;
  readonly timeline: Timeline;
  readonly holds: Pick<
    HistoryHolds,
    "oldest" | "areOverridden" | "learningMs"
  >;
  /** The revision of the store when this replica started. */
  readonly startRevision: number;
  readonly clock: Pick<
    GroupClock,
    "majorityWallMs" | "ticksUntilExpiry" | "hasExpired" | "detectJump"
  >;
  readonly logClock: Pick<
    LogClock,
    "timeMs" | "isEntryDue" | "isEntryDueForHistory"
  >;
  readonly batcher: Pick<Batcher, "appendStamp" | "isVersionOutdated">;
  readonly proposals: Pick<Proposals, "queued">;
  readonly planner: Pick<SchedulePlanner, "tick" | "isBusy" | "isReviewing">;
  /** The long work that goes through the log in steps: for indexes, timers, and after a split. */
  readonly series: readonly Pick<StepSeries, "tick" | "isDue">[];
  /** Proposes a command in the name of this node. */
  readonly propose: StepSeriesOptions["propose"];
  readonly outputs: Pick<GroupOutputs, "log">;
}

/**
 * The duties of one term of leadership. Each term gets a new object, because a command of an
 * earlier term may have been lost, and must then be proposed again.
 */
export class LeaderDuties {
  readonly #options: LeaderDutiesOptions;
  readonly #compaction: CompactionPolicy;
  /** True once this leader has proposed the id of the cluster. */
  #hasIdentified = false;
  /**
   * The log time from which this leader knows all holds; null until it can serve their renewals.
   */
  #knowsHoldsAtMs: number | null;

  constructor(options: LeaderDutiesOptions) {
    this.#options = options;
    this.#compaction = new CompactionPolicy(options.settings, options.timeline);
    // Log time begins with the first leader of a group, before which nobody can have taken a hold.
    this.#knowsHoldsAtMs = options.logClock.timeMs === 0 ? 0 : null;
  }

  /**
   * True if the passing of time or a series of steps calls for an entry, or new rules of time zones
   * or overdue schedules may do so. An idle group (`quiescence.ts`) must then wake up.
   */
  get isEntryDue(): boolean {
    const { clock, planner, series, startRevision, store } = this.#options;
    // Entries that only record the age of the history matter if nodes keep restarting. So they wake
    // a group only while it has history from before a restart.
    const hasOldHistory = hasHistory({
      revision: startRevision,
      compactRevision: store().compactRevision,
    });
    return clock.hasExpired() || (hasOldHistory && this.#isLogTimeDue) ||
      this.#hasStaleSessions || planner.isReviewing ||
      series.some((steps) => steps.isDue);
  }

  /** In how many ticks something expires, or long work takes its next step. */
  get ticksUntilDue(): number {
    const { clock, planner, series } = this.#options;
    const isBusy = planner.isBusy || series.some((steps) => steps.isDue);
    return isBusy ? 1 : clock.ticksUntilExpiry;
  }

  /**
   * Proposes what is due, in this order:
   *
   * 1. The id of the cluster, if the store has none.
   * 2. A stamp, if leases, sessions or the history need the current log time, or if the wall time
   *    has jumped. The log must show when such a jump happened.
   * 3. A stamp, if keys have expired and the whole log is applied.
   * 4. The next runs of schedules, and the next step of each series.
   * 5. A stamp, if the cluster version is outdated and no proposal is waiting. The entry of a
   *    waiting proposal will have the new version anyway.
   */
  tick(): void {
    const { core, clock, batcher, planner, proposals } = this.#options;
    // Until this leader has committed an entry, its store may lack entries of earlier leaders.
    if (!core.canPropose || !core.hasCommittedInTerm) return;
    this.#identifyCluster();
    if (this.#isLogTimeDue || clock.detectJump()) batcher.appendStamp();
    if (clock.hasExpired()) this.#expireKeys();
    planner.tick();
    for (const steps of this.#options.series) steps.tick();
    if (batcher.isVersionOutdated && proposals.queued === 0) {
      batcher.appendStamp();
    }
  }

  /**
   * Proposes a compaction if old versions are due. It goes through the log, so that all replicas
   * drop the same versions.
   */
  compactHistory(): void {
    const { timeMs } = this.#options.logClock;
    const store = this.#options.store();
    if (store.restore.isLoading) return;
    const { revision, compactRevision, shard } = store.state;
    const next = this.#compaction.next({
      timeMs,
      revision,
      compactRevision,
      shard,
      heldRevision: this.#heldRevision(),
    });
    if (next === null) return;
    this.#propose(
      { type: "compact", revision: next, raise: false, isAutomatic: true },
      () => this.#compaction.onFailed(),
    );
  }

  /**
   * Proposes a command, and logs a failure. Calls `onLost` if the command was refused or has timed
   * out, as it does behind a disk that hangs. This leader must then propose it again.
   */
  #propose(request: Request, onLost = () => {}): void {
    const { outputs, propose } = this.#options;
    propose(request, (outcome) => {
      if (outcome instanceof Error) onLost();
      else if (outcome.type !== "error") return;
      const reason = outcome.message;
      outputs.log("warn", `${request.type} failed`, { reason });
    });
  }

  /**
   * The oldest revision that a compaction must keep for holds. The first rule that applies decides:
   *
   * 1. Infinity while the holds give way, because a tight disk or quota needs the compaction.
   * 2. 0 until each client has had to renew its hold, because a new leader may not know all holds
   *    before. That wait, `learningMs`, begins once the store has applied an entry of this term.
   * 3. The revision of the oldest hold, or Infinity if there is no hold.
   */
  #heldRevision(): number {
    const { core, holds, logClock: { timeMs }, store } = this.#options;
    if (store().state.appliedTerm === core.term) {
      this.#knowsHoldsAtMs ??= timeMs + holds.learningMs;
    }
    if (holds.areOverridden) return Infinity;
    return timeMs >= (this.#knowsHoldsAtMs ?? Infinity)
      ? holds.oldest?.revision ?? Infinity
      : 0;
  }

  /**
   * True if leases, sessions or the history need an entry with the current log time; see
   * `log_clock.ts`.
   */
  get #isLogTimeDue(): boolean {
    const { logClock, settings: { historyMs } } = this.#options;
    const store = this.#options.store();
    return logClock.isEntryDue(store.timers.dueLogMs) ||
      this.#hasStaleSessions ||
      (logClock.isEntryDueForHistory(historyMs) && hasHistory(store));
  }

  /**
   * True if sessions have waited too long for an entry that ends them. Only a log entry ends
   * sessions, and each entry only a limited number. Without entries, an idle shard would keep the
   * sessions' results for ever, also the values of an erased tenant.
   */
  get #hasStaleSessions(): boolean {
    const { logClock } = this.#options;
    const { timeMs, sessions, usage } = this.#options.store();
    // The delay counts from the last entry. If that entry had to leave expired sessions, the delay
    // counts from their expiry, which was `expiryLagMs` earlier.
    const dueMs = timeMs - sessions.expiryLagMs + LIMITS.purgeDelayMs;
    return logClock.timeMs >= dueMs && usage.metrics.sessions > 0 &&
      logClock.isEntryDue(dueMs);
  }

  /** Gives a new cluster its id. A cluster with TLS also begins with authentication enabled. */
  #identifyCluster(): void {
    const { clusterId, tokenSecret: secret, store } = this.#options;
    if (this.#hasIdentified || store().state.clusterId !== "") return;
    this.#hasIdentified = true;
    this.#propose(
      { type: "identify", clusterId },
      () => this.#hasIdentified = false,
    );
    const change = { type: "enableAuth", secret, addRoot: true } as const;
    if (secret !== "") this.#propose({ type: "changeUsers", change });
  }

  /**
   * Appends an entry with the time of day, which makes the store delete the expired keys. Waits
   * while the log has entries that aren't applied: they may delete the keys, and otherwise each
   * tick would add another entry.
   */
  #expireKeys(): void {
    const { core, clock, batcher } = this.#options;
    if (core.applied === core.lastIndex && clock.majorityWallMs) {
      batcher.appendStamp();
    }
  }
}

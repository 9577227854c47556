/**
 * The leader's work for cron schedules: it computes when each runs next, and proposes that time.
 * Only the leader computes it, because nodes may have different rules for a time zone. `Schedules`
 * in `store/queues/schedules.ts` defines timers and their states. `tick` makes a step: a few
 * milliseconds of planning, of the review and of the search, whose results it proposes as one
 * command `planSchedules`. One step is in the log at a time, and the next step follows at once. So
 * only the speed of the nodes limits the number of schedules, and a client's write never waits for
 * more than one step.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";
import { CronSchedule, type Occurrence } from "../../base/time/cron.ts";
import type { PlannedOccurrence } from "../../proto/generated/entry.ts";
import type { Store } from "../../store.ts";
import type { CronTimer } from "../../store/queues/schedules.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { StepSeriesOptions } from "./step_series.ts";

/** What one step may do for each of its three tasks: planning, the review, and the search. */
const STEP_MAX = {
  /** Timers and queues that are read. */
  visits: 250,
  bytes: 1 * MIB,
  /** Evaluations of cron expressions, and overdue occurrences. Each takes up to a millisecond. */
  slowItems: 20,
} as const;
/**
 * A review leaves a timer alone if it expires within this time. The timer may belong to an
 * occurrence whose time has already come, and a new time would lose that occurrence.
 */
const IMMINENT_MS = 60_000;

export interface SchedulePlannerOptions extends StepSeriesOptions {
  readonly store: () => Pick<
    Store,
    "state" | "revision" | "restore" | "timers" | "schedules"
  >;
  readonly clock: Pick<GroupClock, "majorityWallMs">;
  readonly outputs: Pick<GroupOutputs, "log" | "timeZones">;
  /** True while the quota or the disks have no room for the message of a schedule. */
  readonly isFull: () => boolean;
}

/** One review of all schedules. */
interface Review {
  /** The release of the rules that the leader had when the review began. */
  readonly version: string;
  /** The id of the last restore before the review. */
  readonly restoreId: string | undefined;
  /** The revision of the store when the review began. */
  readonly revision: number;
  /** The timers that the current pass hasn't seen yet; null when the review has ended. */
  rest: Iterator<CronTimer | null> | null;
  /** True if another pass must check the outcome of this pass, because proposals can fail. */
  mustRepeat: boolean;
}

/**
 * Visits the timers of a pass that fit into one step. A null in the pass marks the end of a queue.
 * `visit` returns true if a timer was one of the `slowItems`. Returns true if the pass has ended.
 */
function visitStep(
  pass: Iterator<CronTimer | null>,
  visit: (timer: CronTimer) => boolean,
): boolean {
  let bytes = 0;
  let slowItems = 0;
  for (let visits = 0; visits < STEP_MAX.visits; visits++) {
    const { done, value: timer } = pass.next();
    if (done) return true;
    if (timer === null) continue;
    if (visit(timer)) slowItems++;
    bytes += timer.bytes;
    if (bytes >= STEP_MAX.bytes || slowItems === STEP_MAX.slowItems) break;
  }
  return false;
}

/**
 * Plans the schedules during one term of leadership.
 *
 * The store itself plans a schedule with a fixed interval, so only the search concerns its timer.
 * The leader has three tasks:
 *
 * - _Planning_ takes the oldest unplanned timers, and computes the first occurrence after each
 *   timer's `afterMs`. There is none if the leader lacks the time zone, or if the schedule never
 *   occurs again; the timer is then timeless until a review finds an occurrence. A timer's
 *   `localMs` is the local time of the occurrence that was computed last. With that time, a leader
 *   with other rules for the zone neither repeats nor loses the occurrence.
 * - A _review_ begins when the leader is elected, when its rules are updated, and after a restore,
 *   because a time may have been computed months ago, with rules that have changed since. It
 *   corrects the times that older rules have given, and leaves the times of newer rules alone. It
 *   makes _passes_ over all timers, until a pass has nothing to propose or to wait for.
 * - The _search_ is a pass over all timers that looks for overdue ones (`overdueMs` above 0), once
 *   there is room again, and lets their schedules occur.
 */
export class SchedulePlanner {
  readonly #options: SchedulePlannerOptions;
  /** The latest review; null before the first tick. */
  #review: Review | null = null;
  /** The zones that the log has a warning about. Each review warns once for each zone. */
  readonly #warnedZones = new Set<string>();
  /** The timers that the search for overdue schedules hasn't seen yet; null between searches. */
  #search: Iterator<CronTimer | null> | null = null;
  /** The revision of the store when the latest search began. */
  #searchRevision = 0;
  /**
   * True if an overdue timer was seen since the latest search began. Another search must follow,
   * even if the timer has been proposed, because proposals can fail.
   */
  #hasSeenOverdue = false;
  #isInFlight = false;

  constructor(options: SchedulePlannerOptions) {
    this.#options = options;
  }

  /**
   * True if a review is due or running, or if schedules may be overdue. Both need ticks, so an idle
   * group (`quiescence.ts`) must wake up.
   */
  get isReviewing(): boolean {
    return !this.#options.store().restore.isLoading &&
      (this.#isReviewDue || this.#review?.rest !== null ||
        this.#mayHaveOverdue);
  }

  /** True if the next tick may have work. */
  get isBusy(): boolean {
    return this.#isInFlight || this.#review?.rest !== null;
  }

  /**
   * Call on each tick. Proposes steps until a step fails or has nothing to propose. Proposing the
   * same time again has no effect.
   */
  tick(): void {
    const { core, store, propose } = this.#options;
    if (this.#isInFlight || !core.canPropose || store().restore.isLoading) {
      return;
    }
    if (this.#isReviewDue) this.#beginReview();
    const occurrences = [
      ...this.#planOldest(),
      ...this.#continueReview(this.#review!),
      ...this.#continueSearch(),
    ];
    if (occurrences.length === 0) return;
    this.#isInFlight = true;
    propose({ type: "planSchedules", occurrences }, (outcome) => {
      this.#isInFlight = false;
      if (!(outcome instanceof Error) && outcome.type === "done") this.tick();
    });
  }

  /**
   * Returns the next times of the timers that have waited longest. Many tenants usually have the
   * same schedule, and their timers expire together, so they share one evaluation.
   */
  #planOldest(): PlannedOccurrence[] {
    const plans: PlannedOccurrence[] = [];
    const byTiming = new Map<string, PlannedOccurrence>();
    visitStep(
      this.#options.store().timers.unplannedSchedules(),
      (unplanned) => {
        const { timer, revision, cron, timeZone, afterMs, localMs } = unplanned;
        const timing = JSON.stringify([cron, timeZone, afterMs, localMs]);
        const isNew = !byTiming.has(timing);
        if (isNew) byTiming.set(timing, this.#plan(unplanned));
        plans.push({ ...byTiming.get(timing)!, timer, revision });
        return isNew;
      },
    );
    return plans;
  }

  get #isReviewDue(): boolean {
    const { outputs, store } = this.#options;
    return this.#review?.version !== outputs.timeZones().version ||
      this.#review.restoreId !== store().state.restore?.id;
  }

  get #mayHaveOverdue(): boolean {
    return this.#search !== null || this.#hasSeenOverdue ||
      this.#options.store().schedules.overdueRevision > this.#searchRevision;
  }

  /**
   * Returns the overdue occurrences among the next few timers. Without room, the search pauses and
   * keeps its place, so that the last schedules get their turn even if room is scarce.
   */
  #continueSearch(): PlannedOccurrence[] {
    if (!this.#mayHaveOverdue || this.#options.isFull()) return [];
    if (this.#search === null) {
      const store = this.#options.store();
      this.#search = store.timers.cronTimers();
      this.#searchRevision = store.revision;
      this.#hasSeenOverdue = false;
    }
    const overdue: PlannedOccurrence[] = [];
    const hasEnded = visitStep(this.#search, (found) => {
      const { timer, revision, overdueMs: atMs, localMs, timeZoneVersion } =
        found;
      if (atMs === 0) return false;
      overdue.push({ timer, revision, atMs, localMs, timeZoneVersion });
      return true;
    });
    if (hasEnded) this.#search = null;
    if (overdue.length > 0) this.#hasSeenOverdue = true;
    return overdue;
  }

  #beginReview(): void {
    const store = this.#options.store();
    this.#warnedZones.clear();
    this.#review = {
      version: this.#options.outputs.timeZones().version,
      restoreId: store.state.restore?.id,
      revision: store.revision,
      rest: store.timers.cronTimers(),
      mustRepeat: false,
    };
  }

  /** Reviews the next few timers, and returns the new times that they need. */
  #continueReview(review: Review): PlannedOccurrence[] {
    if (review.rest === null) return [];
    const plans: PlannedOccurrence[] = [];
    const hasEnded = visitStep(review.rest, (timer) => {
      const plan = this.#reviewTimer(timer, review);
      // Without the zone, the time that another leader has computed is better than none.
      if (plan !== null && plan.atMs !== 0) plans.push(plan);
      return plan !== null;
    });
    if (plans.length > 0) review.mustRepeat = true;
    if (hasEnded) {
      const store = this.#options.store();
      review.rest = review.mustRepeat ? store.timers.cronTimers() : null;
      review.mustRepeat = false;
    }
    return plans;
  }

  /** Computes the time of a timer again; null if the timer needs no new time. */
  #reviewTimer(timer: CronTimer, review: Review): PlannedOccurrence | null {
    if (timer.overdueMs !== 0) {
      // `overdueRevision` doesn't cover timers from before a restart or a restore.
      this.#hasSeenOverdue = true;
      return null;
    }
    // A schedule with a fixed interval depends on no zone.
    if (timer.cron === "") return null;
    const nowMs = this.#options.clock.majorityWallMs;
    // A time that this leader has computed with its previous rules may be on its way to the log.
    const mayGetOldTime = timer.isUnplanned &&
      timer.revision <= review.revision;
    if (mayGetOldTime || nowMs === null) review.mustRepeat = true;
    if (timer.isUnplanned || nowMs === null) return null;
    const hasTime = timer.atMs !== 0;
    // An empty zone means UTC, whose rules never change.
    const isOutdated = timer.timeZone !== "" &&
      timer.timeZoneVersion < review.version &&
      timer.atMs > nowMs + IMMINENT_MS;
    if (hasTime && !isOutdated) return null;
    return hasTime
      ? this.#planWith(timer, (cron) => cron.corrected(timer.localMs, nowMs))
      : this.#plan(timer);
  }

  /** Computes the next time of a timer that has none. */
  #plan(timer: CronTimer): PlannedOccurrence {
    const { afterMs, localMs } = timer;
    return this.#planWith(timer, (cron) => cron.next(afterMs, localMs));
  }

  /** The plan with the occurrence that `find` chooses. Its time is 0 if there is no occurrence. */
  #planWith(
    timer: CronTimer,
    find: (cron: CronSchedule) => Occurrence | null,
  ): PlannedOccurrence {
    const zones = this.#options.outputs.timeZones();
    let occurrence: Occurrence | null = null;
    try {
      occurrence = find(new CronSchedule(timer, zones));
      if (occurrence === null) this.#warn(timer, "It never occurs again");
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#warn(timer, error.message);
    }
    return {
      timer: timer.timer,
      revision: timer.revision,
      timeZoneVersion: zones.version,
      ...occurrence ?? { atMs: 0, localMs: timer.localMs },
    };
  }

  #warn({ cron, timeZone }: CronTimer, reason: string): void {
    if (this.#warnedZones.has(timeZone)) return;
    this.#warnedZones.add(timeZone);
    const text = "cannot compute the next time of a schedule";
    this.#options.outputs.log("warn", text, { cron, timeZone, reason });
  }
}

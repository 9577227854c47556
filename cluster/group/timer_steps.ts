/**
 * The leader's work when many things are due at once: timers of queues, such as the next
 * occurrences of schedules, or the ends of TTLs. One log entry runs only some of the due timers,
 * and deletes only one batch of expired keys. So the leader proposes the command `expire` again and
 * again, until nothing is left. Each such command is a _step_ of a series (`step_series.ts`).
 * Otherwise, a group without writes would get only one entry in each tick, and its schedules would
 * lose occurrences.
 *
 * @module
 */

import type { Store } from "../../store.ts";
import type { Leadership } from "./leadership.ts";
import { StepSeries, type StepSeriesOptions } from "./step_series.ts";

export interface TimerStepsOptions extends StepSeriesOptions {
  readonly store: () => Pick<
    Store,
    "timers" | "wallTimeMs" | "isPaused" | "expiry"
  >;
  readonly leadership: Pick<Leadership, "lacksDeleteRoom">;
}

/** The steps for what the last entry has left, during one term of leadership. */
export function timerSteps(options: TimerStepsOptions): StepSeries {
  const { store, leadership } = options;
  const isTimerDue = () => {
    const { timers, wallTimeMs, isPaused } = store();
    return timers.dueWallMs <= wallTimeMs && !isPaused;
  };
  // Each entry runs timers before its commands, so `expire` serves both.
  const nextStep = () =>
    isTimerDue() || store().expiry.isBehind
      ? { type: "expire" } as const
      : null;
  return new StepSeries(options, nextStep, {
    // While the disks have no room even for deletes, the store deletes no expired keys. A step is
    // then of use only for the timers.
    get isPausing() {
      return leadership.lacksDeleteRoom && !isTimerDue();
    },
  });
}

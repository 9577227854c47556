/**
 * One log entry runs only some of the timers of queues that are due, and deletes only one batch of
 * expired keys. The leader lets further entries follow at once, until nothing is left. With one
 * entry in each tick, schedules would lose occurrences while the node is idle.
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
    get isPausing() {
      return leadership.lacksDeleteRoom && !isTimerDue();
    },
  });
}

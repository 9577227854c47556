/**
 * One log entry runs only some of the timers of queues that are due. The leader lets further
 * entries follow at once, until none is left. With one entry in each tick, schedules would lose
 * occurrences while the node is idle.
 *
 * @module
 */

import type { Store } from "../../store.ts";
import { StepSeries, type StepSeriesOptions } from "./step_series.ts";

export interface TimerStepsOptions extends StepSeriesOptions {
  readonly store: () => Pick<Store, "dueWallMs" | "wallTimeMs" | "isPaused">;
}

/** The steps for the timers that the last entry has left, during one term of leadership. */
export function timerSteps(options: TimerStepsOptions): StepSeries {
  return new StepSeries(options, () => {
    const { dueWallMs, wallTimeMs, isPaused } = options.store();
    // Each entry runs timers before its commands, so the command needs no effect of its own.
    return dueWallMs <= wallTimeMs && !isPaused
      ? { type: "endSessions", clients: [] }
      : null;
  });
}

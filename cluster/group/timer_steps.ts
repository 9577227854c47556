/**
 * The leader's work when many things are due at once: timers of queues, such as the next
 * occurrences of schedules, or the ends of TTLs. One log entry runs only some of the due timers,
 * and deletes only one batch of expired keys. Without this module, a group without writes would get
 * only one entry in each tick, and its schedules would lose occurrences.
 *
 * So the leader proposes the command `expire` again and again, as a series (`step_series.ts`). On
 * each tick, and as soon as a step has succeeded, the first rule that applies decides:
 *
 * 1. If a timer is due, and the store isn't in the middle of a log entry (`isPaused`), the leader
 *    proposes a step. Each entry runs timers before its commands, so `expire` serves timers, too.
 * 2. If the disks have no room even for deletes, the series waits (`isPausing`), because the store
 *    then deletes no expired keys.
 * 3. If expired keys or leases are left (`expiry.isBehind`), the leader proposes a step.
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

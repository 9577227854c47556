/**
 * The leader's work after a split: it proposes the steps that delete what the shard no longer owns
 * (`store/splits/trimming.ts`).
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { Store } from "../../store.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { Leadership } from "./leadership.ts";
import type { LogClock } from "./log_clock.ts";
import {
  StepSeries,
  type StepSeriesOptions,
  type StepThrottle,
} from "./step_series.ts";

/** The pause after a step is this many times as long as the step: steps get a fifth of the time. */
const PAUSE_FACTOR = 4;
/** The longest pause. A very long step has waited, for example for a frozen node, not worked. */
const PAUSE_MS_MAX = 1000;

export interface TrimStepsOptions extends StepSeriesOptions {
  readonly store: () => Pick<Store, "ownership" | "restore">;
  readonly outputs: Pick<GroupOutputs, "isSplitFinished">;
  readonly leadership: Pick<Leadership, "lacksDeleteRoom">;
  readonly settings: Pick<Settings, "tickMs">;
  readonly logClock: Pick<LogClock, "nextEntryMs">;
}

/** The steps of trimming during one term of leadership. */
export function trimSteps(options: TrimStepsOptions): StepSeries {
  return new StepSeries(options, () => {
    const { ownership: { shard }, restore } = options.store();
    // A null cursor means that nothing is left to trim. While a restore loads keys, the store
    // ignores the steps.
    if (shard === null || shard.trimCursor === null || restore.isLoading) {
      return null;
    }
    // Deletes take disk space, too, until a compaction.
    if (options.leadership.lacksDeleteRoom) return null;
    // Until a majority has the new shard, the parent may have the only copies of its data.
    const { handover, shardsMin } = shard;
    const mustWait = handover !== null &&
      !options.outputs.isSplitFinished(handover.group);
    // Each split raises `shardsMin`, and the store ignores a step with another value. So a late
    // step can't delete what a newer split has yet to hand over.
    return mustWait ? null : { type: "trimShard", shardsMin };
  }, new TrimThrottle(options));
}

/**
 * Limits the steps of trimming to a fifth of the time. Without pauses, the steps would take most of
 * the CPU time of the shard's nodes, and programs would run several times slower. An idle shard
 * pauses, too, because the other half of the split is on the same nodes, and may be busy.
 */
class TrimThrottle implements StepThrottle {
  readonly #options: Pick<TrimStepsOptions, "settings" | "logClock">;
  /** The log time at which the latest step was proposed. */
  #beganMs = 0;
  /** The log time at which the steps so far and their pauses are over. */
  #resumeMs = 0;

  constructor(options: Pick<TrimStepsOptions, "settings" | "logClock">) {
    this.#options = options;
  }

  /**
   * Only a tick can end a pause, so short pauses are put off until they add up to a tick. A small
   * shard is therefore trimmed without any pause.
   */
  get isPausing(): boolean {
    const { logClock, settings } = this.#options;
    return this.#resumeMs - logClock.nextEntryMs >= settings.tickMs;
  }

  stepBegan(): void {
    this.#beganMs = this.#options.logClock.nextEntryMs;
  }

  stepEnded(): void {
    const stepMs = this.#options.logClock.nextEntryMs - this.#beganMs;
    const pauseMs = Math.min(PAUSE_FACTOR * stepMs, PAUSE_MS_MAX);
    this.#resumeMs = Math.max(this.#resumeMs, this.#beganMs) + stepMs + pauseMs;
  }
}

/**
 * The leader's work after a split: it proposes the steps that delete what the shard no longer owns
 * (`store/trimming.ts`).
 *
 * @module
 */

import type { Store } from "../../store.ts";
import type { GroupOutputs } from "./group_options.ts";
import { StepSeries, type StepSeriesOptions } from "./step_series.ts";

export interface TrimStepsOptions extends StepSeriesOptions {
  readonly store: () => Pick<Store, "ownership" | "isRestoring">;
  readonly outputs: Pick<GroupOutputs, "isSplitFinished">;
}

/** The steps of trimming during one term of leadership. */
export function trimSteps(options: TrimStepsOptions): StepSeries {
  return new StepSeries(options, () => {
    const { ownership: { shard }, isRestoring } = options.store();
    if (shard === null || shard.trimCursor === null || isRestoring) return null;
    // Until a majority has the new shard, the parent may have the only copies of its data.
    const { handover, shardsMin } = shard;
    const mustWait = handover !== null &&
      !options.outputs.isSplitFinished(handover.group);
    return mustWait ? null : { type: "trimShard", shardsMin };
  });
}

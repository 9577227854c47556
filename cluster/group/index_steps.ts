/**
 * The leader's work for secondary indexes: it proposes the steps that build an index, and that
 * delete the entries of a dropped index (`store/indexes/lifecycle.ts`).
 *
 * @module
 */

import type { IndexWork } from "../../store/indexes/lifecycle.ts";
import { StepSeries, type StepSeriesOptions } from "./step_series.ts";

export interface IndexStepsOptions extends StepSeriesOptions {
  readonly store: () => { readonly indexWork: IndexWork };
  /** True while the quota or the disks have no room for more entries. */
  readonly isFull: () => boolean;
}

/** The steps of indexes during one term of leadership. */
export function indexSteps(options: IndexStepsOptions): StepSeries {
  return new StepSeries(options, () => {
    const { hasBuilds, hasDiscarded } = options.store().indexWork;
    const isDue = hasDiscarded || hasBuilds && !options.isFull();
    return isDue ? { type: "advanceIndexes" } : null;
  });
}

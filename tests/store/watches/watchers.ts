/**
 * Creates the watchers of a store, for tests that need no ticks and no automatic compaction.
 *
 * @module
 */

import { LIMITS } from "../../../base/limits.ts";
import { Budget } from "../../../base/resources/budget.ts";
import type { Store } from "../../../store.ts";
import { Watchers } from "../../../store/watches/watch.ts";

export function watchersOf(store: Store): Watchers {
  const settings = {
    electionTicksMin: 1,
    tickMs: 1,
    historyMs: 1,
    historyRevisionsMax: 1,
  };
  return new Watchers(store, { ...LIMITS, ...settings }, new Budget(10));
}

/**
 * The leader's work for secondary indexes: it proposes the steps that build an index, and that
 * delete the entries of a dropped index (`store/indexes/lifecycle.ts`).
 *
 * Both take memory and disk space, and must leave each node its headroom, or the node would refuse
 * the writes of all its databases. Without headroom, a build pauses. A drop must go on, but a
 * deleted entry takes more room than before until the history is compacted. So the leader compacts
 * between the steps of such a drop.
 *
 * @see docs/decisions.md#bulk-work-stops-at-the-headroom
 * @module
 */

import type { Store } from "../../store.ts";
import type { Request } from "../../store/command.ts";
import type { RowRemoval } from "./compaction.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { Leadership } from "./leadership.ts";
import { StepSeries, type StepSeriesOptions } from "./step_series.ts";

const NO_DISK = "it would fill the disk of a node";
const NO_MEMORY = "it would fill a node's memory for keys (indexBytesMax)";

export interface IndexStepsOptions extends StepSeriesOptions {
  readonly store: () => Pick<Store, "indexWork" | "state">;
  readonly leadership: Pick<Leadership, "headroomRefusal">;
  readonly rowRemoval: Pick<RowRemoval, "force" | "areAllRowsPinned">;
  readonly outputs: Pick<GroupOutputs, "log">;
  /** True while the quota or the disks have no room for more entries. */
  readonly isFull: () => boolean;
}

/** The steps of indexes during one term of leadership. */
export class IndexSteps {
  readonly #options: IndexStepsOptions;
  readonly #series: StepSeries;
  /** What the last step of the current drop has done; null between drops. */
  #lastDropStep: "delete" | "compact" | null = null;
  /** True once the current drop has needed a compaction. It then also ends with a compaction. */
  #isDropTight = false;

  constructor(options: IndexStepsOptions) {
    this.#options = options;
    this.#series = new StepSeries(options, () => this.#takeStep());
  }

  /**
   * True while work is left, even if it is paused. The group must stay awake, because only replies
   * to heartbeats tell the leader that a follower has room again.
   */
  get isDue(): boolean {
    return this.#options.store().indexWork.isUnfinished;
  }

  /** Call on each tick. */
  tick(): void {
    this.#series.tick();
  }

  #takeStep(): Request | null {
    const { store, leadership, isFull } = this.#options;
    const { indexWork } = store();
    if (indexWork.hasDiscarded) return this.#takeDropStep();
    const wasDropTight = this.#isDropTight;
    this.#lastDropStep = null;
    this.#isDropTight = false;
    // The newest revision is left out. An operator may compact to that revision after the drop, and
    // would otherwise get an error.
    if (wasDropTight) return this.#compaction(store().state.revision - 1);
    if (!indexWork.hasBuilds) return null;
    const refusal = leadership.headroomRefusal;
    const hasEffect = refusal === null ? !isFull() : indexWork.hasRunningBuilds;
    return hasEffect ? advance(refusal) : null;
  }

  #takeDropStep(): Request | null {
    const { leadership: { headroomRefusal: refusal }, outputs } = this.#options;
    if (refusal !== null && this.#lastDropStep === "delete") {
      if (!this.#isDropTight) {
        outputs.log(
          "warn",
          "compacting the history, because a node lacks the room to drop an index",
        );
      }
      this.#isDropTight = true;
      this.#lastDropStep = "compact";
      return this.#compaction(this.#options.store().state.revision);
    }
    const mustWait = refusal !== null && this.#lastDropStep === "compact" &&
      !this.#removeCompacted();
    if (mustWait) return null;
    this.#lastDropStep = "delete";
    return advance(refusal);
  }

  /** The command that compacts the history up to a revision; null if that is done already. */
  #compaction(revision: number): Request | null {
    if (revision <= this.#options.store().state.compactRevision) return null;
    return { type: "compact", revision, raise: false, isAutomatic: true };
  }

  /** Has this replica remove its compacted versions now. Returns true once they are gone. */
  #removeCompacted(): boolean {
    const { store, rowRemoval } = this.#options;
    const { compactRevision, physicalRevision, physicalPosition } =
      store().state;
    if (physicalRevision === compactRevision && physicalPosition === 0) {
      return true;
    }
    // A forced removal would make a full backup start over.
    if (!rowRemoval.areAllRowsPinned) rowRemoval.force();
    return false;
  }
}

/** The next step of the store, which pauses the builds if a node has no headroom. */
function advance(refusal: Leadership["headroomRefusal"]): Request {
  if (refusal === null) return { type: "advanceIndexes" };
  const pauseReason = refusal === "noDiskHeadroom" ? NO_DISK : NO_MEMORY;
  return { type: "advanceIndexes", pauseReason };
}

/**
 * The leader's work for secondary indexes: it proposes the steps that build an index, and that
 * delete the entries of a dropped index (`store/secondary/lifecycle.ts`).
 *
 * Only one step is in the log at a time, so a client's write never waits for more than one step.
 * A step has no arguments: the store knows where to go on, and a repeated step does no harm.
 *
 * @module
 */

import type { Request } from "../../store/command.ts";
import type { Result } from "../../store/result.ts";
import type { IndexWork } from "../../store/secondary/lifecycle.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

export interface IndexStepsOptions {
  readonly core: Pick<ReplicaStatus, "canPropose">;
  readonly store: () => { readonly indexWork: IndexWork };
  /** True while the quota or the disks have no room for more entries. */
  readonly isFull: () => boolean;
  /** Proposes a command in the name of this node. */
  readonly propose: (
    request: Request,
    settle: (outcome: Result | Error) => void,
  ) => void;
}

/** Proposes the steps during one term of leadership. */
export class IndexSteps {
  readonly #options: IndexStepsOptions;
  #isInFlight = false;

  constructor(options: IndexStepsOptions) {
    this.#options = options;
  }

  /** True if a step would have something to do. A quiescent group must then wake up. */
  get isDue(): boolean {
    const { hasBuilds, hasDiscarded } = this.#options.store().indexWork;
    return hasDiscarded || hasBuilds && !this.#options.isFull();
  }

  /** Call on each tick. Starts a series of steps, which goes on until one fails or none is due. */
  tick(): void {
    const { core, propose } = this.#options;
    if (this.#isInFlight || !core.canPropose || !this.isDue) return;
    this.#isInFlight = true;
    propose({ type: "advanceIndexes" }, (outcome) => {
      this.#isInFlight = false;
      if (!(outcome instanceof Error) && outcome.type === "done") this.tick();
    });
  }
}

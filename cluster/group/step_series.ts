/**
 * Lets the leader do long work through the log, such as building an index, as a _series_: each of
 * its steps is one whole command, however often that command pauses. Only one step is in the log at
 * a time, so a client's write never waits for more than one step. The store knows where to go on,
 * so a repeated step does no harm.
 *
 * @module
 */

import type { Request } from "../../store/command.ts";
import type { Result } from "../../store/result.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

export interface StepSeriesOptions {
  readonly core: Pick<ReplicaStatus, "canPropose">;
  /** Proposes a command in the name of this node. */
  readonly propose: (
    request: Request,
    settle: (outcome: Result | Error) => void,
  ) => void;
}

/** Makes a series pause between its steps. */
export interface StepThrottle {
  /** True while the next step must wait. The series asks again on each tick. */
  readonly isPausing: boolean;
  stepBegan?(): void;
  stepEnded?(): void;
}

/** Proposes the steps of one kind of work during one term of leadership. */
export class StepSeries {
  readonly #options: StepSeriesOptions;
  readonly #nextStep: () => Request | null;
  readonly #throttle: StepThrottle | undefined;
  #isInFlight = false;

  /**
   * `nextStep` returns the command for the next step, or null if there is nothing to do now.
   * Without a `throttle`, each step begins as soon as the previous step has ended.
   */
  constructor(
    options: StepSeriesOptions,
    nextStep: () => Request | null,
    throttle?: StepThrottle,
  ) {
    this.#options = options;
    this.#nextStep = nextStep;
    this.#throttle = throttle;
  }

  /**
   * True if a step would have something to do. An idle group (`quiescence.ts`) must then wake up.
   */
  get isDue(): boolean {
    return this.#nextStep() !== null;
  }

  /** Call on each tick. Proposes steps until a step fails, a pause begins, or none is due. */
  tick(): void {
    const { core, propose } = this.#options;
    if (this.#isInFlight || !core.canPropose || this.#throttle?.isPausing) {
      return;
    }
    const step = this.#nextStep();
    if (step === null) return;
    this.#isInFlight = true;
    this.#throttle?.stepBegan?.();
    propose(step, (outcome) => {
      this.#isInFlight = false;
      this.#throttle?.stepEnded?.();
      if (!(outcome instanceof Error) && outcome.type === "done") this.tick();
    });
  }
}

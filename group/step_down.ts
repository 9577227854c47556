/**
 * Lets another replica lead if this one is unfit: its disk is full, or its data is wrong, which snapshots
 * would spread.
 *
 * @module
 */

import type { Replica } from "../replicate.ts";
import type { StateCheck } from "./state_check.ts";

/** The part of a group that {@linkcode StepDown} needs. */
interface Leadership {
  readonly core: Pick<Replica, "role" | "configuration">;
  readonly stateCheck: Pick<StateCheck, "verdict">;
  readonly ticks: number;
  transferLeadership(target: null): void;
}

/** An unfit leader steps down only this often: the next one may be unfit as well. */
const STEP_DOWN_TICKS = 600;

export class StepDown {
  /** When this replica last stepped down; `-Infinity` if it has been fit since. */
  #lastTick = -Infinity;

  /** Call regularly, in any role. */
  check(group: Leadership, { isFull }: { isFull: boolean }): void {
    const { role, configuration: { voters } } = group.core;
    const isFit = !isFull && group.stateCheck.verdict !== "minority";
    if (isFit) this.#lastTick = -Infinity;
    if (isFit || role !== "leader" || voters.length <= 1) return;
    if (group.ticks - this.#lastTick < STEP_DOWN_TICKS) return;
    this.#lastTick = group.ticks;
    group.transferLeadership(null);
  }
}

/**
 * Writes that wait until the store has deleted expired keys, which it does in batches
 * (`store/deletes/expiry.ts`). They wait on their node, outside the log, where they delay no other
 * write. `proposals.ts` holds two kinds: a write whose range has many expired keys is proposed
 * again afterwards, and the revoke of a lease that still has keys gets its result afterwards.
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import type { GroupBudgets } from "../../base/resources/resources.ts";

export interface HeldWrite {
  readonly deadlineTick: number;
  /** The size of the command, which still counts as pending. */
  readonly bytes: number;
  isReady(): boolean;
  resume(): void;
  /** Ends the write at its deadline, or with the reason why the replica stops. */
  giveUp(reason?: Pick<DkvError, "code" | "message">): void;
}

type Budgets = Pick<GroupBudgets, "proposals" | "proposalBytes">;

export class HeldWrites {
  readonly #budgets: Budgets;
  readonly #writes = new Set<HeldWrite>();

  constructor(budgets: Budgets) {
    this.#budgets = budgets;
  }

  get size(): number {
    return this.#writes.size;
  }

  add(write: HeldWrite): void {
    this.#writes.add(write);
    this.#budgets.proposals.charge(1);
    this.#budgets.proposalBytes.charge(write.bytes);
  }

  /** Resumes the writes that are ready, and ends the writes whose deadline has passed. */
  tick(tick: number): void {
    for (const write of this.#writes) {
      if (write.deadlineTick <= tick) this.#take(write).giveUp();
      else if (write.isReady()) this.#take(write).resume();
    }
  }

  close(reason: Pick<DkvError, "code" | "message">): void {
    for (const write of this.#writes) this.#take(write).giveUp(reason);
  }

  #take(write: HeldWrite): HeldWrite {
    this.#writes.delete(write);
    this.#budgets.proposals.release(1);
    this.#budgets.proposalBytes.release(write.bytes);
    return write;
  }
}

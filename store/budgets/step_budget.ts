/**
 * Divides the work of a log entry into steps, so that a delete of a million keys doesn't stall the
 * node. Replicas end their steps at different points, so these points must have no effect on the
 * result.
 *
 * A command pauses after 500 units of work (`base/resources/work.ts`). Small commands share a step
 * of up to 5,500 units, because a pause costs more than they do. If a large command were divided
 * into several log entries instead, readers would see parts of a revision, and the command couldn't
 * be part of a transaction.
 *
 * During a pause, reads and watches see the revision before the command. Snapshots, the start of a
 * backup and SQLite's commits wait for the end of the entry: a crash discards all its steps, and
 * the journal repeats them. The changes of an entry therefore stay in memory, and a node applies
 * only one entry of more than 1 MiB at a time (`cluster/disk/large_entries.ts`).
 *
 * The price: writes and linearizable reads of the same database wait for the entry, and its leases
 * don't age meanwhile. In `default`, logins wait, too, but the node stays ready, and serves the
 * users of other databases.
 *
 * @module
 */

import { StepTimer } from "../../base/resources/step_timer.ts";
import { KEYS_PER_STEP, type Meter } from "../../base/resources/work.ts";

export interface StepLimits {
  /** How many units of work (`base/resources/work.ts`) one command does in a step. */
  readonly keysPerStep: number;
  /**
   * How many changes of an unfinished command are kept in memory for watchers. If the command makes
   * more, the watchers read them from the history afterwards.
   */
  readonly eventsKeptMax: number;
}

/** The limits that nodes use. With them, a step of a command takes about a millisecond. */
export const STEP_LIMITS: StepLimits = {
  keysPerStep: KEYS_PER_STEP / 2,
  eventsKeptMax: 10_000,
};

/**
 * How much more the commands of a step may do together than one command alone. A log entry with
 * hundreds of small commands shouldn't pause, because a pause costs more than such a command.
 */
const OVERDRAFT_KEYS = 5000;

/** The meter of the log entries that a store applies. All their commands share it. */
export class StepBudget {
  readonly #timer: StepTimer;
  #keysPerStep = Infinity;
  /** The work of the current step. */
  #spent = 0;
  /** The step is over when its work reaches this. */
  #end = Infinity;

  constructor(timer: StepTimer = new StepTimer()) {
    this.#timer = timer;
  }

  /** Begins a step in which each command may work on this many keys. */
  beginStep(keys: number): void {
    this.#keysPerStep = this.#end = keys;
    this.#spent = 0;
  }

  /** Lets the next command do the work of a whole step, as far as the overdraft reaches. */
  beginCommand(): void {
    this.#end = Math.min(this.#spent, OVERDRAFT_KEYS) + this.#keysPerStep;
  }

  /** Counts work in code that can't yield. The next call of {@linkcode meter} includes it. */
  spend(work: number): void {
    this.#spent += work;
  }

  readonly meter: Meter = (work) => {
    this.#spent += work;
    return this.#spent >= this.#end || this.#timer.isUp;
  };
}

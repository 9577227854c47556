/**
 * Tells long work when its step has spent too much time on reads of the disk. A step does a fixed
 * amount of work (`work.ts`), but with a cold cache on a slow disk, each of its lookups takes
 * milliseconds.
 *
 * A node has one timer. The disk adds the time of its reads, and the scheduler gives each step a
 * new _allowance_: the time for which the step may read. The timer only adds up these times, so the
 * store that asks it needs no clock. The sums differ between replicas, so the timer may decide
 * where work pauses, but never a replicated result.
 *
 * @module
 */

/** How long one step of a node may read. With a warm cache, few steps get near it. */
export const STEP_READ_MS = 10;

/**
 * A step ends after 10 ms of reads, however little it has done. Generators learn that from their
 * meter (`work.ts`); only code that can't yield, such as a callback that visits the keys of a page,
 * asks the timer itself.
 *
 * When the time is up, a command only pauses, and later goes on to the same key as on every other
 * replica. A page of keys that the store returns may end early, but a list or a range then reads
 * further pages, up to its limit. A watcher may get a revision in several parts, which etcd's API
 * joins unless the watch allows fragments.
 */
export class StepTimer {
  readonly #allowanceMs: number;
  readonly #onRunOut: (() => void) | undefined;
  #spentMs = 0;
  #endMs: number;

  /** By default, the time is never up. `onRunOut` is called when an allowance is used up. */
  constructor(allowanceMs = Infinity, onRunOut?: () => void) {
    this.#allowanceMs = this.#endMs = allowanceMs;
    this.#onRunOut = onRunOut;
  }

  /** True if the step must end. Work must still make some progress in each step. */
  get isUp(): boolean {
    return this.#spentMs >= this.#endMs;
  }

  /** Like {@linkcode isUp}, but also true after {@linkcode extend} has given the step more time. */
  get hasRunOut(): boolean {
    return this.#spentMs >= this.#allowanceMs;
  }

  /**
   * Adds the time of a read. Counts and searches in the store's index of keys also add an estimate
   * of their time, which depends on how many layers that index has on this replica
   * (`store/lsm/layer.ts`). Their units of work can't depend on the layers, because all replicas
   * must count the same work.
   */
  add(ms: number): void {
    const hadRunOut = this.hasRunOut;
    this.#spentMs += ms;
    if (!hadRunOut && this.hasRunOut) this.#onRunOut?.();
  }

  restart(): void {
    this.#spentMs = 0;
    this.#endMs = this.#allowanceMs;
  }

  /**
   * Gives the step a whole allowance from now on. Call it after a search that the next step would
   * have to repeat. Otherwise, each step could spend all its time on that search.
   */
  extend(): void {
    this.#endMs = this.#spentMs + this.#allowanceMs;
  }

  /** Runs a step with an allowance of its own. The time of the caller stands still meanwhile. */
  step<T>(run: () => T): T {
    const spentMs = this.#spentMs;
    const endMs = this.#endMs;
    this.restart();
    try {
      return run();
    } finally {
      this.#spentMs = spentMs;
      this.#endMs = endMs;
    }
  }
}

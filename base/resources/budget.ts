/**
 * Bounds a resource, in bytes or slots. Budgets form a tree, and what a child uses also counts for
 * its ancestors, so more databases or connections never raise the bound of the node.
 *
 * ```text
 *   node ─┬─ database, with all its shards
 *         └─ connection
 * ```
 *
 * @module
 */

import { DkvError } from "../errors.ts";
import type { Cancel } from "../time/clock.ts";

interface Waiter {
  readonly budget: Budget;
  readonly amount: number;
  readonly onAcquired: () => void;
  /** The budget in whose queue the waiter is: the budget that it asked, or an ancestor. */
  blockedBy: Budget;
}

export class Budget {
  readonly limit: number;
  readonly #parent: Budget | null;
  #used = 0;
  /**
   * The callers that wait for room in this budget, in the order of their arrival. A caller waits at
   * the budget that lacks the room. If all callers waited at the root, a caller whose own budget is
   * full would hold up the callers of the other children.
   */
  readonly #waiters = new Set<Waiter>();
  #isWaking = false;

  constructor(limit: number, parent: Budget | null = null) {
    this.limit = limit;
    this.#parent = parent;
  }

  /** Includes what the children use. */
  get used(): number {
    return this.#used;
  }

  /** True if more than the limit has been charged to this budget. */
  get isExceeded(): boolean {
    return this.#used > this.limit;
  }

  /** The number of callers that wait because this budget has no room. */
  get waiting(): number {
    return this.#waiters.size;
  }

  child(limit: number): Budget {
    return new Budget(limit, this);
  }

  /**
   * Returns this budget or the nearest ancestor that has no room for `amount`; null if all have
   * room. An unused budget has room for any amount, because an amount above the limit would
   * otherwise wait forever.
   */
  lacking(amount: number): Budget | null {
    if (this.#used > 0 && this.#used + amount > this.limit) return this;
    return this.#parent === null ? null : this.#parent.lacking(amount);
  }

  /**
   * Throws if there is no room for `amount`, and takes nothing. This is for work that is refused
   * instead of queued. `what` completes the message "Too many …".
   *
   * @throws {DkvError} OVERLOADED if there is no room for `amount`
   */
  check(amount: number, what: string): void {
    const full = this.lacking(amount);
    if (full === null) return;
    const text = `Too many ${what}: ${full.#used}, at most ${full.limit}`;
    throw new DkvError("OVERLOADED", text);
  }

  /** Holds one slot until `run` has settled. Rejects like {@linkcode check} if none is free. */
  async hold<T>(what: string, run: () => T | Promise<T>): Promise<T> {
    this.check(1, what);
    this.charge(1);
    try {
      return await run();
    } finally {
      this.release(1);
    }
  }

  /**
   * Waits for a slot, and holds it until `run` has settled. The caller bounds the number of
   * waiters.
   */
  async inTurn<T>(run: () => Promise<T>): Promise<T> {
    await new Promise<void>((resolve) => this.acquire(1, resolve));
    return await run().finally(() => this.release(1));
  }

  /** Takes `amount` if there is room and nobody waits for it. */
  tryAcquire(amount: number): boolean {
    if (this.#blocker(amount) !== null) return false;
    this.charge(amount);
    return true;
  }

  /**
   * Takes `amount` and calls `onAcquired`: at once, or from the `release` that makes room.
   * Cancelling ends the wait, and releases nothing. The caller bounds the number of waiters.
   */
  acquire(amount: number, onAcquired: () => void): Cancel {
    const blockedBy = this.#blocker(amount);
    if (blockedBy === null) {
      this.charge(amount);
      onAcquired();
      return () => {};
    }
    const waiter: Waiter = { budget: this, amount, onAcquired, blockedBy };
    blockedBy.#waiters.add(waiter);
    return () => {
      if (waiter.blockedBy.#waiters.delete(waiter)) waiter.blockedBy.#wake();
    };
  }

  /** Counts an amount that is already in use, even above the limit. A negative amount releases. */
  charge(amount: number): void {
    this.#used += amount;
    this.#parent?.charge(amount);
    if (amount < 0 && this.#waiters.size > 0) this.#wake();
  }

  release(amount: number): void {
    this.charge(-amount);
  }

  #blocker(amount: number): Budget | null {
    return this.lacking(amount) ?? this.#withWaiters();
  }

  #withWaiters(): Budget | null {
    if (this.#waiters.size > 0) return this;
    return this.#parent === null ? null : this.#parent.#withWaiters();
  }

  #wake(): void {
    // A waiter's callback may release its amount at once, which calls this method again. The inner
    // call returns, and the running loop serves the next waiter. Recursion could overflow the
    // stack.
    if (this.#isWaking) return;
    this.#isWaking = true;
    try {
      for (const waiter of this.#waiters) {
        const lacking = waiter.budget.lacking(waiter.amount);
        if (lacking === this) return;
        this.#waiters.delete(waiter);
        if (lacking === null) {
          waiter.budget.charge(waiter.amount);
          waiter.onAcquired();
        } else {
          waiter.blockedBy = lacking;
          lacking.#waiters.add(waiter);
        }
      }
    } finally {
      this.#isWaking = false;
    }
  }
}

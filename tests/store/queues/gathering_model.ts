/**
 * The wait for idle listeners. Such listeners have left their queue, and return when a message is
 * left ready. Meanwhile, a listener that holds a message gets no second message.
 *
 * An observer can't always tell whether the store has begun to wait, because a rate limit or a
 * suspect may hold the same message back. So this model keeps all states that the store may be in,
 * and fails when none of them explains what the store does.
 *
 * @module
 */

import { assert } from "@std/assert";
import type { Situation } from "./message_model.ts";

/** How long idle listeners have to return. */
const GATHER_MS = 200;

interface State {
  /** True if an idle listener has left, and the queue hasn't waited for it yet. */
  readonly hasIdle: boolean;
  /** The Unix time at which the latest wait ends. */
  readonly untilMs: number;
}

const NEW_QUEUE: State = { hasIdle: false, untilMs: 0 };

export class GatheringModel {
  readonly #situation: Situation;
  #possible: readonly State[] = [NEW_QUEUE];

  constructor(situation: Situation) {
    this.#situation = situation;
  }

  /** Call when the store has forgotten the queue, or was restored. */
  reset(): void {
    this.#possible = [NEW_QUEUE];
  }

  idleListenerLeft(): void {
    this.#become(this.#possible.map((state) => ({ ...state, hasIdle: true })));
  }

  idleListenerReturned(): void {
    this.#become(this.#possible.map((state) => this.#begin(state)));
  }

  /** Call when a busy listener gets a job that isn't quick. Throws if the store had to wait. */
  deliverToBusyListener(): void {
    this.#become(
      this.#possible.filter((state) => !state.hasIdle && !this.#waits(state)),
    );
    assert(this.#possible.length > 0, "Idle listeners get no time to return");
  }

  /**
   * Call when a message stays ready, although a busy listener has room. Returns true if the wait
   * can be the reason. With `hasNoOtherReason`, the model concludes that the store is waiting.
   */
  mayHoldBack({ hasNoOtherReason }: { hasNoOtherReason: boolean }): boolean {
    const waiting = this.#possible
      .map((state) => state.hasIdle ? this.#begin(state) : state)
      .filter(({ untilMs }) => this.#situation.nowMs < untilMs);
    if (waiting.length === 0) return false;
    this.#become(hasNoOtherReason ? waiting : [...this.#possible, ...waiting]);
    return true;
  }

  /** A wait that is going on doesn't get longer. */
  #begin(state: State): State {
    const { nowMs } = this.#situation;
    const untilMs = this.#waits(state) ? state.untilMs : nowMs + GATHER_MS;
    return { hasIdle: false, untilMs };
  }

  /** A wait doesn't count if the clock has gone back to before its start. */
  #waits({ untilMs }: State): boolean {
    const { nowMs } = this.#situation;
    return untilMs - GATHER_MS <= nowMs && nowMs < untilMs;
  }

  /** Sets the possible states, without duplicates. */
  #become(states: readonly State[]): void {
    const byName = new Map(
      states.map((state) => [`${state.hasIdle} ${state.untilMs}`, state]),
    );
    this.#possible = [...byName.values()];
  }
}

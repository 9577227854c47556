/**
 * One timeout for a call that consists of several steps.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { withTimeout } from "../base/timer.ts";

/**
 * No retry begins in this last part of a timeout. It would end in NO_LEADER or an unknown outcome, which hide that
 * conflicts have used up the time.
 */
const LAST_PART = 0.05;

/** @internal */
export class Deadline {
  readonly #timeoutMs: number;
  readonly #endMs: number;
  readonly #signal: AbortSignal | undefined;

  constructor(timeoutMs: number, signal: AbortSignal | undefined) {
    this.#timeoutMs = timeoutMs;
    this.#endMs = performance.now() + timeoutMs;
    this.#signal = signal;
  }

  /**
   * The options for the next step.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  left(): { timeoutMs: number; signal?: AbortSignal } {
    const signal = this.#signal;
    signal?.throwIfAborted();
    const timeoutMs = this.#endMs - performance.now();
    if (timeoutMs <= 0) throw this.#late();
    return signal ? { timeoutMs, signal } : { timeoutMs };
  }

  /** @throws {DkvError} DEADLINE_EXCEEDED if too little time is left to try again. */
  checkRetry(): void {
    if (this.#endMs - performance.now() < LAST_PART * this.#timeoutMs) {
      throw this.#late();
    }
  }

  /** Waits for a step that changes nothing. Throws like `left`. */
  wait<Result>(step: Promise<Result>): Promise<Result> {
    const timeoutMs = this.#endMs - performance.now();
    const signal = this.#signal;
    return withTimeout(step, { timeoutMs, signal, late: () => this.#late() });
  }

  #late(): DkvError {
    return new DkvError(
      "DEADLINE_EXCEEDED",
      `The call did not end within ${this.#timeoutMs} ms: the keys kept changing, no node responded, or a function of the program took too long`,
    );
  }
}

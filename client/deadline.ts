/**
 * One timeout for a call that consists of several steps.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { CallOptions } from "./arguments.ts";
import { attend } from "./worker_requests.ts";

/**
 * No retry begins in this last part of a timeout. It would end in NO_LEADER or an unknown outcome, which hide that
 * conflicts have used up the time.
 */
const LAST_PART = 0.05;
const SWEEP_MS = 25;

/** All waits share one timer: a timer for each is the largest cost that a short transaction adds. */
let sweeper: ReturnType<typeof setInterval> | undefined;
const checks = new Set<(nowMs: number) => void>();

function sweep(): void {
  const nowMs = performance.now();
  for (const check of checks) check(nowMs);
}

/** @internal */
export class Deadline {
  readonly #timeoutMs: number;
  readonly #endMs: number;
  readonly #signal: AbortSignal | undefined;

  constructor({ timeoutMs, signal }: CallOptions, defaultMs = Infinity) {
    this.#timeoutMs = timeoutMs ?? defaultMs;
    this.#endMs = performance.now() + this.#timeoutMs;
    this.#signal = signal;
  }

  /**
   * The options for the next step.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  left(): CallOptions {
    const signal = this.#signal;
    signal?.throwIfAborted();
    const timeoutMs = this.#endMs - performance.now();
    if (timeoutMs <= 0) throw this.#late();
    return { timeoutMs, signal };
  }

  /** @throws {DkvError} DEADLINE_EXCEEDED if too little time is left to try again. */
  checkRetry(): void {
    if (this.#endMs - performance.now() < LAST_PART * this.#timeoutMs) {
      throw this.#late();
    }
  }

  /** Waits for a step that changes nothing. Throws like `left`; `failure` says what has not happened in time. */
  wait<Result>(step: Promise<Result>, failure?: string): Promise<Result> {
    const signal = this.#signal;
    return attend(
      new Promise((resolve, reject) => {
        const check = (nowMs: number) =>
          nowMs >= this.#endMs && fail(this.#late(failure));
        const abort = () => fail(signal?.reason);
        const fail = (error: unknown) => (end(), reject(error));
        const end = () => {
          signal?.removeEventListener("abort", abort);
          if (checks.delete(check) && checks.size === 0) clearInterval(sweeper);
        };
        if (checks.size === 0) sweeper = setInterval(sweep, SWEEP_MS);
        checks.add(check);
        signal?.addEventListener("abort", abort);
        step.then((result) => (end(), resolve(result)), fail);
        if (signal?.aborted) abort();
      }),
    );
  }

  #late(failure?: string): DkvError {
    const within = `within ${this.#timeoutMs} ms`;
    const text = failure
      ? `${failure} ${within}`
      : `The call did not end ${within}: the keys kept changing, no node responded, or a function of the program took too long`;
    return new DkvError("DEADLINE_EXCEEDED", text);
  }
}

/**
 * One timeout for a call that consists of several steps.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/timer.ts";
import type { CallOptions } from "../arguments.ts";
import { watchDeadlines } from "./deadline_watcher.ts";
import { attend } from "./worker_requests.ts";

/**
 * Once a call has had a conflict, it begins no step in the last part of its timeout. So late a step
 * would fail with NO_LEADER or an unknown outcome, and hide that conflicts have used up the time.
 * The last part is twice as long as the slowest commit, but within these shares of the timeout.
 */
const LAST_PART = { min: 0.05, max: 0.25 };

/**
 * The timeout and the abort signal of one call, which all steps of the call share.
 *
 * @internal
 */
export class Deadline {
  #timeoutMs: number;
  #endMs: number;
  readonly #signal: AbortSignal | undefined;
  /** False if neither the call nor its caller has given a timeout. */
  #hasTimeout: boolean;
  /** Names the call at the start of an error message. */
  readonly #describe: (() => string) | undefined;
  #lastPartMs = 0;
  #conflicts = 0;
  /** What the last conflict was about. */
  #contested = "";

  constructor(
    { timeoutMs, signal, describe }: CallOptions & { describe?: () => string },
    defaultMs?: number,
  ) {
    this.#hasTimeout = (timeoutMs ?? defaultMs) !== undefined;
    this.#timeoutMs = timeoutMs ?? defaultMs ?? Infinity;
    this.#endMs = performance.now() + this.#timeoutMs;
    this.#signal = signal;
    this.#describe = describe;
  }

  /** Gives the call a new timeout, which counts from now. */
  restart(timeoutMs: number): void {
    this.#hasTimeout = true;
    this.#timeoutMs = timeoutMs;
    this.#endMs = performance.now() + timeoutMs;
  }

  /**
   * Returns the options for the next step: the time that is left, and the signal. If the call has
   * no timeout, the options have none either, so that the step gets the timeout of the client.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  left(): CallOptions {
    const signal = this.#signal;
    signal?.throwIfAborted();
    if (!this.#hasTimeout) return { signal };
    const timeoutMs = this.#endMs - performance.now();
    if (timeoutMs <= 0 || timeoutMs < this.#lastPartMs) throw this.#late();
    return { timeoutMs, signal };
  }

  /**
   * Records that a commit has failed with a conflict, which makes {@linkcode left} give up a little
   * before the deadline. The commit began at `startMs`, by `performance.now()`. `contested` names
   * what has changed, such as `the key "a"`.
   */
  noteConflict(startMs: number, contested: string): void {
    this.#conflicts++;
    this.#contested = contested;
    this.reserveLastPart(performance.now() - startMs);
  }

  /** Makes {@linkcode left} give up when a commit that takes `commitMs` might end too late. */
  reserveLastPart(commitMs: number): void {
    const { min, max } = LAST_PART;
    const ms = Math.min(2 * commitMs, max * this.#timeoutMs);
    this.#lastPartMs = Math.max(this.#lastPartMs, ms, min * this.#timeoutMs);
  }

  /**
   * Waits for a promise, but only until the deadline or the abort. The step itself goes on, so it
   * should be a step that changes nothing. `failure` begins the message of the error, such as "The
   * watch did not open". Pass a function if that text is too costly to make for each call.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, the reason of the abort, or the error of the step.
   */
  wait<Result>(
    step: Promise<Result>,
    failure?: string | (() => string),
  ): Promise<Result> {
    const signal = this.#signal;
    return attend(
      new Promise((resolve, reject) => {
        const check = (nowMs: number) =>
          nowMs >= this.#endMs && fail(this.#late(failure));
        const abort = () => fail(signal?.reason);
        const fail = (error: unknown) => (end(), reject(error));
        const end = () => {
          signal?.removeEventListener("abort", abort);
          stopChecking();
        };
        const stopChecking = watchDeadlines(check);
        signal?.addEventListener("abort", abort);
        step.then((result) => (end(), resolve(result)), fail);
        if (signal?.aborted) abort();
      }),
    );
  }

  #late(failure?: string | (() => string)): DkvError {
    if (typeof failure === "function") failure = failure();
    const within = `within ${Math.ceil(this.#timeoutMs)} ms`;
    const reason = this.#conflicts > 0
      ? `other writes kept changing ${this.#contested} (conflicts: ${this.#conflicts})`
      : this.#lastPartMs > 0
      ? "earlier updates of the key, or a function of the program, took too long"
      : "no node responded, or a function of the program took too long";
    const call = this.#describe?.() ?? "The call";
    const text = failure
      ? `${failure} ${within}`
      : `${call} did not end ${within}: ${reason}`;
    const advice = this.#conflicts > 0
      ? "in a transaction, write only through `tx` and `in(tx)`; change a busy key with `increment`, or under a lock"
      : undefined;
    return new DkvError("DEADLINE_EXCEEDED", text, { advice });
  }
}

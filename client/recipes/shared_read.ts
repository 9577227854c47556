/**
 * A read of one key that several callers of a cache (`cache.ts`) wait for. The read has the timeout
 * and the signal of the caller that has started it, so a read that nobody joins costs no extra
 * timer. The callers that join keep their own timeouts and signals, and read again if the first
 * caller gives up.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import type { Entry } from "../calls/result.ts";
import { withCaller } from "../transport/caller.ts";
import { Deadline } from "../transport/deadline.ts";
import { elapsedMs } from "../transport/elapsed_time.ts";
import { isOutage } from "../transport/retry.ts";
import { attend } from "../transport/worker_requests.ts";

/** A call that wants a key: when it began, by `performance.now()`, and its limits. @internal */
export interface Caller {
  readonly startMs: number;
  readonly timeoutMs: number;
  /**
   * True if the call has the client's timeout, and hasn't used any of it for a shared read. The
   * cache then starts the call's read without a `timeoutMs` of its own.
   */
  readonly hasWholeTimeout?: boolean;
  readonly signal: AbortSignal | undefined;
}

/** @internal */
export class SharedRead<Result = Entry | null | undefined> {
  /** When the read began, by `performance.now()`. */
  readonly startMs: number;
  readonly #result: Promise<Result>;
  readonly #startElapsedMs = elapsedMs();
  readonly #starter: Caller;

  /** If `result` resolves with undefined, the callers that have joined must read the key again. */
  constructor(
    result: Promise<Result>,
    { starter, startMs }: { starter: Caller; startMs: number },
  ) {
    this.#result = result;
    this.#starter = starter;
    this.startMs = startMs;
  }

  /** The time since the read began, including any suspension of the machine. */
  get ageMs(): number {
    return elapsedMs() - this.#startElapsedMs;
  }

  /**
   * Waits for the result on behalf of another caller. Resolves with undefined if the read has
   * failed only because of the timeout or the signal of its starter.
   *
   * @throws {DkvError} the error of the read, DEADLINE_EXCEEDED, or the reason of the caller's
   *   abort.
   */
  join(caller: Caller): Promise<Result | undefined> {
    const outcome = this.#result.catch((error) => this.#excuse(error, caller));
    return this.#limited(outcome, caller);
  }

  /** Like {@linkcode join}, for a caller that can't read again: each error of the read counts. */
  resultFor(caller: Caller): Promise<Result> {
    return this.#limited(this.#result, caller);
  }

  async #limited<Outcome>(
    outcome: Promise<Outcome>,
    caller: Caller,
  ): Promise<Outcome> {
    const { signal } = caller;
    // If the read times out before the caller does, the caller needs no timer of its own. It reads
    // again, or gets the read's error, which names the cause. `attend` matters only in a Cloudflare
    // Worker, which cancels a request as hung if it only waits for the promise of another request.
    const timeoutMs = endOf(this.#starter) <= endOf(caller)
      ? undefined
      : timeLeftMs(caller, performance.now());
    try {
      return await (timeoutMs === undefined && signal === undefined
        ? attend(outcome)
        : new Deadline({ timeoutMs, signal }).wait(
          outcome,
          "No response arrived",
        ));
    } catch (error) {
      throw error === signal?.reason ? error : withCaller(error);
    }
  }

  /** Throws the error of the read, unless a read of `caller` itself might still succeed. */
  #excuse(error: unknown, caller: Caller): undefined {
    if (this.#starter.signal?.aborted) return;
    if (isOutage(error) && performance.now() < endOf(caller)) return;
    throw error;
  }
}

/** The milliseconds until a call times out; at least 1. @internal */
export function timeLeftMs(caller: Caller, nowMs: number): number {
  return Math.max(1, Math.ceil(endOf(caller) - nowMs));
}

function endOf({ startMs, timeoutMs }: Caller): number {
  return startMs + timeoutMs;
}

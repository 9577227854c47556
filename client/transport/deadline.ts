/**
 * One timeout for a call that consists of several steps.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import {
  type CallOptions,
  STEP_OF,
  type WholeCall,
} from "../calls/arguments.ts";
import { onAbort } from "../calls/signals.ts";
import type { Line } from "./line.ts";
import { watchDeadlines } from "./deadline_watcher.ts";
import { attend } from "./worker_requests.ts";

/**
 * Once a call has had a conflict, it begins no step in the last part of its timeout. So late a step
 * would fail with NO_LEADER or an unknown outcome, and hide that conflicts have used up the time.
 * The last part is twice as long as the slowest commit, but within these shares of the timeout.
 */
const LAST_PART = { min: 0.05, max: 0.25 };
/**
 * After this many conflicts, a call's timeout no longer starts again, and the answers to the call
 * don't move its lines. A call that can never commit would otherwise never end in a busy client.
 */
const PATIENT_CONFLICTS_MAX = 20;

/** What a call without its own timeout needs from its client. @internal */
export interface ClientTimeout {
  readonly timeoutMs: number;
  /** The present iteration of the event loop. `endMs` is Infinity until the iteration has ended. */
  readonly iteration: { readonly endMs: number };
}

/**
 * The timeout and the abort signal of one call, which all steps of the call share.
 *
 * @internal
 */
export class Deadline implements WholeCall {
  #timeoutMs: number;
  #endMs: number;
  readonly #signal: AbortSignal | undefined;
  /** False if neither the call nor its caller has given a timeout. */
  #hasTimeout: boolean;
  /** Names the call at the start of an error message. */
  readonly #describe: (() => string) | undefined;
  readonly #hasOwnTimeout: boolean;
  /** The larger call of which this call is a step. */
  readonly #whole: WholeCall | undefined;
  /** The client's timeout, with which the call starts again. */
  #defaultMs: number | undefined;
  /**
   * As in the pipeline, the client's timeout counts from the end of this iteration, when requests
   * are sent. Otherwise, making the calls of a large `Promise.all` could use up their time.
   */
  #iteration: ClientTimeout["iteration"] | undefined;
  /** The lines in which other calls may wait for this call. */
  readonly #lines: Line[] = [];
  #isAnswered = false;
  /** True once the store has answered a call ahead of this call, and so is known to be up. */
  #hasMovedUp = false;
  #lastPartMs = 0;
  #conflicts = 0;
  /** What the last conflict was about. */
  #contested = "";

  constructor(
    { timeoutMs, signal, describe, [STEP_OF]: whole }: CallOptions & {
      describe?: () => string;
    },
    client?: ClientTimeout,
  ) {
    const defaultMs = client?.timeoutMs;
    this.#hasTimeout = (timeoutMs ?? defaultMs) !== undefined;
    this.#timeoutMs = timeoutMs ?? defaultMs ?? Infinity;
    this.#endMs = performance.now() + this.#timeoutMs;
    this.#signal = signal;
    this.#describe = describe;
    this.#whole = whole;
    this.#hasOwnTimeout = timeoutMs !== undefined && !whole?.isPatient;
    this.#defaultMs = defaultMs;
    this.#iteration = this.#hasOwnTimeout ? undefined : client?.iteration;
  }

  get isPatient(): boolean {
    return !this.#hasOwnTimeout && this.#conflicts < PATIENT_CONFLICTS_MAX;
  }

  get timeoutMs(): number {
    return this.#whole?.timeoutMs ?? this.#timeoutMs;
  }

  /** The timeout of the whole call if that is a fixed limit, and otherwise Infinity. */
  get fixedMs(): number {
    return this.isPatient ? Infinity : this.timeoutMs;
  }

  get hasBegun(): boolean {
    return this.#whole?.hasBegun ?? this.#isAnswered;
  }

  /** The time until the deadline; negative after it. */
  get leftMs(): number {
    return this.#leftAt(performance.now());
  }

  #leftAt(nowMs: number): number {
    if (this.#iteration === undefined) return this.#endMs - nowMs;
    const startMs = Math.min(this.#iteration.endMs, nowMs);
    return Math.max(this.#endMs, startMs + this.#timeoutMs) - nowMs;
  }

  /** From now on, each progress of this call moves the line. */
  join(line: Line): void {
    this.#lines.push(line);
  }

  moveUp(atMs: number): void {
    this.#hasMovedUp = true;
    this.#whole?.moveUp(atMs);
    this.#moveLines(atMs);
    if (!this.isPatient) return;
    const endMs = atMs + (this.#defaultMs ?? this.#timeoutMs);
    this.#endMs = Math.max(this.#endMs, endMs);
  }

  noteAnswer(): void {
    this.#isAnswered = true;
    this.#whole?.noteAnswer();
    if (this.#lines.length > 0) this.#moveLines(performance.now());
  }

  #moveLines(atMs: number): void {
    if (this.#conflicts >= PATIENT_CONFLICTS_MAX) return;
    for (const line of this.#lines) line.movedMs = Math.max(line.movedMs, atMs);
  }

  /** Counts the client's timeout from now, unless the call has its own timeout. */
  restart({ timeoutMs, iteration }: ClientTimeout): void {
    if (this.#hasOwnTimeout) return;
    this.#iteration = iteration;
    this.#defaultMs = timeoutMs;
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
    const timeoutMs = this.leftMs;
    if (timeoutMs <= 0 || timeoutMs < this.#lastPartMs) throw this.#late();
    return { timeoutMs, signal, [STEP_OF]: this };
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
    return this.#wait(step, { failure });
  }

  /**
   * Like {@linkcode wait}, but the client's timeout starts again whenever one of `lines` moves.
   *
   * @throws {DkvError} OVERLOADED if a line that moves is too long for the call's own timeout.
   */
  async waitInLine(
    turn: Promise<unknown>,
    lines: readonly Line[],
  ): Promise<void> {
    const startMs = performance.now();
    let seenMs = startMs;
    const follow = () => {
      for (const { movedMs } of lines) {
        if (movedMs > seenMs) this.moveUp(seenMs = movedMs);
      }
    };
    try {
      await this.#wait(turn, { beforeCheck: follow });
    } catch (error) {
      if (!this.#signal?.aborted) this.#checkLoad(lines, startMs);
      throw error;
    }
    follow();
    this.#checkLoad(lines, startMs);
  }

  /** @throws {DkvError} OVERLOADED if a line refuses the call, which has waited since `startMs`. */
  #checkLoad(lines: readonly Line[], startMs: number): void {
    if (this.isPatient) return;
    const nowMs = performance.now();
    const { timeoutMs, leftMs, hasBegun } = this;
    const call = { timeoutMs, leftMs, hasBegun, waitedMs: nowMs - startMs };
    for (const { movedMs, shedder } of lines) {
      // A line that stands still is a sign of an outage, and not of overload.
      if (movedMs <= startMs) continue;
      const refusal = shedder?.refusalOf(call, nowMs);
      if (refusal) throw refusal;
    }
  }

  #wait<Result>(
    step: Promise<Result>,
    { failure, beforeCheck }: {
      failure?: string | (() => string) | undefined;
      beforeCheck?: () => void;
    },
  ): Promise<Result> {
    const signal = this.#signal;
    return attend(
      new Promise((resolve, reject) => {
        const check = (nowMs: number) => {
          beforeCheck?.();
          if (this.#leftAt(nowMs) <= 0) fail(this.#late(failure));
        };
        const abort = () => fail(signal?.reason);
        const fail = (error: unknown) => (end(), reject(error));
        const end = () => {
          unlisten?.();
          stopChecking();
        };
        const stopChecking = watchDeadlines(check);
        const unlisten = signal && onAbort(signal, abort);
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
      : this.#hasMovedUp
      ? "it waited for other calls, or a function of the program took too long"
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

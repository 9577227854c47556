/**
 * The timeout of a call, or of one request of a call. It is of one of two kinds.
 *
 * - A _fixed_ timeout is the `timeoutMs` that the program has passed to the call. Its end never
 *   moves.
 * - A _patient_ timeout is the timeout of the client. It starts again whenever the call _moves up_:
 *   when the store answers a call ahead of it (`line.ts`). Otherwise, the last calls of a large
 *   `Promise.all` would fail on a healthy cluster.
 *
 * If a call makes several requests, as a transaction does (`deadline.ts`), each has the time that
 * its `WholeCall` has left, and reports its progress to that call. All times are by
 * `performance.now()`.
 *
 * @module
 */

import {
  type CallOptions,
  WHOLE_CALL,
  type WholeCall,
} from "../calls/arguments.ts";

/** How long the first attempt of a call waits for a silent node; doubled with each attempt. */
export const ATTEMPT_MS = 1500;
/**
 * After this many attempts, a call's timeout no longer starts again just because its connection is
 * busy. A call that fails each time would otherwise never end in a busy client.
 */
export const PATIENT_ATTEMPTS_MAX = 3;

/** An iteration of the event loop. `endMs` is Infinity until it has ended. @internal */
export interface Iteration {
  readonly endMs: number;
}

/** What a timeout needs from its client. @internal */
export interface ClientTimeout {
  readonly timeoutMs: number;
  /**
   * The present iteration. A timeout starts at its end, when requests are sent. Otherwise, making
   * the calls of a large `Promise.all` could use up their time.
   */
  readonly iteration: Iteration;
}

/** @internal */
export class Timeout implements WholeCall {
  /** The timeout starts when this iteration ends. */
  readonly start: Iteration;
  readonly ms: number;
  isPatient: boolean;
  readonly #whole: WholeCall | undefined;
  /** The length with which a patient timeout starts again. */
  readonly #clientMs: number;
  /** When it last started again; 0 if it hasn't. */
  #movedMs = 0;
  #isAdmitted = false;
  #isAnswered = false;

  constructor(
    { timeoutMs, [WHOLE_CALL]: whole }: CallOptions,
    client: ClientTimeout,
  ) {
    this.ms = timeoutMs ?? client.timeoutMs;
    this.isPatient = timeoutMs === undefined || whole?.isPatient === true;
    this.#whole = whole;
    this.start = client.iteration;
    this.#clientMs = client.timeoutMs;
  }

  /** Infinity until the timeout has started. */
  get endMs(): number {
    const endMs = this.start.endMs + this.ms;
    if (this.#movedMs === 0) return endMs;
    return Math.max(endMs, this.#movedMs + this.#clientMs);
  }

  get calledMs(): number {
    return this.#whole?.calledMs ?? this.start.endMs;
  }

  /**
   * The length of a fixed timeout; Infinity for a patient timeout. `send_window.ts` uses the length
   * to limit the calls in flight, and `load_shedder.ts` to choose which calls to refuse. A request
   * reports the length of its whole call, because the request's `ms` is only the time that was
   * left.
   */
  get fixedMs(): number {
    if (this.isPatient) return Infinity;
    const wholeMs = this.#whole?.fixedMs ?? Infinity;
    return wholeMs < Infinity ? wholeMs : this.ms;
  }

  /**
   * True once the call or one of its requests has joined a line (`line.ts`). The call's further
   * requests may then exceed the client's limit on memory, so that new calls don't crowd them out.
   */
  get isAdmitted(): boolean {
    return this.#whole?.isAdmitted ?? this.#isAdmitted;
  }

  /**
   * True once the store has answered a request. Only then would a refusal waste work of the store,
   * so `load_shedder.ts` no longer refuses the call just to keep a line short.
   */
  get hasBegun(): boolean {
    return this.#whole?.hasBegun ?? this.#isAnswered;
  }

  /** True if a timer outside of the call's line depends on it, and so must learn of progress. */
  get isWatched(): boolean {
    return this.#whole !== undefined;
  }

  /** The time until the end; negative after it. */
  leftAt(nowMs: number): number {
    return this.start.endMs < Infinity ? this.endMs - nowMs : this.ms;
  }

  /** A line calls this method when the call joins that line. */
  admit(): void {
    this.#isAdmitted = true;
    this.#whole?.admit();
  }

  /**
   * Starts a patient timeout again at `atMs`, because the call has come closer to its answer: the
   * store has answered a call ahead of it, for example. A fixed timeout keeps its end.
   */
  moveUp(atMs: number): void {
    if (this.isPatient) this.#movedMs = Math.max(this.#movedMs, atMs);
    this.#whole?.moveUp(atMs);
  }

  /** Call when the store has answered this call or request. It sets {@linkcode hasBegun}. */
  noteAnswer(): void {
    this.#isAnswered = true;
    this.#whole?.noteAnswer();
  }
}

/**
 * The options for a further request of a call whose requests each have the whole timeout, such as
 * the next page of a list. A line would otherwise take that request for a new call, and a burst of
 * such calls would be refused halfway.
 *
 * @internal
 */
export function continued<Options extends object>(
  options: Options & CallOptions,
): Options {
  return options.timeoutMs === undefined
    ? { ...options, [WHOLE_CALL]: EARLIER_CALL }
    : options;
}

/** Makes a request count as a part of a patient call that has begun long ago. */
const EARLIER_CALL: WholeCall = {
  isPatient: true,
  fixedMs: Infinity,
  // A line refuses a patient call that was made too long after the line's first call joined
  // (`Line.refusalOfNew`). With -Infinity, a further request is never refused for that reason.
  calledMs: -Infinity,
  isAdmitted: true,
  hasBegun: true,
  admit() {},
  moveUp() {},
  noteAnswer() {},
};

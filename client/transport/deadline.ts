/**
 * The timeout (`timeout.ts`) of a call that makes several requests or waits, such as a transaction,
 * and what else they share. The call has the first of these timeouts that is given:
 *
 * 1. The `timeoutMs` that the program has passed, which is fixed.
 * 2. The client's default timeout, which is patient.
 * 3. None, if the deadline has no client. Each request then has the client's timeout by itself.
 *
 * Pass `left()` as the options of each request, and await other promises through `wait`. If the
 * call has a timeout, each request gets a timeout of the same kind, which reports to the call's
 * deadline as its `WholeCall`.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import { type CallOptions, WHOLE_CALL } from "../calls/arguments.ts";
import { onAbort } from "../calls/signals.ts";
import { watchDeadline } from "./deadline_watcher.ts";
import type { Line, LineClient, Waiting } from "./line.ts";
import { type ClientTimeout, Timeout } from "./timeout.ts";
import { attend } from "./worker_requests.ts";

/**
 * Once a call has had a conflict, it sends no request in the last part of its timeout. A request
 * that began so late would fail with NO_LEADER or an unknown outcome, and hide that conflicts have
 * used up the time. The last part is twice as long as the slowest commit, but within these shares
 * of the timeout.
 */
const LAST_PART = { min: 0.05, max: 0.25 };
/**
 * After this many conflicts, a call's timeout no longer starts again, and the answers to the call
 * don't move its lines. A call that can never commit would otherwise never end in a busy client.
 */
const PATIENT_CONFLICTS_MAX = 20;

type LedLine = Pick<Line<Waiting>, "moveUp">;

/**
 * The timeout, the abort signal, the conflicts and the memory of one call.
 *
 * @internal
 */
export class Deadline extends Timeout {
  /** How many of the call's commits have failed with a conflict. */
  conflicts = 0;
  readonly #client: LineClient | undefined;
  readonly #signal: AbortSignal | undefined;
  /** False if neither the call nor its caller has given a timeout. */
  readonly #hasTimeout: boolean;
  /** Names the call at the start of an error message. */
  readonly #describe: (() => string) | undefined;
  /** The lines in which other calls wait for this call. */
  #led: Set<LedLine> | undefined;
  /** True once the store has answered a call ahead of this call, and so is known to be up. */
  #hasMovedUp = false;
  /** The memory that the client will count once a line has admitted the call; null from then on. */
  #uncountedBytes: number | null = 0;
  #lastPartMs = 0;
  /** What the last conflict was about. */
  #contested = "";

  /** Without a client, only a timeout in the options limits the call. */
  constructor(
    options: CallOptions & { describe?: () => string },
    client?: LineClient,
  ) {
    super(options, clientTimeoutOf(options, client));
    this.#client = client;
    this.#hasTimeout = (options.timeoutMs ?? client) !== undefined;
    this.#signal = options.signal;
    this.#describe = options.describe;
  }

  /** {@linkcode wait} has a timer outside of any line, which must learn when the call moves up. */
  override get isWatched(): boolean {
    return true;
  }

  /** The time until the deadline; negative after it. */
  get leftMs(): number {
    return this.leftAt(performance.now());
  }

  /**
   * Counts memory of the call toward `clientWaitingBytesMax`; a negative number frees it. It counts
   * only once a line has admitted the call, or a burst could fill the limit and be refused whole.
   */
  addBytes(bytes: number): void {
    if (this.#uncountedBytes !== null) this.#uncountedBytes += bytes;
    else if (this.#client) this.#client.waitingBytes += bytes;
  }

  override admit(): void {
    super.admit();
    const bytes = this.#uncountedBytes ?? 0;
    this.#uncountedBytes = null;
    this.addBytes(bytes);
  }

  /**
   * A call _leads_ a line while it has one of the slots for which the calls in that line wait.
   * Until {@linkcode stopLeading}, each `moveUp` and `noteAnswer` of this call makes the waiting
   * calls move up, too.
   */
  lead(line: LedLine): void {
    (this.#led ??= new Set()).add(line);
  }

  stopLeading(line: LedLine): void {
    this.#led?.delete(line);
  }

  override moveUp(atMs: number): void {
    super.moveUp(atMs);
    this.#hasMovedUp = true;
    this.#moveLines(atMs);
  }

  override noteAnswer(): void {
    super.noteAnswer();
    if (this.#led) this.#moveLines(performance.now());
  }

  #moveLines(atMs: number): void {
    if (this.conflicts >= PATIENT_CONFLICTS_MAX) return;
    this.#led?.forEach((line) => line.moveUp(atMs));
  }

  /**
   * Returns the options for the next request: the time that is left, and the signal. If the call
   * has no timeout, the options have none either, so that the request gets the timeout of the
   * client. `WHOLE_CALL` names this deadline, to which the request reports.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort.
   */
  left(): CallOptions {
    const signal = this.#signal;
    signal?.throwIfAborted();
    if (!this.#hasTimeout) return { signal };
    const timeoutMs = this.leftMs;
    if (timeoutMs <= 0 || timeoutMs < this.#lastPartMs) throw this.#late();
    return { timeoutMs, signal, [WHOLE_CALL]: this };
  }

  /**
   * Records that a commit has failed with a conflict, which makes {@linkcode left} give up a little
   * before the deadline. The commit began at `startMs`, by `performance.now()`. `contested` names
   * what has changed, such as `the key "a"`.
   */
  noteConflict(startMs: number, contested: string): void {
    if (++this.conflicts >= PATIENT_CONFLICTS_MAX) this.isPatient = false;
    this.#contested = contested;
    this.reserveLastPart(performance.now() - startMs);
  }

  /** Makes {@linkcode left} give up when a commit that takes `commitMs` might end too late. */
  reserveLastPart(commitMs: number): void {
    const { min, max } = LAST_PART;
    const ms = Math.min(2 * commitMs, max * this.ms);
    this.#lastPartMs = Math.max(this.#lastPartMs, ms, min * this.ms);
  }

  /**
   * Waits for a promise, but only until the deadline or the abort. Its work goes on, so that work
   * should change nothing. `failure` begins the message of the error, such as "The watch did not
   * open". Pass a function if that text is too costly to make for each call.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, the reason of the abort, or the error of the promise.
   */
  wait<Result>(
    work: Promise<Result>,
    failure?: string | (() => string),
  ): Promise<Result> {
    const signal = this.#signal;
    // `attend` only matters in a Cloudflare Worker, which could cancel a waiting request as hung.
    return attend(
      new Promise((resolve, reject) => {
        const fail = (error: unknown) => (end(), reject(error));
        const end = () => {
          unlisten?.();
          stopWatching();
        };
        const stopWatching = watchDeadline(
          (nowMs) => this.leftAt(nowMs),
          () => fail(this.#late(failure)),
        );
        const unlisten = signal && onAbort(signal, () => fail(signal.reason));
        work.then((result) => (end(), resolve(result)), fail);
        if (signal?.aborted) fail(signal.reason);
      }),
    );
  }

  #late(failure?: string | (() => string)): DkvError {
    if (typeof failure === "function") failure = failure();
    const within = `within ${Math.ceil(this.ms)} ms`;
    const reason = this.conflicts > 0
      ? `other writes kept changing ${this.#contested} (conflicts: ${this.conflicts})`
      : this.#hasMovedUp || this.#lastPartMs > 0
      ? "it waited for other calls, or a function of the program took too long"
      : "no node responded, or a function of the program took too long";
    const call = this.#describe?.() ?? "The call";
    const text = failure
      ? `${failure} ${within}`
      : `${call} did not end ${within}: ${reason}`;
    const advice = this.conflicts > 0
      ? "in a transaction, write only through `tx` and `in(tx)`; change a busy key with `increment`, or under a lock"
      : undefined;
    return new DkvError("DEADLINE_EXCEEDED", text, { advice });
  }
}

/**
 * A patient timeout starts when the present iteration of the event loop ends. A fixed timeout, and
 * any timeout without a client, counts from the call itself, so it gets an iteration that ends now.
 */
function clientTimeoutOf(
  { timeoutMs, [WHOLE_CALL]: whole }: CallOptions,
  client: ClientTimeout | undefined,
): ClientTimeout {
  if (client && (timeoutMs === undefined || whole?.isPatient)) return client;
  const iteration = { endMs: performance.now() };
  return { timeoutMs: timeoutMs ?? Infinity, iteration };
}

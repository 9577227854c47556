/**
 * Runs the reads of clients. While clients have not read what the node has already sent them, more
 * reads wait here instead of filling the node's memory with their results. Reads also wait if others
 * have taken long, so that the node sends heartbeats and serves writes in between.
 *
 * ```text
 *   run ─▶ at once, while there is room
 *     └──▶ waiting ─▶ in order, while there is room
 *             └─────▶ dropped, if the client has cancelled the call or its deadline has passed
 * ```
 *
 * A client that reads slowly delays only its own reads: those of others overtake them.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { nextTurn } from "../base/next_turn.ts";
import type { CallHandle, CallLimits } from "../base/call.ts";

export interface ReadQueueOptions {
  /** What clients have not read yet: responses on all connections, and results that wait for them. */
  readonly load: { unsentBytes: number };
  /** With so many unsent bytes, reads wait. */
  readonly bytesMax: number;
}

/** A client may leave this part of `bytesMax` unread before its next reads wait. */
const CLIENT_SHARE = 1 / 8;

export interface QueuedCall<Result> extends CallLimits {
  readonly bytesOf: (result: Result) => number;
  /** The read also waits while this returns false. */
  readonly mayRun?: () => boolean;
}

interface WaitingRead {
  readonly run: () => void;
  readonly mayRun: () => boolean;
  readonly reject: (error: DkvError) => void;
  readonly reader: CallHandle | undefined;
  readonly endMs: number;
}

/**
 * After results of this size, the queue pauses, in proportion to their size: a write by another
 * client needs several iterations of the event loop.
 */
const SLICE_BYTES = 1024 * 1024;
const BYTES_PER_MS = 512 * 1024;
const POLL_MS = 2;
/** In one turn of the event loop, reads begin only within this time after the first one. */
const TURN_MS = 10;
/** How long a read waits if the client has set no deadline. */
const WAIT_MS_MAX = 30_000;

export class ReadQueue {
  readonly #options: ReadQueueOptions;
  #waiting: WaitingRead[] = [];
  /** The size of the results since the last pause. */
  #sliceBytes = 0;
  #sliceEndMs = 0;
  /** When reads end in this turn of the event loop; null before the first one. */
  #turnEndMs: number | null = null;
  #isScheduled = false;

  constructor(options: ReadQueueOptions) {
    this.#options = options;
  }

  get load(): ReadQueueOptions["load"] {
    return this.#options.load;
  }

  /**
   * Calls `read` at once or later. `bytesOf` returns the size of its result.
   *
   * @throws {DkvError} OVERLOADED; DEADLINE_EXCEEDED; CANCELLED
   */
  run<Result>(
    read: () => Result,
    { bytesOf, reader, timeoutMs, mayRun = () => true }: QueuedCall<Result>,
  ): Result | Promise<Result> {
    if (reader?.cancelled) throw cancelled();
    const runNow = () => {
      this.#beginCycle();
      const result = read();
      this.#sliceBytes += bytesOf(result);
      if (this.#sliceBytes >= SLICE_BYTES) {
        const pauseMs = this.#sliceBytes / BYTES_PER_MS;
        this.#sliceEndMs = performance.now() + pauseMs;
      }
      return result;
    };
    const ownMax = this.#options.bytesMax * CLIENT_SHARE;
    const mayRunNow = () => (reader?.unsentBytes ?? 0) < ownMax && mayRun();
    if (this.#waiting.length === 0 && this.#hasRoom() && mayRunNow()) {
      return runNow();
    }
    const { pendingReadsMax: waitingMax } = LIMITS;
    if (this.#waiting.length >= waitingMax) {
      const text =
        `Too many reads wait for earlier ones, or for clients to read the responses: at most ${waitingMax}`;
      throw new DkvError("OVERLOADED", text);
    }
    const { promise, resolve, reject } = Promise.withResolvers<Result>();
    const run = () => {
      try {
        resolve(runNow());
      } catch (error) {
        reject(error);
      }
    };
    const endMs = performance.now() + (timeoutMs ?? WAIT_MS_MAX);
    this.#waiting.push({ run, mayRun: mayRunNow, reject, reader, endMs });
    this.#schedule();
    return promise;
  }

  #beginCycle(): void {
    if (this.#turnEndMs !== null) return;
    this.#turnEndMs = performance.now() + TURN_MS;
    void nextTurn().then(() => this.#turnEndMs = null);
  }

  #hasRoom(): boolean {
    const nowMs = performance.now();
    if (nowMs >= (this.#turnEndMs ?? Infinity)) return false;
    if (nowMs >= this.#sliceEndMs) {
      this.#sliceEndMs = nowMs + SLICE_BYTES / BYTES_PER_MS;
      this.#sliceBytes = 0;
    }
    const { load, bytesMax } = this.#options;
    return this.#sliceBytes < SLICE_BYTES && load.unsentBytes < bytesMax;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.length === 0) return;
    this.#isScheduled = true;
    setTimeout(() => this.#continue(), POLL_MS);
  }

  #continue(): void {
    this.#isScheduled = false;
    this.#dropLate();
    const waiting = this.#waiting;
    this.#waiting = [];
    let hasRoom = this.#hasRoom();
    const left = waiting.filter((read) => {
      if (!hasRoom || !read.mayRun()) return true;
      read.run();
      hasRoom = this.#hasRoom();
      return false;
    });
    this.#waiting = [...left, ...this.#waiting];
    this.#schedule();
  }

  #dropLate(): void {
    const nowMs = performance.now();
    this.#waiting = this.#waiting.filter(({ reader, endMs, reject }) => {
      if (!reader?.cancelled && nowMs < endMs) return true;
      const text =
        "The read did not begin before its deadline: earlier reads took too long, or " +
        "clients did not read the responses";
      reject(
        reader?.cancelled
          ? cancelled()
          : new DkvError("DEADLINE_EXCEEDED", text),
      );
      return false;
    });
  }
}

export function cancelled(): DkvError {
  return new DkvError("CANCELLED", "The client has cancelled the call");
}

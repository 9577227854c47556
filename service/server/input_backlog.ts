/**
 * The received bytes of a connection that are not parsed at once. Bytes wait here for two reasons:
 *
 * - The client is unauthenticated. Its input is parsed in small pieces at the scheduler's lowest
 *   priority, so that clients without a login can't take the node's time from its users.
 * - The connection is paused, because a request waits for memory or for the node to start.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Scheduler, Urgency } from "../../base/resources/scheduler.ts";
import type { Cancel } from "../../base/time/clock.ts";
import { ByteQueue } from "./request_input.ts";

/**
 * One job of the scheduler parses at most this much of an unauthenticated client's input. The
 * pieces are small because a few bytes can start a call.
 */
const PIECE_BYTES = 1024;
/**
 * A connection goes ahead of newer connections for this many pieces, which is enough for a login.
 * Without the limit, clients that send single bytes could keep new connections waiting for long.
 */
const LOGIN_PIECES_MAX = 6;

export interface InputBacklogOptions {
  readonly scheduler: Scheduler;
  /** Stands for the connection in the scheduler, where the owners of jobs take turns. */
  readonly owner: object;
  readonly client: {
    readonly isUnauthenticated: boolean;
    checkLoginWithoutToken(): void;
  };
  /** True while no input may be parsed. Call {@linkcode InputBacklog.schedule} afterwards. */
  readonly isPaused: () => boolean;
  /** Parses the next bytes. */
  readonly handle: (piece: Uint8Array) => void;
}

export class InputBacklog {
  readonly #options: InputBacklogOptions;
  #queue = new ByteQueue();
  /** All bytes that have left the backlog so far. */
  #handledBytes = 0;
  #handledPieces = 0;
  /** Not null while a job is scheduled. */
  #cancelJob: Cancel | null = null;

  constructor(options: InputBacklogOptions) {
    this.#options = options;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  get memoryBytes(): number {
    return this.#queue.memoryBytes;
  }

  /** True if an unauthenticated client has sent more than may wait, and must be disconnected. */
  get isFlooded(): boolean {
    return this.#queue.length > LIMITS.unauthenticatedInputBytesMax &&
      this.#options.client.isUnauthenticated;
  }

  push(bytes: Uint8Array): void {
    this.#queue.push(bytes);
  }

  /**
   * Schedules a job that parses the next piece. Each piece gets a new job, which queues behind the
   * calls that the previous piece has started. So a client can't start calls faster than they run.
   */
  schedule(): void {
    const { scheduler, owner, client } = this.#options;
    this.#cancelJob ??= scheduler.schedule(() => this.#handleNext(), {
      priority: client.isUnauthenticated ? "unauthenticated" : "request",
      owner,
      urgency: this.#urgency,
    });
  }

  /**
   * The first `PIECE_BYTES` of a connection go ahead of other jobs. They are enough to log in and
   * make a call, so a user gets in even while unauthenticated clients flood the node.
   *
   * A client that has begun to log in also goes ahead of newer connections. Otherwise, each of its
   * calls would wait behind a whole burst of new clients, and all of them would time out.
   */
  get #urgency(): Urgency | undefined {
    if (this.#handledBytes >= PIECE_BYTES) return undefined;
    const pieces = this.#handledPieces;
    return pieces > 0 && pieces < LOGIN_PIECES_MAX ? "highest" : "high";
  }

  /** Drops the waiting bytes. Call when the connection has closed. */
  close(): void {
    this.#cancelJob?.();
    this.#queue = new ByteQueue();
  }

  /** Parses one piece, or everything if the client is authenticated. */
  #handleNext(): false {
    const { client, isPaused, handle } = this.#options;
    this.#cancelJob = null;
    // Authentication may have been disabled since the last piece.
    client.checkLoginWithoutToken();
    do {
      if (isPaused()) return false;
      const piece = this.#queue.take(
        client.isUnauthenticated ? PIECE_BYTES : Infinity,
      );
      this.#handledBytes += piece.length;
      this.#handledPieces++;
      handle(piece.slice()); // A view would keep the socket's whole buffer in memory.
    } while (!this.isEmpty && !client.isUnauthenticated);
    if (!this.isEmpty) this.schedule();
    return false;
  }
}

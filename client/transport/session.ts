/**
 * The client's side of a session (`store/sessions/sessions.ts`). The session gives each write a
 * sequence number, whether the write goes through the pipeline or is a call of its own. A write
 * keeps its number when it is sent again, so the store recognizes the retry and applies the write
 * only once.
 *
 * @module
 */

import { SlidingMap } from "../../base/collections/sliding_map.ts";

/**
 * How far the sequence number of a write may be ahead of the oldest unsettled write. The store
 * remembers the results of a client's last 4096 writes, and would not recognize an older retry.
 */
export const SEQUENCES_MAX = 4000;

export class Session {
  #client: Uint8Array | undefined;
  /** The sequence number of the newest write; 0 before the first write. */
  lastSequence = 0;
  /**
   * True once an attempt of a write has got no response. The store may still receive that attempt,
   * so the client must not end its session when it closes.
   */
  hasLostWrites = false;
  /**
   * How many writes have ended with an unknown outcome; undefined, and so not sent, before the
   * first. Each attempt states the current number, and the store refuses attempts with a lower
   * number from then on. Otherwise, a write that has timed out in a frozen node could later replace
   * the value of a newer write.
   */
  givenUp: number | undefined;
  /** The sequence numbers of the writes that are not settled. */
  readonly unsettled: SlidingMap<true> = new SlidingMap();

  /**
   * The random id of the client. Together with a sequence number, it identifies a write. It is made
   * on first use, because workerd refuses to make random numbers while a Worker starts up.
   */
  get client(): Uint8Array {
    return this.#client ??= crypto.getRandomValues(new Uint8Array(16));
  }

  /** All writes with a lower sequence number are settled. */
  get doneBelow(): number {
    return this.unsettled.first ?? this.lastSequence + 1;
  }

  /** Returns the sequence number of a new write. */
  begin(): number {
    this.unsettled.set(++this.lastSequence, true);
    return this.lastSequence;
  }

  /** Call when a write ends although a node may still apply it. */
  giveUp(): void {
    this.givenUp = (this.givenUp ?? 0) + 1;
  }
}

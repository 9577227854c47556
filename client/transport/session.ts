/**
 * The client's side of a session (`store/sessions.ts`): numbers all writes, in the pipeline or in
 * calls of their own. A write keeps its number when it is sent again, so the store applies it once.
 *
 * @module
 */

import { SlidingMap } from "../../base/sliding_map.ts";

/**
 * How far the sequence number of a write may be ahead of the oldest unsettled write. The store
 * remembers the results of a client's last 4096 writes, and would not recognize an older retry.
 */
export const SEQUENCES_MAX = 4000;

export class Session {
  #client: Uint8Array | undefined;
  lastSequence = 0;
  /** True if a write got no response: the store may still receive it. */
  hasLostWrites = false;
  /** The sequence numbers of the writes that are not settled. */
  readonly unsettled: SlidingMap<true> = new SlidingMap();

  /**
   * A random id; with the sequence number it identifies a write. workerd has no random numbers at
   * startup.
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
}

/**
 * The client's side of a session (`store/sessions.ts`): numbers all writes, in the pipeline or in
 * calls of their own. A write keeps its number when it is sent again, so the store applies it once.
 *
 * @module
 */

import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { SlidingMap } from "../../base/sliding_map.ts";

/**
 * All attempts of a write get the same error if it has one of these codes: the write itself is at
 * fault, or its session keeps the error. Limits and permissions don't belong here: a node checks
 * them before the store recognizes a retry.
 */
const FINAL_CODES: readonly ErrorCode[] = [
  "KEY_EMPTY",
  "KEY_NOT_FOUND",
  "VALUE_INVALID",
  "RANGE_INVERTED",
  "REVISION_INVALID",
  "REVISION_FUTURE",
  "REVISION_COMPACTED",
  "LEASE_NOT_FOUND",
  "LEASE_EXISTS",
  "LEASE_INVALID",
  "DUPLICATE_KEY",
  "DATABASE_EXISTS",
  "USER_EXISTS",
  "USER_NOT_FOUND",
  "ROLE_EXISTS",
  "ROLE_NOT_FOUND",
  "ROLE_NOT_GRANTED",
  "PERMISSION_NOT_GRANTED",
];

/** True if this error proves that no attempt of a write has had an effect, or will have one. */
export function isFinal(error: unknown): boolean {
  return error instanceof DkvError && FINAL_CODES.includes(error.code);
}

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

/**
 * Limits the operations that a pipeline has in flight to what the store can answer in time.
 *
 * The client can refuse an operation only until it has sent it (`load_shedder.ts`). But with large
 * values, a slow link or a short timeout, the operations that a pipeline may have in flight take
 * longer than their timeout. Under overload, they would all time out, the writes with an unknown
 * outcome. So an operation with a fixed timeout stays in the client while the operations in flight
 * need more than a quarter of that timeout, at the rate at which the store answers.
 *
 * @module
 */

import type { PendingOperation } from "./pending_operation.ts";

/** The share of its timeout that an operation may spend behind other operations in flight. */
const QUEUEING_SHARE_MAX = 0.25;
/** This much may always be in flight, so that a store with a slow disk still gets batches. */
const BYTES_MIN = 128 * 1024;

/** Serves one pipeline. It measures each operation by `PendingOperation.bytes`. @internal */
export class SendWindow {
  /** The size of the operations in flight. */
  bytes = 0;
  /** The rate at which the store answers; Infinity until it has been too slow for an operation. */
  #bytesPerMs = Infinity;
  /** The part of a round trip that is due to distance, and not to other operations. */
  #distanceMs = 0;

  /** False if the operation must wait until the store has answered others. */
  hasRoomFor(pending: PendingOperation): boolean {
    return this.bytes < BYTES_MIN ||
      this.bytes < this.#bytesPerMs * this.#roundTripMsMax(pending);
  }

  /**
   * Call when the store has answered an operation. `distanceMs` is the shortest round trip to the
   * node; if that is unknown, it is Infinity, and no operation waits.
   */
  measure(
    answered: PendingOperation,
    { roundTripMs, distanceMs }: { roundTripMs: number; distanceMs: number },
  ): void {
    this.#distanceMs = distanceMs;
    const bytesPerMs = answered.windowBytes / roundTripMs;
    // After a quick answer, the store may have had too little work to show its whole rate.
    const isSlow = roundTripMs > this.#roundTripMsMax(answered);
    if (isSlow || bytesPerMs > this.#bytesPerMs) this.#bytesPerMs = bytesPerMs;
  }

  /** Call when the pipeline is idle. One slow answer would otherwise hold back a later burst. */
  reset(): void {
    this.#bytesPerMs = Infinity;
  }

  #roundTripMsMax({ isPatient, whole, timeoutMs }: PendingOperation): number {
    if (isPatient) return Infinity;
    return this.#distanceMs +
      QUEUEING_SHARE_MAX * (whole?.timeoutMs ?? timeoutMs);
  }
}

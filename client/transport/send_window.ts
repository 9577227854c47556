/**
 * Limits the calls in flight to what the store can answer in time.
 *
 * The client can refuse a call only until it has sent it (`load_shedder.ts`). But with large
 * values, a slow link or a short timeout, the calls that may be in flight together take longer than
 * their timeout. Under overload, they would all time out, the writes with an unknown outcome. So a
 * call with a fixed timeout stays in the client while the calls in flight need more than a quarter
 * of that timeout, at the rate at which the store answers.
 *
 * @module
 */

/** The share of its timeout that a call may spend behind other calls in flight. */
const QUEUEING_SHARE_MAX = 0.25;

/** A call that the store has answered. @internal */
export interface RoundTrip {
  /** The fixed timeout of the call; Infinity if it has none. */
  readonly fixedMs: number;
  /** The window's `size` just after the call was sent. */
  readonly size: number;
  readonly roundTripMs: number;
  /** The time that a round trip takes without load. If it is Infinity, no call waits. */
  readonly unloadedMs: number;
}

/** @internal */
export class SendWindow {
  /** How much is in flight. The window's owner counts that, in bytes or in calls. */
  size = 0;
  readonly #sizeMin: number;
  /** The rate at which the store answers; Infinity until it has been too slow for a call. */
  #sizePerMs = Infinity;
  #unloadedMs = 0;

  /** `sizeMin` may always be in flight, so that a store with a slow disk still gets batches. */
  constructor(sizeMin: number) {
    this.#sizeMin = sizeMin;
  }

  /** False if a call must wait for others. `fixedMs` is as in {@linkcode RoundTrip}. */
  hasRoomFor(fixedMs: number): boolean {
    return this.size < this.#sizeMin ||
      this.size < this.#sizePerMs * this.#roundTripMsMax(fixedMs);
  }

  measure({ fixedMs, size, roundTripMs, unloadedMs }: RoundTrip): void {
    this.#unloadedMs = unloadedMs;
    const sizePerMs = size / roundTripMs;
    // After a quick answer, the store may have had too little work to show its whole rate.
    const isSlow = roundTripMs > this.#roundTripMsMax(fixedMs);
    if (isSlow || sizePerMs > this.#sizePerMs) this.#sizePerMs = sizePerMs;
  }

  /** Call when no call is left. One slow answer would otherwise hold back a later burst. */
  reset(): void {
    this.#sizePerMs = Infinity;
  }

  #roundTripMsMax(fixedMs: number): number {
    return this.#unloadedMs + QUEUEING_SHARE_MAX * fixedMs;
  }
}

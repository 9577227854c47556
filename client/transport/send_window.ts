/**
 * Limits the calls in flight to what the store can answer in time.
 *
 * The client can refuse a call only until it has sent it (`load_shedder.ts`). But with large
 * values, a slow link or a short timeout, the calls that may be in flight together take longer than
 * their timeout. Under overload, they would all time out, the writes with an unknown outcome. So a
 * call with a fixed timeout, which is its own `timeoutMs` (`timeout.ts`), stays in the client while
 * the calls in flight need more than a quarter of that timeout, at the rate at which the store
 * answers.
 *
 * @module
 */

/** The share of its timeout that a call may spend behind other calls in flight. */
const QUEUEING_SHARE_MAX = 0.25;

/** A call that the store has answered. @internal */
export interface RoundTrip {
  /** The fixed timeout of the call; Infinity if it has none. */
  readonly fixedMs: number;
  /** How much was in flight just after the call was sent, in bytes or in calls. */
  readonly inFlight: number;
  readonly roundTripMs: number;
  /** The time that a round trip takes without load. If it is Infinity, no call waits. */
  readonly unloadedMs: number;
}

/** @internal */
export interface WindowLimits {
  /** This much may be in flight however slow the store is, so that it still gets batches. */
  readonly min: number;
  /**
   * A longer timeout counts as this long, and so does the client's default timeout. Default:
   * Infinity.
   */
  readonly fixedMsMax?: number;
}

/** @internal */
export class SendWindow {
  readonly #limits: WindowLimits;
  /** The rate at which the store answers; Infinity until it has been too slow for a call. */
  #sizePerMs = Infinity;
  #unloadedMs = 0;

  constructor(limits: WindowLimits) {
    this.#limits = limits;
  }

  /** False if a call must wait for others. `fixedMs` is as in {@linkcode RoundTrip}. */
  hasRoom(inFlight: number, fixedMs: number): boolean {
    return inFlight < this.#limits.min ||
      inFlight < this.#sizePerMs * this.#roundTripMsMax(fixedMs);
  }

  measure({ fixedMs, inFlight, roundTripMs, unloadedMs }: RoundTrip): void {
    this.#unloadedMs = unloadedMs;
    const sizePerMs = inFlight / roundTripMs;
    // Only a slow answer lowers the rate. After a quick answer, the store may have had too little
    // work to show its whole rate.
    const isSlow = roundTripMs > this.#roundTripMsMax(fixedMs);
    if (isSlow || sizePerMs > this.#sizePerMs) this.#sizePerMs = sizePerMs;
  }

  reset(): void {
    this.#sizePerMs = Infinity;
  }

  #roundTripMsMax(fixedMs: number): number {
    const { fixedMsMax = Infinity } = this.#limits;
    return this.#unloadedMs +
      QUEUEING_SHARE_MAX * Math.min(fixedMs, fixedMsMax);
  }
}

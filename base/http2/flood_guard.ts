/**
 * Protects an HTTP/2 connection against floods of control frames (RFC 9113, section 10.5).
 *
 * PING, SETTINGS, RST_STREAM, empty DATA and similar frames cost the receiver work, but flow
 * control doesn't limit them. This module calls such a frame a _nuisance_, and counts the nuisances
 * of each second. Without the count, one peer could keep the event loop busy with them.
 *
 * @module
 */

import { ConnectionError, ENHANCE_YOUR_CALM } from "./frame.ts";

/** The most nuisances that the peer may send between two calls of `tick`: in about a second. */
const NUISANCES_MAX = 10_000;
/**
 * A stream that the peer cancels, or makes this end reset, counts as this many nuisances, because
 * the work on its request may have begun.
 */
export const RESET_WEIGHT = 5;

export class FloodGuard {
  /** The nuisances since the last tick. */
  #nuisances = 0;
  #nuisancesMax = NUISANCES_MAX;

  /** Call about once per second: starts a new count. */
  tick(): void {
    this.#nuisances = 0;
  }

  /**
   * Counts a received frame as `weight` nuisances.
   *
   * @throws {ConnectionError} if the peer has sent too many since the last tick.
   */
  count(weight = 1): void {
    this.#nuisances += weight;
    if (this.#nuisances <= this.#nuisancesMax) return;
    const reason = "too many control frames per second";
    throw new ConnectionError(ENHANCE_YOUR_CALM, reason);
  }

  /**
   * Call for each DATA frame that this end sends. The peer may answer the frame with two
   * WINDOW_UPDATEs, for the stream and for the connection. This method takes two nuisances off the
   * count, so that a peer that reads a large response fast isn't mistaken for a flood.
   */
  onDataSent(): void {
    this.#nuisances = Math.max(0, this.#nuisances - 2);
  }

  /**
   * Raises the limit for a peer that may have `streams` more open streams than usual, because the
   * peer may cancel all of them at once.
   */
  allowExtraResets(streams: number): void {
    this.#nuisancesMax = NUISANCES_MAX + RESET_WEIGHT * streams;
  }
}

/**
 * Decides whether a delivery is fresh enough to start under a rate limit. The store spaces out its
 * deliveries, but a busy program, a slow network or a frozen node lets them pile up, and their
 * handlers would then start together.
 *
 * The clocks needn't agree. The "lag" of a delivery is the listener's monotonic time minus the
 * store's time of the hand-out: its age plus the unknown offset between the clocks. The "base" is
 * the lag of a prompt delivery, like the base delay of LEDBAT (RFC 6817). A delay that all
 * deliveries share keeps their spacing, so only the lag above the base counts.
 *
 * Only the listener sees how long it takes from a hand-out to the call of a handler. It can't tell
 * a steady delay from an offset between clocks, so the starts of different listeners move closer
 * together, once, when such a delay ends.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";

/** A delivery may start this much later than a prompt delivery. */
export const TOLERANCE_MS = 100;
/**
 * If this many deliveries of one message are late in a row, the quickest of them sets the base.
 * Otherwise, no job would ever start behind a slow network or a slow schema, or after the clocks
 * have drifted apart. Each of these deliveries follows the return of the one before, so a single
 * stall, however long, makes only one of them late.
 */
const LATE_DELIVERIES_MAX = 5;

/** The times of the listener are by `performance.now()`. */
export class DeliveryAges {
  #baseMs = -Infinity;
  /** For each id, the lags of its last late deliveries, without their waits for a handler. */
  readonly #lateLagsMs = new Map<string, number[]>();

  /**
   * Call when a stream opens. The store has read its time `storeMs` after the request left at
   * `sentMs`, so with this base no delivery seems younger than it is.
   */
  calibrate({ sentMs, storeMs }: { sentMs: number; storeMs: number }): void {
    this.#baseMs = sentMs - storeMs;
  }

  /**
   * True if the handler may be called at `nowMs`; otherwise, give the message back. Call it once
   * for each delivery. `waitedMs` is how long the message has waited behind other jobs.
   */
  admit(
    { id, deliveredAtMs = 0 }: Pick<api.QueueMessage, "id" | "deliveredAtMs">,
    { nowMs, waitedMs }: { nowMs: number; waitedMs: number },
  ): boolean {
    const lagMs = nowMs - deliveredAtMs;
    const lagsMs = this.#lateLagsMs.get(id) ?? [];
    this.#lateLagsMs.delete(id);
    if (lagsMs.length === LATE_DELIVERIES_MAX) {
      this.#baseMs = Math.min(...lagsMs);
      lagsMs.shift();
    }
    this.#baseMs = Math.min(this.#baseMs, lagMs - waitedMs);
    if (lagMs <= this.#baseMs + TOLERANCE_MS) return true;
    this.#lateLagsMs.set(id, [...lagsMs, lagMs - waitedMs]);
    // Messages that went on to other listeners would stay here for ever.
    if (this.#lateLagsMs.size > CLIENT_LIMITS.listenerConcurrencyMax) {
      const [oldest] = this.#lateLagsMs.keys();
      this.#lateLagsMs.delete(oldest!);
    }
    return false;
  }
}

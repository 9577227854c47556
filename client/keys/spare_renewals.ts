/**
 * Sends further renewals of a lease while its regular renewal has no answer.
 *
 * A regular renewal is a call like any other: it waits for a silent node, then for the search for
 * another node, and then tries again. A proxy may give each of these requests to the same hung
 * node, and the lease would end although most nodes work. A _spare_ renewal waits for nothing. It
 * is a single attempt, at the next address in turn. If the client must log in again, the spare
 * renewal does that first, at the same address.
 *
 * ```text
 *   regular ──────── silence ────────▶ search ─────▶ second attempt ─ ─ ─
 *   spare          ✗      ✗      ✓ renewed
 *                  │◀────▶│ ttl/20
 * ```
 *
 * Only the success of a spare renewal counts. The regular renewal goes on, and deals with errors:
 * it follows a split, and learns that the lease is gone.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import {
  after,
  clearTimeout,
  performance,
  type Timer,
} from "../../base/time/timer.ts";
import { KEY_VALUE_KEEP_ALIVE } from "../../proto/generated/kvstore_client.ts";
import type { Endpoints } from "../transport/endpoints.ts";
import { callOf } from "../transport/endpoint.ts";
import { ATTEMPT_MS } from "../transport/timeout.ts";

/**
 * The most spare renewals between two confirmations of a lease. They are spread over one TTL, so a
 * longer outage causes no further load.
 */
export const SPARES_MAX = 20;
/** The first spare renewal waits at most this fraction of the TTL, however slow the store was. */
const PATIENCE_SHARE = 1 / 3;

/** @internal */
export interface SpareRenewalsOptions {
  readonly ttlMs: number;
  /** Makes one attempt, and tells whether it has renewed the lease. `turn` counts the attempts. */
  readonly send: (turn: number) => Promise<boolean>;
  /** Called after each success, with the time at which that spare renewal was sent. */
  readonly onRenewed: (sentMs: number) => void;
}

/**
 * All times are by `performance.now()`.
 *
 * @internal
 */
export class SpareRenewals {
  readonly #options: SpareRenewalsOptions;
  readonly #intervalMs: number;
  /** How long the latest successful renewal has taken. */
  #roundTripMs = 0;
  #turn = 0;
  /** True from the start of a regular renewal until the lease is confirmed. */
  #isStarted = false;
  #isClosed = false;
  #timer: Timer | undefined;

  constructor(options: SpareRenewalsOptions) {
    this.#options = options;
    this.#intervalMs = options.ttlMs / SPARES_MAX;
  }

  /**
   * Call when a regular renewal begins. That renewal gets twice the time that the last one took.
   * Otherwise, a store that is far away or busy would get every renewal several times.
   */
  start(): void {
    if (this.#isStarted || this.#isClosed) return;
    this.#isStarted = true;
    const patienceMs = Math.min(
      Math.max(2 * this.#roundTripMs, this.#intervalMs),
      this.#options.ttlMs * PATIENCE_SHARE,
    );
    this.#timer = after(patienceMs, () => this.#send(SPARES_MAX));
  }

  /** Call when the store has confirmed the lease, in its answer to a request from `sentMs`. */
  confirm(sentMs: number): void {
    this.#roundTripMs = performance.now() - sentMs;
    this.#isStarted = false;
    clearTimeout(this.#timer);
  }

  /** Sends no more spare renewals, and ignores the answers to those in flight. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  async #send(left: number): Promise<void> {
    if (left > 1) {
      this.#timer = after(this.#intervalMs, () => this.#send(left - 1));
    }
    const sentMs = performance.now();
    const isRenewed = await this.#options.send(this.#turn++);
    if (isRenewed && !this.#isClosed) this.#options.onRenewed(sentMs);
  }
}

/**
 * Sends one spare renewal, past the client's waiting lines and its search for a node. Returns true
 * if the store has renewed the lease.
 *
 * @internal
 */
export async function sendSpare(
  endpoints: Endpoints,
  { lease, turn }: { lease: bigint; turn: number },
): Promise<boolean> {
  const { all, current, connections } = endpoints;
  // The regular renewal is waiting for the current node.
  const others = all.filter((endpoint) => endpoint !== current);
  const endpoint = others[turn % others.length] ?? all[0]!;
  const call = callOf(KEY_VALUE_KEEP_ALIVE, { lease });
  try {
    if (connections.mustLogIn) await endpoints.logInAt(endpoint);
    const { error } = await endpoint.call(call, { timeoutMs: ATTEMPT_MS });
    return error === null;
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    // This may be the first call to learn that the client must log in again.
    if (hasCode(error, "AUTH_TOKEN_INVALID")) endpoints.avoid(endpoint, error);
    return false;
  }
}

/**
 * Sends further renewals of a lease while its regular renewal has no answer.
 *
 * A client can't tell a slow store from a hung node, so its renewals allow for both:
 *
 * - Over gRPC, a renewal waits until the lease ends, the node times out, or the node's heartbeats
 *   stop. If renewals were given up and repeated like other calls, a slow store would answer none
 *   in time, and get ever more of them.
 * - A _spare_ renewal gets past a hung node. It is a single attempt, at the next address in turn,
 *   and needs no search for a node. If the client must log in again, the spare renewal does that
 *   first, at the same address.
 *
 * ```text
 *   regular   ├─────────────────────── no answer ─────────
 *   spares    │                    ├── no answer ─────────
 *             │                    │      ├── ✓ renewed
 *             │◀──── patience ────▶│◀────▶│ ttl/20
 * ```
 *
 * A spare renewal follows a split, and may learn that the lease is gone. The regular renewal goes
 * on, and deals with all other errors.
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
import type { Owner } from "../databases/shard_owner.ts";
import type { Endpoints } from "../transport/endpoints.ts";
import { callOf } from "../transport/endpoint.ts";
import { errorOf } from "../transport/messages.ts";
import { ATTEMPT_MS } from "../transport/timeout.ts";

/**
 * The most spare renewals between two confirmations of a lease. They are spread over one TTL, so a
 * longer outage causes no further load.
 */
export const SPARES_MAX = 20;
/**
 * The fraction of the TTL for which the first spare renewal waits. With less than `min`, the spare
 * renewals during a short stall would keep a busy store from catching up.
 */
const PATIENCE_SHARE = { min: 0.15, max: 1 / 3 };
/**
 * A proxy in TCP mode gives all calls of a connection to one node. So if a spare renewal has no
 * answer for this time, later calls get a new connection. At the default TTL, two spare renewals
 * then share each connection.
 */
const RETIRE_MS = 900;

/** One spare renewal. @internal */
export interface Spare {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Counts the spare renewals of the lease, so that each goes to the next address. */
  readonly turn: number;
}

/** @internal */
export interface SpareRenewalsOptions extends Omit<Spare, "turn"> {
  /** See {@linkcode sendSpare}. */
  readonly send: (spare: Spare) => Promise<boolean>;
  /** Called after each success, with the time at which that spare renewal was sent. */
  readonly onRenewed: (sentMs: number) => void;
  /** Called when the store has answered LEASE_NOT_FOUND. */
  readonly onGone: (error: DkvError) => void;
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
    const { ttlMs } = this.#options;
    const patienceMs = Math.min(
      Math.max(2 * this.#roundTripMs, ttlMs * PATIENCE_SHARE.min),
      ttlMs * PATIENCE_SHARE.max,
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
    const { lease, ttlMs, send, onRenewed, onGone } = this.#options;
    const sentMs = performance.now();
    try {
      const isRenewed = await send({ lease, ttlMs, turn: this.#turn++ });
      if (isRenewed && !this.#isClosed) onRenewed(sentMs);
    } catch (error) {
      if (!hasCode(error, "LEASE_NOT_FOUND")) throw error;
      if (!this.#isClosed) onGone(error);
    }
  }
}

/**
 * Sends one spare renewal, past the client's waiting lines and its search for a node. Returns true
 * if the store has renewed the lease.
 *
 * @throws {DkvError} LEASE_NOT_FOUND
 * @internal
 */
export async function sendSpare(owner: Owner, spare: Spare): Promise<boolean> {
  try {
    const limits = { timeoutMs: spare.ttlMs };
    await owner.follow(limits, (endpoints) => attemptAt(endpoints, spare));
    return true;
  } catch (error) {
    if (error instanceof DkvError && error.code !== "LEASE_NOT_FOUND") {
      return false;
    }
    throw error;
  }
}

async function attemptAt(
  endpoints: Endpoints,
  { lease, ttlMs, turn }: Spare,
): Promise<void> {
  const { all, current, connections } = endpoints;
  // The regular renewal is waiting for the current node.
  const others = all.filter((endpoint) => endpoint !== current);
  const endpoint = others[turn % others.length] ?? all[0]!;
  const call = callOf(KEY_VALUE_KEEP_ALIVE, { lease });
  const timeoutMs = endpoint.connection.allowsLongWaits ? ttlMs : ATTEMPT_MS;
  const limits = { timeoutMs, retireAfterMs: RETIRE_MS };
  try {
    if (connections.mustLogIn) await endpoints.logInAt(endpoint);
    const { error } = await endpoint.call(call, limits);
    if (error !== null) throw errorOf(error);
  } catch (error) {
    // This may be the first call to learn that the client must log in again.
    if (hasCode(error, "AUTH_TOKEN_INVALID")) endpoints.avoid(endpoint, error);
    throw error;
  }
}

/**
 * Renews the lease to which the messages of a queue's listener are tied.
 *
 * Unlike a `Lease`, it never gives up by itself. The store's clock stands still while the store is
 * down, so the lease may well exist after a long silence, and the listener can then still complete
 * its jobs. Only the store's answer LEASE_NOT_FOUND ends the lease. While the lease is _in doubt_,
 * it may have ended, so the listener starts no handler, and aborts the signals of its running
 * handlers.
 *
 * ```text
 *             no renewal for its TTL, outages not counted
 *   renewed ────────────────────────────────────────────▶ in doubt
 *      │    ◀──────────────── a renewal ────────────────     │
 *      └───────────────▶ lost ◀── LEASE_NOT_FOUND ───────────┘
 * ```
 *
 * Refused connections count as an outage. So a listener whose connections a firewall refuses learns
 * late that it has lost its messages. The store refuses its commits all the same.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import {
  after,
  clearTimeout,
  performance,
  type Timer,
} from "../../base/time/timer.ts";
import { KEY_VALUE_KEEP_ALIVE } from "../../proto/generated/kvstore_client.ts";
import type { Owner } from "../databases/shard_owner.ts";
import { sendSpare, SpareRenewals } from "../keys/spare_renewals.ts";
import type { CallLimits } from "../transport/channel.ts";
import { closedError } from "../transport/connections.ts";
import { isJumpPending, watchJumps } from "../transport/elapsed_time.ts";
import { callOf, type Endpoint } from "../transport/endpoint.ts";
import { errorOf } from "../transport/messages.ts";
import { START_BUDGET_MS } from "./start_budget.ts";

/** How often the lease is renewed within the listener's `leaseTtlMs`. */
const RENEWALS_PER_TTL = 4;

/**
 * The TTL that the store is asked for. A listener may be blocked or cut off just before a renewal
 * is due, and must keep its messages for the whole `leaseTtlMs` from then on. Renewals are a
 * quarter of `leaseTtlMs` apart, so a third more covers that interval with a margin.
 */
export function grantedTtlMs(leaseTtlMs: number): number {
  return Math.ceil(leaseTtlMs * 4 / 3);
}

/** The largest `leaseTtlMs` for which the store accepts the result of `grantedTtlMs`. */
export const LEASE_TTL_MS_MAX = CLIENT_LIMITS.leaseTtlMsMax * 3 / 4;

export interface ListenerLeaseOptions {
  readonly id: bigint;
  /** As in `ListenOptions`. */
  readonly leaseTtlMs: number;
  /**
   * When the request that has created the lease was sent, by `performance.now()`; or the lease of
   * which a split has made this copy.
   */
  readonly since: number | ListenerLease;
  /** Called after each successful renewal. */
  readonly onRenewed: () => void;
  /** Called when the store may have ended the lease, and given its messages to others. */
  readonly onDoubt: (reason: DkvError) => void;
  /** Called when the lease has ended, or no call of the client can succeed any more. */
  readonly onLost: (reason: DkvError) => void;
}

/** All times are by `performance.now()`. */
export class ListenerLease {
  /** Why the lease may have ended; null while it certainly exists. */
  doubt: DkvError | null = null;
  readonly #owner: Owner;
  readonly #options: ListenerLeaseOptions;
  readonly #intervalMs: number;
  /** Sends further renewals, to other nodes, while a renewal has no answer. */
  readonly #spares: SpareRenewals;
  readonly #closed = new AbortController();
  readonly #dependent = { close: () => this.#lose(closedError()) };
  /** The machine may have been suspended. Only the store knows whether the lease has survived. */
  readonly #unwatchJumps = watchJumps(() => {
    this.#blockedMs = performance.now();
    void this.#renew({ waitsLong: false });
  });
  /** When the latest successful renewal was sent. */
  #confirmedMs: number;
  /** When the latest renewal began, which may still wait for a node or for its answer. */
  #sentMs: number;
  /** When the event loop was last found to have been blocked, or the wall clock to have jumped. */
  #blockedMs = -Infinity;
  /** When the lease comes into doubt. Renewals and outages move this time forward. */
  #doubtAtMs = 0;
  /** True if the latest query of the nodes has found that the store is down. */
  #isStoreDown = false;
  #isQuerying = false;
  /** False once the listener stops, which must not take as long as an outage does. */
  #outlastsOutages = true;
  #renewalTimer: Timer | undefined;
  #doubtTimer: Timer | undefined;

  constructor(owner: Owner, options: ListenerLeaseOptions) {
    this.#owner = owner;
    this.#options = options;
    this.#intervalMs = options.leaseTtlMs / RENEWALS_PER_TTL;
    const { id: lease, since, leaseTtlMs } = options;
    this.#spares = new SpareRenewals({
      lease,
      ttlMs: leaseTtlMs,
      send: (spare) => sendSpare(owner, spare),
      onRenewed: (sentMs) => this.#confirm(sentMs),
      onGone: (error) => this.#lose(error),
    });
    if (typeof since === "number") {
      this.#confirmedMs = this.#sentMs = since;
      this.#scheduleDoubt(since + grantedTtlMs(leaseTtlMs));
    } else {
      this.#confirmedMs = this.#sentMs = since.#confirmedMs;
      this.doubt = since.doubt;
      if (this.doubt === null) this.#scheduleDoubt(since.#doubtAtMs);
    }
    owner.endpoints.connections.dependents.add(this.#dependent);
    this.#scheduleRenewal();
  }

  /**
   * True if a handler may start at `nowMs`. After the event loop was blocked, a renewal must
   * succeed first. Otherwise, handlers that each block for less than the TTL could together lose
   * the lease. The same holds after a jump of the wall clock. `onRenewed` tells when to ask again.
   */
  allowsStart(nowMs: number): boolean {
    return this.doubt === null && !this.#isRenewalLate(nowMs) &&
      this.#confirmedMs >= this.#blockedMs && !isJumpPending();
  }

  /** From now on, outages count like any other silence, and a lease in doubt is lost. */
  stopOutlastingOutages(): void {
    this.#outlastsOutages = false;
    if (this.doubt !== null) this.#lose(this.doubt);
  }

  /** Stops renewing the lease, which then expires unless it is revoked. */
  close(): void {
    this.#closed.abort();
    this.#unwatchJumps();
    this.#spares.close();
    clearTimeout(this.#renewalTimer);
    clearTimeout(this.#doubtTimer);
    this.#owner.endpoints.connections.dependents.delete(this.#dependent);
  }

  /**
   * True if the next renewal is overdue by more than `START_BUDGET_MS`, the time after which an
   * iteration of the event loop starts no further handler. The loop then counts as blocked.
   */
  #isRenewalLate(nowMs: number): boolean {
    return nowMs > this.#sentMs + this.#intervalMs + START_BUDGET_MS;
  }

  /** Renewals don't wait for each other, so a renewal that is stuck in a node delays no other. */
  #scheduleRenewal(): void {
    const delayMs = this.#sentMs + this.#intervalMs - performance.now();
    this.#renewalTimer = after(delayMs, () => {
      const nowMs = performance.now();
      if (this.#isRenewalLate(nowMs)) this.#blockedMs = nowMs;
      // The lease doesn't age while the store is down, so the doubt is put off by this interval.
      if (this.#isStoreDown && this.#outlastsOutages && this.doubt === null) {
        this.#scheduleDoubt(this.#doubtAtMs + this.#intervalMs);
      }
      if (this.#confirmedMs < this.#sentMs) void this.#queryNodes();
      this.#sentMs = nowMs;
      this.#scheduleRenewal();
      void this.#renew();
    });
  }

  async #renew({ waitsLong = true } = {}): Promise<void> {
    const { signal } = this.#closed;
    this.#spares.start();
    try {
      await this.#owner.retry(
        (endpoint, limits) => this.#renewAt(endpoint, limits),
        { timeoutMs: this.#options.leaseTtlMs, waitsLong, signal },
      );
    } catch (error) {
      // After any other error, the next renewal tries again.
      if (hasCode(error, "LEASE_NOT_FOUND", "DATABASE_REPLACED")) {
        this.#lose(error);
      }
    }
  }

  /** One attempt to renew. The request leaves at once, because a handler may be about to block. */
  async #renewAt(endpoint: Endpoint, limits: CallLimits): Promise<void> {
    const { id: lease } = this.#options;
    const sentMs = performance.now();
    const call = callOf(KEY_VALUE_KEEP_ALIVE, { lease });
    const response = endpoint.call(call, limits);
    endpoint.connection.flush();
    const { error } = await response;
    if (error !== null) throw errorOf(error);
    this.#confirm(sentMs);
  }

  /** Call when the renewal that was sent at `sentMs` has succeeded. */
  #confirm(sentMs: number): void {
    const { leaseTtlMs, onRenewed } = this.#options;
    if (this.#closed.signal.aborted || sentMs < this.#confirmedMs) return;
    this.#spares.confirm(sentMs);
    this.#confirmedMs = sentMs;
    this.#isStoreDown = false;
    this.doubt = null;
    this.#scheduleDoubt(sentMs + grantedTtlMs(leaseTtlMs));
    onRenewed();
  }

  /** Finds out why a renewal has no answer: the store is down, or this program is cut off. */
  async #queryNodes(): Promise<void> {
    if (this.#isQuerying) {
      // A node is silent, so the earlier finding no longer holds.
      this.#isStoreDown = false;
      return;
    }
    const startMs = performance.now();
    this.#isQuerying = true;
    const isDown = await this.#owner.endpoints.isDown();
    this.#isQuerying = false;
    this.#isStoreDown = isDown && this.#confirmedMs < startMs;
  }

  #scheduleDoubt(atMs: number): void {
    this.#doubtAtMs = atMs;
    clearTimeout(this.#doubtTimer);
    // After the event loop was blocked, timers fire before sockets are read. The second timer gives
    // the client time to read the answers to the renewals that it has sent meanwhile.
    this.#doubtTimer = after(atMs - START_BUDGET_MS - performance.now(), () => {
      this.#doubtTimer = after(START_BUDGET_MS, () => this.#beginDoubt());
    });
  }

  #beginDoubt(): void {
    const { id, leaseTtlMs, onDoubt } = this.#options;
    const text = `Lease ${id} could not be renewed for ${leaseTtlMs} ms`;
    this.doubt = new DkvError("LEASE_NOT_FOUND", text);
    if (this.#outlastsOutages) onDoubt(this.doubt);
    else this.#lose(this.doubt);
  }

  #lose(reason: DkvError): void {
    if (this.#closed.signal.aborted) return;
    this.close();
    this.#options.onLost(reason);
  }
}

/**
 * Leases: keys that expire unless a program keeps them alive. {@linkcode Lease} renews itself.
 *
 * ```text
 *   granted ───── renewed ───── renewed ─ ─ ─ ✗ ─ ─ ─ ✗ ─ ─ ─ ┐
 *      │◀─ ttl/3 ─▶│               │◀──────── ttl ───────────▶│ lost
 * ```
 *
 * A lease counts as lost one TTL after the last successful renewal was sent, so the program notices
 * before the cluster deletes the keys. A suspended program can't notice, which is why locks and
 * elections have fencing tokens.
 *
 * @module
 */

import { DkvError, hasCode } from "../base/errors.ts";
import { after, TIMER_MS_MAX } from "../base/timer.ts";
import {
  KEY_VALUE_KEEP_ALIVE,
  KEY_VALUE_REVOKE,
} from "../proto/generated/kvstore_client.ts";
import { CALL_OPTIONS, type CallOptions, checkOptions } from "./arguments.ts";
import { closedError } from "./connections.ts";
import { callOf, type Endpoints } from "./endpoints.ts";
import { errorOf } from "./messages.ts";

/** Options of {@linkcode Client.grant}. */
export interface GrantOptions extends CallOptions {
  /** Milliseconds until the lease expires unless it is renewed; at least 1000. */
  readonly ttlMs: number;
  /** The id of the new lease. Default: a random id. */
  readonly lease?: bigint;
}

/** Options of {@linkcode Client.lease}. */
export interface LeaseOptions extends CallOptions {
  /** Milliseconds until the lease expires after this program crashes; at least 1000. */
  readonly ttlMs: number;
}

/** The state of a lease, as {@linkcode Client.timeToLive} returns it. */
export interface LeaseStatus {
  /** The id of the lease. */
  readonly lease: bigint;
  /** The time to live it was granted with, in milliseconds. */
  readonly ttlMs: number;
  /** Milliseconds until it expires, unless it is renewed. */
  readonly remainingMs: number;
  /** The attached keys; empty unless the call asked for them. */
  readonly keys: readonly Uint8Array[];
}

/**
 * How a {@linkcode Lease} reaches the cluster.
 *
 * @internal
 */
export interface LeaseCallbacks {
  keepAlive(lease: bigint, options: CallOptions): Promise<unknown>;
  revoke(lease: bigint, options: CallOptions): Promise<void>;
  /** Called when the lease stops renewing itself. */
  ended(): void;
}

/** A lease is renewed after this share of its TTL. */
const RENEW_SHARE = 1 / 3;
/** Pause after a failed renewal. */
const RETRY_MS = 100;

/**
 * A lease that renews itself until you revoke it. `Client.lease` creates one.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const lease = await kv.lease({ ttlMs: 10_000 });
 * lease.signal.addEventListener("abort", () => console.log("lost:", lease.signal.reason));
 * await kv.put("workers/7", "busy", { lease: lease.id });
 * await lease.revoke(); // Deletes the key, too.
 * ```
 */
export class Lease implements AsyncDisposable {
  /** The id to attach keys with: `kv.put(key, value, { lease: lease.id })`. */
  readonly id: bigint;
  /** Milliseconds until the lease expires if this program stops renewing it. */
  readonly ttlMs: number;
  readonly #callbacks: LeaseCallbacks;
  readonly #lost = new AbortController();
  #renewal: ReturnType<typeof setTimeout> | undefined;
  #expiry: ReturnType<typeof setTimeout> | undefined;
  /** By `performance.now()`; moved forward by each renewal. */
  #expiresMs = 0;
  #isRevoked = false;

  /**
   * Use `Client.lease`. `sentMs` is the time at which the grant was sent, by `performance.now()`.
   *
   * @internal
   */
  constructor(
    callbacks: LeaseCallbacks,
    lease: { id: bigint; ttlMs: number; sentMs: number },
  ) {
    this.#callbacks = callbacks;
    this.id = lease.id;
    this.ttlMs = lease.ttlMs;
    this.#renewed(lease.sentMs);
  }

  /**
   * Aborted when the lease and its keys are lost: another program revoked it, or it could not be
   * renewed for `ttlMs`. The reason is a {@linkcode DkvError} `LEASE_NOT_FOUND`, or `CANCELLED` if
   * the client was closed. `revoke` does not abort it.
   */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /**
   * Ends the lease and deletes its keys, in one revision. Does nothing if the lease is already
   * revoked or lost. If the call fails, you can repeat it, or let the lease expire.
   */
  async revoke(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    if (this.#isRevoked) return;
    this.#isRevoked = true;
    this.#stop();
    if (this.signal.aborted) return;
    try {
      await this.#callbacks.revoke(this.id, options);
    } catch (error) {
      if (hasCode(error, "LEASE_NOT_FOUND")) return;
      this.#isRevoked = false;
      throw error;
    }
  }

  /**
   * Stops renewing the lease and aborts its signal. The lease may still exist in the cluster.
   *
   * @internal
   */
  fail(reason: unknown): void {
    this.#stop();
    if (!this.#isRevoked && !this.signal.aborted) this.#lost.abort(reason);
  }

  /** Calls {@linkcode Lease.revoke}, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.revoke();
  }

  #renewed(sentMs: number): void {
    this.#expiresMs = sentMs + this.ttlMs;
    this.#renewIn(this.ttlMs * RENEW_SHARE);
    clearTimeout(this.#expiry);
    this.#expiry = after(this.#expiresMs - performance.now(), () => {
      const text = `Lease ${this.id} could not be renewed for ${this.ttlMs} ms`;
      this.fail(new DkvError("LEASE_NOT_FOUND", text));
    });
  }

  #renewIn(delayMs: number): void {
    clearTimeout(this.#renewal);
    this.#renewal = setTimeout(
      () => void this.#renew(),
      Math.min(delayMs, TIMER_MS_MAX),
    );
  }

  async #renew(): Promise<void> {
    const sentMs = performance.now();
    try {
      const timeoutMs = Math.max(1, this.#expiresMs - sentMs);
      await this.#callbacks.keepAlive(this.id, { timeoutMs });
      if (!this.#isRevoked && !this.signal.aborted) this.#renewed(sentMs);
    } catch (error) {
      if (this.#isRevoked || this.signal.aborted) return;
      if (hasCode(error, "LEASE_NOT_FOUND", "CANCELLED")) this.fail(error);
      else this.#renewIn(RETRY_MS); // Until the timer `#expiry` fires.
    }
  }

  #stop(): void {
    clearTimeout(this.#renewal);
    clearTimeout(this.#expiry);
    this.#callbacks.ended();
  }
}

/**
 * Keeps renewing a lease that was granted or renewed by a call at `sentMs`, until it ends or the client is closed.
 *
 * @internal
 */
export function renewing(
  endpoints: Endpoints,
  granted: { id: bigint; ttlMs: number; sentMs: number },
): Lease {
  const { dependents } = endpoints.connections;
  const dependent = { close: () => lease.fail(closedError()) };
  const lease = new Lease({
    keepAlive: (lease, options) => keepAlive(endpoints, lease, options),
    revoke: (lease, options) => revoke(endpoints, lease, options),
    ended: () => dependents.delete(dependent),
  }, granted);
  dependents.add(dependent);
  return lease;
}

/** @internal */
export async function revoke(
  endpoints: Endpoints,
  lease: bigint,
  options: CallOptions,
): Promise<void> {
  const write = { ...options, write: true };
  await endpoints.call(KEY_VALUE_REVOKE, { lease }, write);
}

/** @internal */
export function keepAlive(
  endpoints: Endpoints,
  lease: bigint,
  options: CallOptions,
): Promise<{ ttlMs: number }> {
  const call = callOf(KEY_VALUE_KEEP_ALIVE, { lease });
  return endpoints.retry(async (endpoint, attempt) => {
    const { ttlMs, error } = await endpoint.call(call, attempt);
    if (error !== null) throw errorOf(error);
    return { ttlMs };
  }, { ...options, write: true });
}

/**
 * A random positive id.
 *
 * @internal
 */
export function randomLeaseId(): bigint {
  const [bits = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  return (bits >> 1n) | 1n;
}

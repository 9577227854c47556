/**
 * Leases: keys that expire unless a program keeps them alive. {@linkcode Lease} renews itself.
 *
 * Only the store ends a plain lease. The store keeps leases through an outage, so the client goes
 * on renewing. The lease of a lock or an election also has a _local deadline_:
 *
 * ```text
 *   granted ───── renewed ───── renewed ─ ─ ─ ✗ ─ ─ ─ ✗ ─ ─ ─ ┐
 *      │◀─ ttl/3 ─▶│               │◀──────── ttl ───────────▶│ lost
 * ```
 *
 * It counts as lost one TTL after the last successful renewal was sent, so the program notices
 * before the cluster deletes the keys. A suspended program can't notice, which is why locks and
 * elections have fencing tokens. When the wall clock jumps ahead, as it does after a suspension of
 * the machine, the lease is renewed at once, and the cluster's answer tells whether it is lost.
 *
 * @module
 */

import { DkvError, hasCode, lastFailureOf } from "../../base/errors.ts";
import {
  after,
  clearTimeout,
  performance,
  setTimeout,
  type Timer,
  TIMER_MS_MAX,
} from "../../base/time/timer.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
} from "../calls/arguments.ts";
import { watchJumps } from "../transport/elapsed_time.ts";
import { Condition } from "../waiting/condition.ts";
import { backoffMs, isAnswer } from "../transport/retry.ts";
import type { RetryOptions } from "../transport/endpoints.ts";
import { closedError, type Connections } from "../transport/connections.ts";
import { type Spare, SpareRenewals } from "./spare_renewals.ts";
import { inPresentContext } from "../transport/runtime.ts";
import { continued } from "../transport/timeout.ts";

/** Options of {@linkcode Client.lease}. */
export interface LeaseOptions extends CallOptions {
  /**
   * Milliseconds until the lease expires if it isn't renewed, for example after a crash. The
   * minimum is 1000.
   */
  readonly ttlMs: number;
}

/** Options of {@linkcode LowLevel.grant}. */
export interface GrantOptions extends LeaseOptions {
  /** The id of the new lease. Default: a random id. */
  readonly lease?: bigint;
}

/** The state of a lease, as {@linkcode LowLevel.timeToLive} returns it. */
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

/** The calls that a {@linkcode Lease} makes. @internal */
export interface Renewals {
  keepAlive(lease: bigint, options: RetryOptions): Promise<unknown>;
  /** Makes one further attempt while a renewal has no answer (`spare_renewals.ts`). */
  sendSpare(spare: Spare): Promise<boolean>;
  revoke(lease: bigint, options: RetryOptions): Promise<void>;
}

/** A lease is renewed when this fraction of its TTL has passed, which leaves time for retries. */
const RENEW_SHARE = 1 / 3;

/**
 * A lease that renews itself until you revoke it. `Client.lease` creates one.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const lease = await kv.lease({ ttlMs: 10_000 });
 * lease.signal.addEventListener("abort", () => console.log("lost:", lease.signal.reason));
 * await kv.put("workers/7", "busy", { lease: lease.id });
 * await lease.revoke(); // Deletes the key, too.
 * await kv.close();
 * ```
 */
export class Lease implements AsyncDisposable {
  /** The id to attach keys with: `kv.put(key, value, { lease: lease.id })`. */
  readonly id: bigint;
  /** Milliseconds until the lease expires if this program stops renewing it. */
  readonly ttlMs: number;
  readonly #calls: Renewals;
  readonly #dependents: Connections["dependents"];
  readonly #dependent = { close: () => this.fail(closedError()) };
  readonly #lost = new AbortController();
  /** Calls the listeners of `signal`, in the async context of the call that has made the lease. */
  readonly #abort = inPresentContext((why: unknown) => this.#lost.abort(why));
  readonly #spares: SpareRenewals;
  readonly #renewals = new Condition();
  /**
   * Aborted when the store says that the lease and its keys are gone, or has refused to renew it
   * for `ttlMs`. A program that is cut off from the cluster learns that only when it is back; use a
   * lock for work that must stop in time. The reason is a {@linkcode DkvError} `LEASE_NOT_FOUND`,
   * or `CANCELLED` if the client was closed. `revoke` does not abort it.
   */
  readonly signal: AbortSignal = this.#lost.signal;
  /** The number of renewals that have failed in a row. */
  #failures = 0;
  /** Since when the store has refused every renewal; Infinity if it has not refused the last. */
  #refusedMs = Infinity;
  #renewal: Timer | undefined;
  #expiry: Timer | undefined;
  #hasLocalDeadline = false;
  /** The earliest time at which the store may let the lease expire, by `performance.now()`. */
  #expiresMs = 0;
  /** After a suspension, a silent connection is probably dead. */
  readonly #unwatchJumps = watchJumps(() =>
    void this.#renew({ waitsLong: false })
  );
  #isRevoked = false;
  /**
   * False for good once the lease is lost or `revoke` was called, even if that call has failed. A
   * renewal that was in flight would otherwise start the next, and keep a released lock forever.
   */
  #isRenewing = true;

  /**
   * Use `Client.lease`. `sentMs` is the time at which the grant was sent, by `performance.now()`.
   *
   * @internal
   */
  constructor(
    calls: Renewals,
    lease: { id: bigint; ttlMs: number; sentMs: number },
    { dependents }: Pick<Connections, "dependents">,
  ) {
    this.#calls = calls;
    this.#dependents = dependents.add(this.#dependent);
    this.id = lease.id;
    this.ttlMs = lease.ttlMs;
    this.#spares = new SpareRenewals({
      lease: lease.id,
      ttlMs: lease.ttlMs,
      send: (spare) => calls.sendSpare(spare),
      onRenewed: (sentMs) => this.#renewed(sentMs),
      onGone: (error) => this.fail(error),
    });
    this.#renewed(lease.sentMs);
  }

  /**
   * Ends the lease and deletes its keys, in one revision if they fit into a transaction. Does
   * nothing if the lease is already revoked or lost. If the call fails, you can repeat it, or let
   * the lease expire.
   *
   * Keys that don't fit are deleted in small batches, and the locks of the lease are released last.
   * The same holds when a lease expires.
   */
  async revoke(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    await this.end(options);
  }

  /**
   * Like {@linkcode revoke}, with the options of the client's own calls.
   *
   * @internal
   */
  async end(options: RetryOptions): Promise<void> {
    if (this.#isRevoked) return;
    this.#isRevoked = true;
    this.#stop();
    if (this.signal.aborted) return;
    try {
      // If an overloaded client refused this, a lock would stay taken until its lease expires.
      await this.#calls.revoke(this.id, continued(options));
    } catch (error) {
      if (
        hasCode(lastFailureOf(error), "LEASE_NOT_FOUND", "DATABASE_REPLACED")
      ) return;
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
    if (!this.#isRevoked && !this.signal.aborted) this.#abort(reason);
  }

  /**
   * From now on, the lease counts as lost as soon as the store may have let it expire. Without
   * that, the holder of a lock that is cut off would go on beside the next holder.
   *
   * @internal
   */
  useLocalDeadline(): void {
    this.#hasLocalDeadline = true;
    if (this.#isRenewing) this.#setExpiry();
  }

  /**
   * Resolves once more than half of the TTL is left, which is usually at once. A lease that was
   * granted or renewed across an outage may be about to be lost. If the lease is lost, the promise
   * stays pending.
   *
   * @internal
   */
  untilFresh(): Promise<void> {
    return this.#renewals.until(() =>
      this.#expiresMs - performance.now() > this.ttlMs / 2
    );
  }

  /** Calls {@linkcode Lease.revoke}, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.revoke();
  }

  /** True if a renewal that was sent after `sentMs` has already succeeded. */
  #isOvertaken(sentMs: number): boolean {
    return sentMs + this.ttlMs < this.#expiresMs;
  }

  #renewed(sentMs: number): void {
    if (this.#isOvertaken(sentMs)) return;
    this.#expiresMs = sentMs + this.ttlMs;
    this.#spares.confirm(sentMs);
    this.#failures = 0;
    this.#refusedMs = Infinity;
    this.#renewals.notify();
    const dueMs = sentMs + this.ttlMs * RENEW_SHARE;
    this.#renewIn(Math.max(0, dueMs - performance.now()));
    if (this.#hasLocalDeadline) this.#setExpiry();
  }

  #setExpiry(): void {
    clearTimeout(this.#expiry);
    this.#expiry = after(this.#expiresMs - performance.now(), () => {
      const text = `Lease ${this.id} could not be renewed for ${this.ttlMs} ms`;
      this.fail(new DkvError("LEASE_NOT_FOUND", text));
    });
  }

  #renewIn(delayMs: number): void {
    clearTimeout(this.#renewal);
    const ms = Math.min(delayMs, TIMER_MS_MAX);
    this.#renewal = setTimeout(() => void this.#renew(), ms);
  }

  async #renew({ waitsLong = true } = {}): Promise<void> {
    const sentMs = performance.now();
    this.#spares.start();
    try {
      const timeoutMs = this.#hasLocalDeadline
        ? Math.max(1, this.#expiresMs - sentMs)
        : this.ttlMs;
      await this.#calls.keepAlive(this.id, { timeoutMs, waitsLong });
      if (this.#isRenewing) this.#renewed(sentMs);
    } catch (error) {
      if (!this.#isRenewing) return;
      if (hasCode(error, "LEASE_NOT_FOUND", "CANCELLED")) {
        return this.fail(error);
      }
      if (this.#isOvertaken(sentMs)) return;
      // A store that refuses the renewals, say of a deleted user, never says that the lease is
      // gone.
      const failure = lastFailureOf(error);
      this.#refusedMs = isAnswer(failure) || hasCode(failure, "AUTH_FAILED")
        ? Math.min(this.#refusedMs, sentMs)
        : Infinity;
      const isRefused = sentMs - this.#refusedMs >= this.ttlMs;
      if (isRefused || hasCode(error, "DATABASE_REPLACED")) {
        const text = `Lease ${this.id} is gone: ${(error as DkvError).message}`;
        return this.fail(
          new DkvError("LEASE_NOT_FOUND", text, { cause: error }),
        );
      }
      this.#renewIn(backoffMs(++this.#failures, { random: Math.random() }));
    }
  }

  #stop(): void {
    this.#isRenewing = false;
    this.#unwatchJumps();
    this.#spares.close();
    clearTimeout(this.#renewal);
    clearTimeout(this.#expiry);
    this.#dependents.delete(this.#dependent);
  }
}

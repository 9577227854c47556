/**
 * The queue behind locks and elections, built like etcd's `client/v3/concurrency`: the oldest
 * candidate holds the lock, or leads.
 *
 * ```text
 *   jobs/nightly/00c1…   created at revision 40   holds the lock
 *   jobs/nightly/7f02…   created at revision 43   watches the key created at 40
 *   jobs/nightly/1b9e…   created at revision 51   watches the key created at 43
 * ```
 *
 * Each candidate has one key, named after its lease and attached to it. It watches only the key
 * before its own, so a release wakes one candidate, not all of them. The revision that created the
 * key is the fencing token: it increases from holder to holder, and a transaction that compares it
 * fails once the holder has lost the lock.
 *
 * Other keys with the prefix aren't candidates: data, the candidates of a longer name, and imported keys
 * without a lease.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { after } from "../../base/timer.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "../arguments.ts";
import type { Value } from "../keys.ts";
import type { Lease } from "../lease.ts";
import { type Compare, withFullKey } from "../operation.ts";
import type { Entry } from "../result.ts";
import type { CandidateStore } from "./store.ts";

/** Options for waiting for a lock or an election. */
export interface WaitOptions {
  /**
   * Milliseconds after which the lock or leadership passes to the next candidate if its holder
   * crashes or is disconnected. Default: 10,000; at least 1000.
   */
  readonly ttlMs?: number;
  /** Stop waiting after this many milliseconds, with `DEADLINE_EXCEEDED`. Default: never. */
  readonly waitMs?: number;
  /** Aborts the wait: the call rejects with the signal's reason. */
  readonly signal?: AbortSignal;
}

/** @internal */
export const WAIT_OPTIONS = {
  ttlMs: "number",
  waitMs: "number",
  signal: "signal",
} as const satisfies OptionKinds<WaitOptions>;

/** The queue to enter, and how. */
interface CandidateOptions extends WaitOptions {
  /** The name of the lock or election. The keys of its candidates are `name/…`. */
  readonly name: string;
  /** The value of the candidate's key, for others to read. */
  readonly value: Value;
}

const TTL_MS = 10_000;

/** Ends an attempt that doesn't wait for other candidates. */
class TakenError extends Error {}

/** The error of a candidate that failed to leave the queue, and delays others until its lease expires. */
class StillQueuedError extends DkvError {
  override get noEffect(): boolean {
    return false;
  }
}

/** One candidate in the queue. */
export class Candidate {
  readonly key: string;
  /** The fencing token: the revision that created the key. */
  readonly token: number;
  readonly #store: CandidateStore;
  readonly #name: string;
  readonly #lease: Lease;
  readonly #deleted = new AbortController();
  /** Aborted by {@linkcode leave}; ends the watch on the candidate's own key. */
  readonly #left = new AbortController();
  readonly #signal: AbortSignal;

  private constructor(
    store: CandidateStore,
    { name, lease, key, token }: {
      name: string;
      lease: Lease;
      key: string;
      token: number;
    },
  ) {
    this.#store = store;
    this.#name = name;
    this.#lease = lease;
    this.key = key;
    this.token = token;
    this.#signal = AbortSignal.any([lease.signal, this.#deleted.signal]);
  }

  /**
   * Enters the queue with a new lease, and resolves when this candidate is first.
   *
   * @throws the reason of the signal; {@linkcode DkvError} DEADLINE_EXCEEDED after `waitMs`,
   * LEASE_NOT_FOUND if the place in the queue was lost.
   */
  static async win(
    store: CandidateStore,
    { name, value, ttlMs = TTL_MS, waitMs = Infinity, signal }:
      CandidateOptions,
  ): Promise<Candidate> {
    const late = new AbortController();
    const timer = after(waitMs, () => {
      const text = `${name} was not free within ${waitMs} ms`;
      late.abort(new DkvError("DEADLINE_EXCEEDED", text));
    });
    const either = signal === undefined
      ? late.signal
      : AbortSignal.any([signal, late.signal]);
    try {
      const lease = await store.lease({ ttlMs, signal: either });
      return await Candidate.#enter(store, {
        name,
        value,
        lease,
        signal: either,
        waits: true,
      });
    } catch (error) {
      if (error instanceof StillQueuedError && !signal?.aborted) throw error;
      // Not OutcomeUnknownError: if the put took effect, the key is deleted with its lease.
      throw either.aborted ? either.reason : error;
    } finally {
      clearTimeout(timer);
    }
  }

  /** Like {@linkcode win}, but returns null instead of waiting for other candidates. */
  static async tryWin(
    store: CandidateStore,
    options: Omit<CandidateOptions, "waitMs">,
  ): Promise<Candidate | null> {
    const { name, value, ttlMs = TTL_MS } = options;
    const { signal = new AbortController().signal } = options;
    // Entering and leaving the queue would notify every program that watches it.
    if (await hasCandidate(store, { name, signal })) return null;
    const lease = await store.lease({ ttlMs, signal });
    try {
      return await Candidate.#enter(store, {
        name,
        value,
        lease,
        signal,
        waits: false,
      });
    } catch (error) {
      if (error instanceof TakenError) return null;
      throw error;
    }
  }

  /**
   * Creates the key and waits until it is the oldest. Revokes the lease if that fails.
   *
   * @throws {TakenError} if it isn't the oldest, and `waits` is false.
   */
  static async #enter(
    store: CandidateStore,
    { name, value, lease, signal, waits }: {
      name: string;
      value: Value;
      lease: Lease;
      signal: AbortSignal;
      waits: boolean;
    },
  ): Promise<Candidate> {
    try {
      const key = prefixOf(name) + lease.id.toString(16).padStart(16, "0");
      const { revision } = await store.transact({
        then: [{ type: "put", key, value, lease: lease.id }],
      }, { signal: AbortSignal.any([lease.signal, signal]) });
      const candidate = new Candidate(store, {
        name,
        lease,
        key,
        token: revision,
      });
      await candidate.#first(signal, waits);
      return candidate;
    } catch (error) {
      const hasLeft = await revokeAfter(error, lease);
      const cause = AbortSignal.any([signal, lease.signal]).reason ?? error;
      if (!hasLeft && cause instanceof DkvError) {
        throw new StillQueuedError(cause.code, cause.message, { cause });
      }
      // Here, too, the outcome of the put doesn't matter once the lease is lost.
      throw lease.signal.aborted && !signal.aborted
        ? lease.signal.reason
        : error;
    }
  }

  /** Aborted when the lease is lost or the key was deleted. */
  get signal(): AbortSignal {
    return this.#signal;
  }

  /** A comparison that holds as long as the candidate's key exists. */
  get guard(): Compare {
    return withFullKey(this.#store.fullKey(this.key), this.token);
  }

  /** The lease that the candidate's key is attached to. */
  get lease(): bigint {
    return this.#lease.id;
  }

  /** Leaves the queue by revoking the lease. */
  async leave(options: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    this.#left.abort();
    await this.#lease.revoke(options);
  }

  async #first(signal: AbortSignal, waits: boolean): Promise<void> {
    const either = AbortSignal.any([this.signal, signal]);
    while (true) {
      const predecessor = await this.#predecessor(either);
      if (predecessor === null) break;
      if (!waits) throw new TakenError();
      await deleted(this.#store, predecessor, either);
    }
    void this.#watchOwnKey();
  }

  /** The candidate directly before this candidate; null if this candidate is first. */
  async #predecessor(signal: AbortSignal): Promise<Entry | null> {
    let predecessor: Entry | null = null;
    let exists = false;
    const keys = { prefix: prefixOf(this.#name), keysOnly: true, signal };
    for await (const entry of this.#store.list(keys)) {
      if (!isCandidate(entry, this.#name)) continue;
      const { createRevision } = entry;
      if (createRevision === this.token) exists = true;
      if (createRevision >= this.token) continue;
      if (
        predecessor === null || createRevision > predecessor.createRevision
      ) {
        predecessor = entry;
      }
    }
    if (!exists) throw this.#lost();
    return predecessor;
  }

  /** Aborts the signal if the candidate's key is deleted. */
  async #watchOwnKey(): Promise<void> {
    const own = { key: this.key, createRevision: this.token };
    const signal = AbortSignal.any([this.signal, this.#left.signal]);
    try {
      await deleted(this.#store, own, signal);
      this.#deleted.abort(this.#lost());
    } catch (error) {
      // The watch failed, for example because the client was closed, so a loss would go unnoticed.
      if (!signal.aborted) this.#deleted.abort(error);
    }
  }

  #lost(): DkvError {
    return new DkvError(
      "LEASE_NOT_FOUND",
      `The place in the queue for ${this.#name} was lost: its key ${this.key} was deleted`,
    );
  }
}

/** What a held {@linkcode Lock} and a {@linkcode Leadership} have in common. */
export abstract class Holding implements AsyncDisposable {
  /** The name of the lock or election. */
  readonly name: string;
  readonly #candidate: Candidate;

  /**
   * Use `Client.lock` or `Election.campaign`.
   *
   * @internal
   */
  constructor(name: string, candidate: Candidate) {
    this.name = name;
    this.#candidate = candidate;
  }

  /**
   * The fencing token: greater than the token of every earlier holder. Pass it to systems outside the
   * store, and have them refuse requests with a smaller token than the largest they have seen.
   */
  get token(): number {
    return this.#candidate.token;
  }

  /** The key that represents the holder in the store. */
  get key(): string {
    return this.#candidate.key;
  }

  /** The id of the lease that the holder's key is attached to. */
  get lease(): bigint {
    return this.#candidate.lease;
  }

  /**
   * Aborted when the lock or leadership is lost, because its lease could not be renewed or its key
   * was deleted. Stop the work that depends on it. `release` and `resign` do not abort it.
   */
  get signal(): AbortSignal {
    return this.#candidate.signal;
  }

  /**
   * A comparison for transactions: it holds as long as the lock or leadership does. A transaction
   * with this guard changes nothing after the loss, however late it arrives.
   */
  get guard(): Compare {
    return this.#candidate.guard;
  }

  /** Releases the lock or resigns, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }

  /** @internal */
  protected async leave(options: CallOptions = {}): Promise<void> {
    await this.#candidate.leave(options);
  }
}

/** The prefix of the keys of a queue. */
export function prefixOf(name: string): string {
  return `${name}/`;
}

/** True for a key that is named after its own lease. etcd's clients write no leading zeros. */
export function isCandidate({ key, lease }: Entry, name: string): boolean {
  const id = key.slice(prefixOf(name).length).replace(/^0+/, "");
  return lease !== 0n && id === lease.toString(16);
}

async function hasCandidate(
  store: CandidateStore,
  { name, signal }: { name: string; signal: AbortSignal },
): Promise<boolean> {
  const keys = { prefix: prefixOf(name), keysOnly: true, signal };
  for await (const entry of store.list(keys)) {
    if (isCandidate(entry, name)) return true;
  }
  return false;
}

/** Resolves when the key that was created at this revision no longer exists. */
async function deleted(
  store: CandidateStore,
  { key, createRevision }: Pick<Entry, "key" | "createRevision">,
  signal: AbortSignal,
): Promise<void> {
  while (true) {
    const watch = store.watch({ key, noPuts: true, signal });
    try {
      // The watch must be open before the read, so that no deletion between the two is missed.
      await watch.started();
      const entry = await store.get(key, { signal });
      if (entry?.createRevision !== createRevision) return;
      await watch.next();
      return;
    } catch (error) {
      // The watch was interrupted for so long that its history was compacted: start again.
      if (!hasCode(error, "REVISION_COMPACTED")) throw error;
    } finally {
      await watch.return();
    }
  }
}

/** Bounds how long a call that was aborted still takes. */
const REVOKE_MS = 1000;

/**
 * Revokes the lease of a candidate that failed with `error`. If that fails as well, the lease
 * expires on its own, so the caller only reports the first error. Returns false in that case.
 */
async function revokeAfter(error: unknown, lease: Lease): Promise<boolean> {
  try {
    await lease.revoke({ timeoutMs: REVOKE_MS });
    // A closed client revokes nothing.
    return !hasCode(lease.signal.reason, "CANCELLED");
  } catch (second) {
    if (second instanceof DkvError) return false;
    throw new AggregateError([error, second]);
  }
}

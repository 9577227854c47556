/**
 * A candidate for a lock or an election. The nodes keep the queue and wait in it (`service/locks.ts`). The
 * candidate keeps its lease alive, and notices when it has lost the lock.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { after } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "../arguments.ts";
import { isTransient } from "../endpoints.ts";
import { holderName } from "../runtime.ts";
import type { Key, Target, Value } from "../keys.ts";
import type { Lease, LeaseOptions } from "../lease.ts";
import type { ListOptions } from "../list.ts";
import {
  type Compare,
  type Transaction,
  type TransactResult,
  withFullKey,
} from "../operation.ts";
import type { Entry } from "../result.ts";
import type { Watch, WatchOptions } from "../watch.ts";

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

/** The methods of `Keyspace` that candidates need. `Keyspace` imports this module, so this module can't import it. */
export interface CandidateStore {
  fullKey(key: Key): Key;
  get(key: Key, options?: CallOptions): Promise<Entry | null>;
  list(options: ListOptions): AsyncIterable<Entry>;
  transact(
    transaction: Transaction,
    options?: CallOptions,
  ): Promise<TransactResult>;
  watch(options: Target & WatchOptions): Watch;
  lease(options: LeaseOptions): Promise<Lease>;
}

/** A lock or an election, as its candidates reach it. */
export interface Contest {
  readonly name: string;
  /** The keys of its candidates. */
  readonly candidates: CandidateStore;
  lock(
    request: Omit<api.LockRequest, "name">,
    options: CallOptions,
  ): Promise<api.LockResponse>;
}

interface CandidateOptions extends WaitOptions {
  /** The value of the candidate's key, for others to read. Default: empty. */
  readonly value?: Value;
}

const TTL_MS = 10_000;
/** A node responds after half of this time, so a node that is silent for longer has failed. */
const CALL_MS = 6000;

/** The error of a candidate that failed to leave the queue, and delays others until its lease expires. */
class StillQueuedError extends DkvError {
  override get noEffect(): boolean {
    return false;
  }
}

/** One candidate in the queue. */
export interface Candidate {
  readonly contest: Contest;
  readonly lease: Lease;
  /** Its key in the store, with all prefixes. */
  readonly key: Uint8Array;
  /** The fencing token: the revision that created the key. */
  readonly token: number;
}

/**
 * Enters the queue with a new lease, and resolves when this candidate is first.
 *
 * @throws the reason of the signal; {@linkcode DkvError} DEADLINE_EXCEEDED after `waitMs`,
 * LEASE_NOT_FOUND if the place in the queue was lost.
 */
export async function win(
  contest: Contest,
  options: CandidateOptions,
): Promise<Candidate> {
  const { name } = contest;
  const { waitMs = Infinity, signal } = options;
  const late = new AbortController();
  const timer = after(waitMs, () => {
    const text = `${name} was not free within ${waitMs} ms`;
    late.abort(new DkvError("DEADLINE_EXCEEDED", text));
  });
  const either = signal ? AbortSignal.any([signal, late.signal]) : late.signal;
  try {
    return (await enter(contest, {
      ...options,
      signal: either,
      ifFree: false,
    }))!;
  } catch (error) {
    if (error instanceof StillQueuedError && !signal?.aborted) throw error;
    // Not OutcomeUnknownError: a lease without a key expires unnoticed.
    throw either.aborted ? either.reason : error;
  } finally {
    clearTimeout(timer);
  }
}

/** Like {@linkcode win}, but returns null instead of waiting for other candidates. */
export function tryWin(
  contest: Contest,
  options: Omit<CandidateOptions, "waitMs">,
): Promise<Candidate | null> {
  const { signal = new AbortController().signal } = options;
  return enter(contest, { ...options, signal, ifFree: true });
}

/** Creates a lease, and waits with it for the lock. Revokes the lease unless it gets the lock. */
async function enter(
  contest: Contest,
  options: CandidateOptions & { signal: AbortSignal; ifFree: boolean },
): Promise<Candidate | null> {
  const { value = "", ttlMs = TTL_MS, signal, ifFree } = options;
  const lease = await contest.candidates.lease({ ttlMs, signal });
  const either = AbortSignal.any([signal, lease.signal]);
  const request = { lease: lease.id, holder: holderName(), value, ifFree };
  try {
    for (let revision = 0;;) {
      const place = await contest.lock({ ...request, revision }, {
        timeoutMs: CALL_MS,
        signal: either,
      }).catch((error) =>
        either.aborted ? Promise.reject(error) : outlast(error)
      );
      if (place === null) continue;
      ({ revision } = place);
      if (place.isHeld) {
        return { contest, lease, key: place.key, token: revision };
      }
      if (revision === 0) break;
    }
  } catch (error) {
    const cause = either.reason ?? error;
    const hasLeft = await revoke(lease);
    if (hasLeft || !(cause instanceof DkvError)) throw cause;
    throw new StillQueuedError(cause.code, cause.message, { cause });
  }
  await revoke(lease);
  return null;
}

/** A candidate outlasts an outage for as long as its lease does. Throws any other error again. */
function outlast(error: unknown): null {
  if (!(error instanceof DkvError)) throw error;
  if (isTransient(error) || error.code === "DEADLINE_EXCEEDED") return null;
  throw error;
}

/** What a held {@linkcode Lock} and a {@linkcode Leadership} have in common. */
export abstract class Holding implements AsyncDisposable {
  /** The name of the lock or election. */
  readonly name: string;
  readonly #candidate: Candidate;
  readonly #deleted = new AbortController();
  /** Aborted by {@linkcode leave}; ends the watch on the holder's key. */
  readonly #left = new AbortController();
  readonly #signal: AbortSignal;

  /**
   * Use `Client.lock` or `Election.campaign`.
   *
   * @internal
   */
  constructor(candidate: Candidate) {
    this.name = candidate.contest.name;
    this.#candidate = candidate;
    this.#signal = AbortSignal.any([
      candidate.lease.signal,
      this.#deleted.signal,
    ]);
    void this.#watchOwnKey();
  }

  /**
   * The fencing token: greater than the token of every earlier holder. Pass it to systems outside the
   * store, and have them refuse requests with a smaller token than the largest they have seen.
   */
  get token(): number {
    return this.#candidate.token;
  }

  /** The id of the holder's lease. Revoking it ends the lock or leadership. */
  get lease(): bigint {
    return this.#candidate.lease.id;
  }

  /**
   * Aborted when the lock or leadership is lost, because its lease could not be renewed or was
   * revoked. Stop the work that depends on it. `release` and `resign` do not abort it.
   */
  get signal(): AbortSignal {
    return this.#signal;
  }

  /**
   * A comparison for transactions: it holds as long as the lock or leadership does. A transaction
   * with this guard changes nothing after the loss, however late it arrives.
   */
  get guard(): Compare {
    return withFullKey(this.#candidate.key, this.token);
  }

  /** Releases the lock or resigns, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }

  /** @internal */
  protected async leave(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    this.#left.abort();
    await this.#candidate.lease.revoke(options);
  }

  /** Aborts the signal at once when somebody revokes the lease, not only at its next renewal. */
  async #watchOwnKey(): Promise<void> {
    const signal = AbortSignal.any([this.signal, this.#left.signal]);
    try {
      await deleted(this.#candidate, signal);
      const text = `${this.name} was lost: its lease ${this.lease} has ended`;
      this.#deleted.abort(new DkvError("LEASE_NOT_FOUND", text));
    } catch (error) {
      // The watch failed, for example because the client was closed, so a loss would go unnoticed.
      if (!signal.aborted) this.#deleted.abort(error);
    }
  }
}

/** The key of a candidate among the keys of its contest. */
export function ownKey({ contest, key }: Candidate): Uint8Array {
  return key.subarray(contest.candidates.fullKey("").length);
}

/** Resolves when the key of the candidate no longer exists. */
async function deleted(
  candidate: Candidate,
  signal: AbortSignal,
): Promise<void> {
  const store = candidate.contest.candidates;
  const key = ownKey(candidate);
  while (true) {
    const watch = store.watch({ key, noPuts: true, signal });
    try {
      // The watch must be open before the read, so that no deletion between the two is missed.
      await watch.started();
      const entry = await store.get(key, { signal });
      if (entry?.createRevision !== candidate.token) return;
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

/** Revokes the lease of a candidate that leaves. False if that fails; the lease then expires on its own. */
async function revoke(lease: Lease): Promise<boolean> {
  try {
    await lease.revoke({ timeoutMs: REVOKE_MS });
    // A closed client revokes nothing.
    return !hasCode(lease.signal.reason, "CANCELLED");
  } catch (error) {
    if (error instanceof DkvError) return false;
    throw error;
  }
}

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
  /** The value of the candidate's key, for others to read. Default: empty. */
  readonly value?: Value;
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
export interface Candidate {
  readonly store: CandidateStore;
  readonly name: string;
  readonly lease: Lease;
  readonly key: string;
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
  store: CandidateStore,
  options: CandidateOptions,
): Promise<Candidate> {
  const { name, waitMs = Infinity, signal } = options;
  const late = new AbortController();
  const timer = after(waitMs, () => {
    const text = `${name} was not free within ${waitMs} ms`;
    late.abort(new DkvError("DEADLINE_EXCEEDED", text));
  });
  const either = signal ? AbortSignal.any([signal, late.signal]) : late.signal;
  try {
    return await enter(store, { ...options, signal: either, waits: true });
  } catch (error) {
    if (error instanceof StillQueuedError && !signal?.aborted) throw error;
    // Not OutcomeUnknownError: if the put took effect, the key is deleted with its lease.
    throw either.aborted ? either.reason : error;
  } finally {
    clearTimeout(timer);
  }
}

/** Like {@linkcode win}, but returns null instead of waiting for other candidates. */
export async function tryWin(
  store: CandidateStore,
  options: Omit<CandidateOptions, "waitMs">,
): Promise<Candidate | null> {
  const { name, signal = new AbortController().signal } = options;
  // Entering and leaving the queue would notify every program that watches it.
  const others = candidatesOf(store, { name, keysOnly: true, signal });
  for await (const _ of others) return null;
  try {
    return await enter(store, { ...options, signal, waits: false });
  } catch (error) {
    if (error instanceof TakenError) return null;
    throw error;
  }
}

/**
 * Creates a lease and the key, and waits until the key is the oldest. Revokes the lease if that fails.
 *
 * @throws {TakenError} if the key isn't the oldest, and `waits` is false.
 */
async function enter(
  store: CandidateStore,
  options: CandidateOptions & { signal: AbortSignal; waits: boolean },
): Promise<Candidate> {
  const { name, value = "", ttlMs = TTL_MS, signal, waits } = options;
  const lease = await store.lease({ ttlMs, signal });
  const key = prefixOf(name) + lease.id.toString(16).padStart(16, "0");
  const either = AbortSignal.any([lease.signal, signal]);
  try {
    const { revision: token } = await store.transact({
      then: [{ type: "put", key, value, lease: lease.id }],
    }, { signal: either });
    const candidate = { store, name, lease, key, token };
    while (true) {
      const predecessor = await predecessorOf(candidate, either);
      if (predecessor === null) return candidate;
      if (!waits) throw new TakenError();
      await deleted(store, predecessor, either);
    }
  } catch (error) {
    const hasLeft = await revokeAfter(error, lease);
    const cause = AbortSignal.any([signal, lease.signal]).reason ?? error;
    if (!hasLeft && cause instanceof DkvError) {
      throw new StillQueuedError(cause.code, cause.message, { cause });
    }
    // Here, too, the outcome of the put doesn't matter once the lease is lost.
    throw lease.signal.aborted && !signal.aborted ? lease.signal.reason : error;
  }
}

/** The candidate directly before this candidate; null if this candidate is first. */
async function predecessorOf(
  candidate: Candidate,
  signal: AbortSignal,
): Promise<Entry | null> {
  const { store, name, token } = candidate;
  let predecessor: Entry | null = null;
  let exists = false;
  const entries = candidatesOf(store, { name, keysOnly: true, signal });
  for await (const entry of entries) {
    const { createRevision } = entry;
    if (createRevision === token) exists = true;
    const isCloser: boolean =
      createRevision > (predecessor?.createRevision ?? 0);
    if (isCloser && createRevision < token) predecessor = entry;
  }
  if (!exists) throw lostError(candidate);
  return predecessor;
}

function lostError({ name, key }: Candidate): DkvError {
  return new DkvError(
    "LEASE_NOT_FOUND",
    `The place in the queue for ${name} was lost: its key ${key} was deleted`,
  );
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
    this.name = candidate.name;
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

  /** The key that represents the holder in the store. */
  get key(): string {
    return this.#candidate.key;
  }

  /** The id of the lease that the holder's key is attached to. */
  get lease(): bigint {
    return this.#candidate.lease.id;
  }

  /**
   * Aborted when the lock or leadership is lost, because its lease could not be renewed or its key
   * was deleted. Stop the work that depends on it. `release` and `resign` do not abort it.
   */
  get signal(): AbortSignal {
    return this.#signal;
  }

  /**
   * A comparison for transactions: it holds as long as the lock or leadership does. A transaction
   * with this guard changes nothing after the loss, however late it arrives.
   */
  get guard(): Compare {
    return withFullKey(this.#candidate.store.fullKey(this.key), this.token);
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

  /** Aborts the signal if the holder's key is deleted. */
  async #watchOwnKey(): Promise<void> {
    const own = { key: this.key, createRevision: this.token };
    const signal = AbortSignal.any([this.signal, this.#left.signal]);
    try {
      await deleted(this.#candidate.store, own, signal);
      this.#deleted.abort(lostError(this.#candidate));
    } catch (error) {
      // The watch failed, for example because the client was closed, so a loss would go unnoticed.
      if (!signal.aborted) this.#deleted.abort(error);
    }
  }
}

/** The prefix of the keys of a queue. */
export function prefixOf(name: string): string {
  return `${name}/`;
}

/** The keys of a queue that are named after their own leases. etcd's clients write no leading zeros. */
export async function* candidatesOf(
  store: CandidateStore,
  { name, ...options }: CallOptions & { name: string; keysOnly?: boolean },
): AsyncGenerator<Entry> {
  const prefix = prefixOf(name);
  for await (const entry of store.list({ prefix, ...options })) {
    const id = entry.key.slice(prefix.length).replace(/^0+/, "");
    if (entry.lease !== 0n && id === entry.lease.toString(16)) yield entry;
  }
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

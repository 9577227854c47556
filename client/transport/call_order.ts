/**
 * Finds the earlier calls of a client that a new call must follow, so that calls on one key take
 * effect in the order in which the program made them, as on one connection to Redis. A write
 * follows the previous write of its key and the reads since then. A read follows the previous
 * write.
 *
 * ```text
 *   put k ◀── get k ◀─┬─ put k ◀── put k
 *         ◀── get k ◀─┘
 * ```
 *
 * There are two ways to follow a call. If both calls go through the log, the later request names
 * the sequence number of the earlier request (`after` in `proto/kvstore.proto`). The store then
 * keeps the order, so the client sends the calls right behind each other. Otherwise, the client
 * holds the later call back until the earlier call has its result.
 *
 * All writes go through the log, and so does a read between two unsettled writes of its key. So
 * thousands of calls on one key take only a few round trips.
 *
 * No node could find this order alone. If the response to a read is lost, the next node gets the
 * read after a later write has been applied. Either every read would take a log entry, or the node
 * would read an old revision, which still shows a later renewal of the key's TTL. And only the
 * client knows that a key has no write in flight, so that its read may go to the nearest node.
 *
 * @module
 */

import { decodeLeniently } from "../../base/encoding/utf8.ts";
import type { Range } from "../../proto/generated/kvstore_client.ts";
import { type FullTarget, isKey } from "../calls/keys.ts";

/** What the order needs to know of a call. */
export interface OrderedCall<Call> {
  /** Its sequence number; 0 for a read that doesn't go through the log. */
  readonly sequence: number;
  /** Its keys, as {@linkcode namesOf} returns them. */
  readonly keys: readonly string[];
  /**
   * Set for a barrier: the result of {@linkcode commonPrefixOf} for its range.
   *
   * Ranges have no order, with one exception. The first batch of a range's delete is a _barrier_,
   * which the later writes that may be in its range follow. Otherwise, a retry of that batch could
   * delete what they wrote.
   */
  readonly barrierPrefix?: string | undefined;
  readonly settled: boolean;
  readonly isInFlight: boolean;
  /** The calls that must be settled before this call is sent. */
  earlier: Call[] | null;
  /**
   * The calls that the request of this call names, so that the store applies them first. This call
   * may be sent as soon as they are in flight. `operation_lifecycle.ts` moves these calls here from
   * `earlier`.
   */
  follows: Call[] | null;
}

/** The calls on one key. */
interface KeyCalls<Call> {
  readonly key: string;
  readonly hash: number;
  lastWrite: Call | null;
  /** The reads that were made after `lastWrite`. */
  reads: Call[] | null;
  /** The number of unsettled calls on the key. At 0, the key leaves the table. */
  unsettled: number;
  /** The next key in the same bucket of the hash table. */
  next: KeyCalls<Call> | null;
}

const BUCKETS_MIN = 64;
/** A random seed keeps an attacker from choosing keys whose hashes collide. */
const SEED = Math.random() * 2 ** 32 | 0;

/**
 * The keys among the targets, as text. Ranges are left out, because they have no order with other
 * calls. Two binary keys may decode to the same text; their calls then wait for each other
 * needlessly, which does no harm.
 */
export function namesOf(targets: readonly FullTarget[]): readonly string[] {
  if (targets.every(isText)) return targets;
  return targets.filter(isKey).map((key) =>
    isText(key) ? key : decodeLeniently(key)
  );
}

/** The ASCII text with which the names of all keys of a range begin; it may be empty. */
export function commonPrefixOf({ start, end }: Range): string {
  let length = 0;
  while (start[length]! < 0x80 && start[length] === end[length]) length++;
  return decodeLeniently(start.subarray(0, length));
}

function isText(target: FullTarget): target is string {
  return typeof target === "string";
}

/** The unsettled calls of one pipeline, by key. */
export class CallOrder<Call extends OrderedCall<Call>> {
  /**
   * A hash table with chaining, from a key to its calls. V8 rebuilds the table of a `Map` again and
   * again while keys come and go. With a `Map`, a call would take 1.5 times the CPU time.
   */
  #buckets = emptyBuckets<Call>(BUCKETS_MIN);
  #size = 0;
  /** The latest barrier, while any is unsettled. Each barrier follows the barrier before it. */
  #lastBarrier: Call | null = null;
  #unsettledBarriers = 0;
  /**
   * The prefix of the only unsettled barrier. With several, it is empty, and so covers all keys.
   */
  #barrierPrefix = "";

  /** The reads of a key since its latest write. Some may be settled. */
  readsOn(key: string): readonly Call[] | null {
    return this.#find(key, hashOf(key))?.reads ?? null;
  }

  /** The latest call on a key that has unsettled calls. */
  lastOn(key: string): Call | undefined {
    const calls = this.#find(key, hashOf(key));
    return calls?.reads?.at(-1) ?? calls?.lastWrite ?? undefined;
  }

  /** Adds a new call, and puts the calls that it must follow into its field `earlier`. */
  add(call: Call): void {
    if (this.#lastBarrier !== null && this.#followsBarrier(call)) {
      (call.earlier ??= []).push(this.#lastBarrier);
    }
    if (call.barrierPrefix !== undefined) {
      this.#barrierPrefix = this.#lastBarrier ? "" : call.barrierPrefix;
      this.#lastBarrier = call;
      this.#unsettledBarriers++;
    }
    for (const key of call.keys) {
      const hash = hashOf(key);
      const calls = this.#find(key, hash) ?? this.#insert(key, hash);
      const { lastWrite, reads } = calls;
      calls.unsettled++;
      if (lastWrite === call) continue; // A transaction names this key twice.
      if (lastWrite !== null) (call.earlier ??= []).push(lastWrite);
      if (call.sequence > 0) {
        reads?.forEach((read) => (call.earlier ??= []).push(read));
        calls.lastWrite = call;
        calls.reads = null;
      } else if (reads === null) calls.reads = [call];
      else if (reads.push(call) > 2 * calls.unsettled) {
        // Otherwise, the list would grow for ever on a key that is read all the time.
        calls.reads = reads.filter(({ settled }) => !settled);
      }
    }
  }

  /**
   * Removes a call that is settled. A call can fail while it still waits for earlier calls. It then
   * keeps them in `earlier`, so that the calls behind it wait for them instead of overtaking them.
   */
  remove(call: Call): void {
    if (call.barrierPrefix !== undefined && --this.#unsettledBarriers === 0) {
      this.#lastBarrier = null;
    }
    for (const key of call.keys) {
      const calls = this.#find(key, hashOf(key))!;
      if (--calls.unsettled === 0) this.#delete(calls);
    }
    if (call.follows !== null) (call.earlier ??= []).push(...call.follows);
    const left = call.earlier?.filter((earlier) =>
      !earlier.settled || earlier.earlier
    );
    call.earlier = left?.length ? left : null;
    call.follows = null;
  }

  /**
   * True for a write that may be in the range of a barrier. That includes a write without `keys`,
   * such as the delete of another range. Writes of other keys must not be held up, because a
   * barrier can take long: the store first deletes the expired keys in its range.
   */
  #followsBarrier({ sequence, keys }: Call): boolean {
    return sequence > 0 &&
      (keys.length === 0 ||
        keys.some((key) => key.startsWith(this.#barrierPrefix)));
  }

  #find(key: string, hash: number): KeyCalls<Call> | null {
    let calls = this.#buckets[hash & this.#buckets.length - 1] ?? null;
    while (calls !== null && (calls.hash !== hash || calls.key !== key)) {
      calls = calls.next;
    }
    return calls;
  }

  #insert(key: string, hash: number): KeyCalls<Call> {
    const calls = {
      key,
      hash,
      lastWrite: null,
      reads: null,
      unsettled: 0,
      next: null,
    };
    if (++this.#size > this.#buckets.length) this.#grow();
    this.#link(calls);
    return calls;
  }

  #link(calls: KeyCalls<Call>): void {
    const at = calls.hash & this.#buckets.length - 1;
    calls.next = this.#buckets[at] ?? null;
    this.#buckets[at] = calls;
  }

  #grow(): void {
    const old = this.#buckets;
    this.#buckets = emptyBuckets(4 * old.length);
    for (let calls of old) {
      while (calls !== null) {
        const { next } = calls;
        this.#link(calls);
        calls = next;
      }
    }
  }

  #delete(calls: KeyCalls<Call>): void {
    const at = calls.hash & this.#buckets.length - 1;
    let before = this.#buckets[at]!;
    if (before === calls) this.#buckets[at] = calls.next;
    else {
      while (before.next !== calls) before = before.next!;
      before.next = calls.next;
    }
    this.#size--;
  }
}

function emptyBuckets<Call>(length: number): (KeyCalls<Call> | null)[] {
  return new Array<null>(length).fill(null);
}

function hashOf(key: string): number {
  let hash = SEED;
  for (let at = 0; at < key.length; at++) {
    hash = Math.imul(hash ^ key.charCodeAt(at), 0x9e3779b1);
    hash ^= hash >>> 15;
  }
  return hash >>> 2;
}

/**
 * Returns a call that `call` still has to wait for; null if `call` may be sent. Along the way, it
 * replaces each settled call in `call.earlier` by the calls that the settled call was waiting for.
 */
export function blockerOf<Call extends OrderedCall<Call>>(
  call: Call,
): Call | null {
  const { follows } = call;
  if (follows?.some(({ settled }) => settled)) {
    (call.earlier ??= []).push(...follows.filter(({ settled }) => settled));
    call.follows = follows.filter(({ settled }) => !settled);
  }
  const { earlier } = call;
  let seen: Set<Call> | undefined;
  while (earlier !== null && earlier.length > 0) {
    const last = earlier.at(-1)!;
    if (!last.settled) return last;
    earlier.pop();
    if (last.earlier === null || (seen ??= new Set()).has(last)) continue;
    seen.add(last);
    for (const inherited of last.earlier) earlier.push(inherited);
  }
  return call.follows?.find(({ isInFlight }) => !isInFlight) ?? null;
}

/**
 * Finds the earlier calls of a client that a new call must follow, so that calls on one key take
 * effect in the order in which the program made them, as on one connection to Redis.
 *
 * ```text
 *   put k ◀── get k ◀─┬─ put k ◀── put k
 *         ◀── get k ◀─┘
 * ```
 *
 * The store keeps the order of calls with sequence numbers (`after` in `proto/kvstore.proto`), so
 * such a call is sent right behind the previous calls. Writes have numbers, and a read between two
 * writes gets a number. Other reads cost no log entry: they wait for the write before them, and the
 * next write waits for them. So thousands of calls on one key take a few round trips.
 *
 * @module
 */

import { type FullTarget, isKey } from "../keys.ts";

/** What the order needs to know of a call. */
export interface OrderedCall<Call> {
  /** 0 for a read outside of the log. */
  readonly sequence: number;
  /** The names of its keys. */
  readonly keys: readonly string[];
  readonly settled: boolean;
  readonly isInFlight: boolean;
  /** The calls that must be settled before this call is sent. */
  earlier: Call[] | null;
  /** The calls that only must be in flight or settled, because the store keeps the order. */
  follows: Call[] | null;
}

/** The calls on one key. */
interface KeyCalls<Call> {
  readonly key: string;
  readonly hash: number;
  lastWrite: Call | null;
  /** Since `lastWrite`. */
  reads: Call[] | null;
  unsettled: number;
  /** In the same bucket. */
  next: KeyCalls<Call> | null;
}

const BUCKETS_MIN = 64;
/** A random seed keeps an attacker from choosing keys whose hashes collide. */
const SEED = Math.random() * 2 ** 32 | 0;

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * The names of the single keys: ranges have no order with other calls. Binary keys that differ may
 * get the same name, which only orders more calls than necessary.
 */
export function namesOf(targets: readonly FullTarget[]): readonly string[] {
  if (targets.every(isText)) return targets;
  return targets.filter(isKey).map((key) =>
    isText(key) ? key : decoder.decode(key)
  );
}

function isText(target: FullTarget): target is string {
  return typeof target === "string";
}

export class CallOrder<Call extends OrderedCall<Call>> {
  /**
   * A hash table with chaining. With a `Map`, which is rebuilt again and again while keys come and
   * go, a call takes half as much CPU time again.
   */
  #buckets = emptyBuckets<Call>(BUCKETS_MIN);
  #size = 0;

  /** The reads of a key since its latest write. Some may be settled. */
  readsOn(key: string): readonly Call[] | null {
    return this.#find(key, hashOf(key))?.reads ?? null;
  }

  /** Adds a call, and sets its `earlier`. */
  add(call: Call): void {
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
        calls.reads = reads.filter(({ settled }) => !settled);
      }
    }
  }

  /**
   * Call when a call is settled. If it has failed, later calls wait for the calls that it was
   * waiting for.
   */
  remove(call: Call): void {
    for (const key of call.keys) {
      const calls = this.#find(key, hashOf(key))!;
      if (--calls.unsettled === 0) this.#delete(calls);
    }
    if (call.follows !== null) (call.earlier ??= []).push(...call.follows);
    const left = call.earlier?.filter((one) => !one.settled || one.earlier);
    call.earlier = left?.length ? left : null;
    call.follows = null;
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

/** A call that `call` has to wait for; null if it may be sent. */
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
    for (const one of last.earlier) earlier.push(one);
  }
  return call.follows?.find(({ isInFlight }) => !isInFlight) ?? null;
}

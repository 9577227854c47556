/**
 * Finds the earlier calls of a client that a new one must follow, so that calls on one key take effect in
 * the order in which the program made them, as on one connection to Redis.
 *
 * ```text
 *   put k ◀── get k ◀─┬─ put k ◀── put k
 *         ◀── get k ◀─┘
 * ```
 *
 * A call waits for the result of those before it, with two exceptions. Reads don't wait for each other.
 * And a write is sent right behind the previous write, because the store can keep their order itself
 * (`after` in `proto/kvstore.proto`). So a thousand increments of one key take one round trip.
 *
 * @module
 */

import type { Key } from "./operation.ts";

/** What the order needs to know of a call. */
export interface OrderedCall<Call> {
  /** 0 for a read. */
  readonly sequence: number;
  /** The names of its keys. */
  readonly keys: readonly string[];
  readonly settled: boolean;
  readonly isInFlight: boolean;
  /** The calls that must be settled before this one is sent. */
  earlier: Call[] | null;
  /** The write that must be in flight or settled before this one is sent. */
  follows: Call | null;
}

/** The calls on one key. */
interface KeyCalls<Call> {
  lastWrite: Call | null;
  /** Since `lastWrite`. */
  reads: Call[];
  unsettled: number;
}

const DELETIONS_MIN = 512;

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Binary keys that differ may get the same name, which only orders more calls than necessary. */
export function nameOfKey(key: Key): string {
  return typeof key === "string" ? key : decoder.decode(key);
}

export class CallOrder<Call extends OrderedCall<Call>> {
  #byKey = new Map<string, KeyCalls<Call>>();
  #deletions = 0;

  /** The latest write on one of these keys, if it is unsettled. A new write follows it. */
  lastWriteOn(keys: readonly string[]): Call | null {
    let last: Call | null = null;
    for (const key of keys) {
      const write = this.#byKey.get(key)?.lastWrite;
      if (write && write.sequence > (last?.sequence ?? 0)) last = write;
    }
    return last?.settled === false ? last : null;
  }

  /** Adds a call whose `follows` is set, and sets its `earlier`. */
  add(call: Call): void {
    for (const key of call.keys) {
      let calls = this.#byKey.get(key);
      if (calls === undefined) {
        calls = { lastWrite: null, reads: [], unsettled: 0 };
        this.#byKey.set(key, calls);
      }
      const { lastWrite, reads } = calls;
      calls.unsettled++;
      if (lastWrite === call) continue; // A transaction names this key twice.
      if (lastWrite !== null && lastWrite !== call.follows) {
        (call.earlier ??= []).push(lastWrite);
      }
      if (call.sequence > 0) {
        for (const read of reads) (call.earlier ??= []).push(read);
        calls.lastWrite = call;
        reads.length = 0;
      } else if (reads.push(call) > 2 * calls.unsettled) {
        calls.reads = reads.filter(({ settled }) => !settled);
      }
    }
  }

  /** Call when a call is settled. If it has failed, later calls wait for those that it was waiting for. */
  remove(call: Call): void {
    for (const key of call.keys) {
      if (--this.#byKey.get(key)!.unsettled === 0) this.#delete(key);
    }
    if (call.follows !== null) (call.earlier ??= []).push(call.follows);
    const left = call.earlier?.filter((one) => !one.settled || one.earlier);
    call.earlier = left?.length ? left : null;
    call.follows = null;
  }

  /**
   * Replaces the map now and then. Once a table of a `Map` is in V8's old generation, it keeps everything
   * alive that passes through that map (`base/sliding_map.ts`), which doubled the cost of a call.
   */
  #delete(key: string): void {
    this.#byKey.delete(key);
    if (++this.#deletions < DELETIONS_MIN + 2 * this.#byKey.size) return;
    this.#byKey = new Map(this.#byKey);
    this.#deletions = 0;
  }
}

/** A call that this one has to wait for; null if it may be sent. */
export function blockerOf<Call extends OrderedCall<Call>>(
  call: Call,
): Call | null {
  if (call.follows?.settled) {
    (call.earlier ??= []).push(call.follows);
    call.follows = null;
  }
  const { earlier, follows } = call;
  let seen: Set<Call> | undefined;
  while (earlier !== null && earlier.length > 0) {
    const last = earlier.at(-1)!;
    if (!last.settled) return last;
    earlier.pop();
    if (last.earlier === null || (seen ??= new Set()).has(last)) continue;
    seen.add(last);
    for (const one of last.earlier) earlier.push(one);
  }
  return follows === null || follows.isInFlight ? null : follows;
}

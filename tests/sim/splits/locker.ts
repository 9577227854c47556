/**
 * How one client of the database that splits uses locks. It makes the same calls as a node that
 * serves `KeyValue.Lock` (`service/locks.ts`), and a split may fall between any two of them:
 *
 * ```text
 *   grant a lease ─▶ enter the queue ─▶ read it until first ─▶ write with the token ─▶ release
 * ```
 *
 * @module
 */

import { candidateKey, lockPrefix } from "../../../proto/formats/lock_key.ts";
import { createdAt, enterRequest, isBefore } from "../../../service/locks.ts";
import type { Request } from "../../../store/command.ts";
import { rangeWith } from "../../../store/queues/keys.ts";
import type { Key } from "../../../store/range.ts";
import type { Entry, Range } from "../../../proto/generated/kvstore.ts";
import type { Result } from "../../../store/result.ts";
import { bytes, del, put, transact } from "../../store/requests.ts";
import type { Random } from "../random.ts";
import { guardedOf, SHARD_KEYS } from "./keys.ts";

/** So few that the clients often wait for each other. */
const LOCKED_SHARD_KEYS = SHARD_KEYS.slice(0, 3);

/** One attempt to get a lock, from the grant of its lease until the release. */
interface Attempt {
  readonly shardKey: Key;
  /** 0 until the client has asked for the lease. */
  lease: bigint;
  /** The fencing token; 0 until the client has entered the queue. */
  token: number;
  /** True once a read has shown the client as the first of the queue. */
  isHolder: boolean;
}

export class Locker {
  readonly #random: Random;
  #attempt: Attempt;

  constructor(random: Random) {
    this.#random = random;
    this.#attempt = this.#newAttempt();
  }

  get shardKey(): Key {
    return this.#attempt.shardKey;
  }

  /** True once the client has asked for a lease, until it gives up or releases the lock. */
  get hasLease(): boolean {
    return this.#attempt.lease !== 0n;
  }

  /** The queue of the lock, if the next call must read it; null if the next call is a write. */
  get awaited(): Range | null {
    const { shardKey, token, isHolder } = this.#attempt;
    if (token === 0 || isHolder) return null;
    return rangeWith(lockPrefix(guardedOf(shardKey)));
  }

  /** Takes the entries that a linearizable read of {@linkcode awaited} has found. */
  saw(queue: readonly Entry[]): void {
    const attempt = this.#attempt;
    const own = queue.find((entry) => entry.createRevision === attempt.token);
    if (own === undefined) this.#attempt = this.#newAttempt();
    else attempt.isHolder = !queue.some((entry) => isBefore(entry, own));
  }

  /** The next write. `sequence` is unique to this write. */
  next(sequence: number): Request {
    const random = this.#random;
    const attempt = this.#attempt;
    const { lease, token } = attempt;
    const name = guardedOf(attempt.shardKey);
    if (lease === 0n) {
      attempt.lease = BigInt(sequence);
      const ttlMs = random.pick([2000, 10_000]);
      return { type: "grant", lease: attempt.lease, ttlMs, key: name };
    }
    const key = candidateKey({ name, lease, holder: "" });
    if (token === 0) {
      const options = { value: bytes(""), ifFree: random.chance(300) };
      return enterRequest({ prefix: lockPrefix(name), key, lease }, options);
    }
    if (random.chance(700)) {
      const compares = [createdAt(key, token)];
      return { ...transact(put(name, `${token}`)), compares };
    }
    this.#attempt = this.#newAttempt();
    return random.chance(500) ? del(key) : { type: "revoke", lease };
  }

  /** Takes the result of the last write, if the client gets one. */
  learn(result: Result): void {
    const attempt = this.#attempt;
    if (result.type === "error") this.#attempt = this.#newAttempt();
    if (result.type !== "transact") return;
    const found = result.results.at(-1);
    if (found?.type === "get") attempt.token = found.entry?.createRevision ?? 0;
    else if (!result.succeeded) this.#attempt = this.#newAttempt();
  }

  #newAttempt(): Attempt {
    const shardKey = this.#random.pick(LOCKED_SHARD_KEYS);
    return { shardKey, lease: 0n, token: 0, isHolder: false };
  }
}

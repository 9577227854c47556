/**
 * The writes of one client of the database that splits: keys, transactions, leases, TTLs, indexes,
 * messages and schedules.
 *
 * @module
 */

import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { type Key, readOf } from "../../../store/range.ts";
import { messagesIn } from "../../store/queues/queue_model.ts";
import {
  atomic,
  compact,
  del,
  delRange,
  enqueue,
  put,
  transact,
} from "../../store/requests.ts";
import type { Random } from "../random.ts";
import {
  counterOf,
  DECLARED_INDEX,
  DECLARED_QUEUE,
  expiringOf,
  indexOf,
  inheritsIndex,
  queueOf,
  recordsOf,
  scheduledOf,
  SHARD_KEYS,
} from "./keys.ts";

const TTL_MS = [1000, 2000, 4000] as const;
/** The ids of the leases of listeners are this far above the ids of the other leases. */
const LISTENER_LEASES = 1_000_000n;

export class Requests {
  readonly #random: Random;
  /**
   * The number of the client, which makes its listeners differ from the listeners of other clients.
   */
  readonly #number: number;
  readonly #hasBacklogs: boolean;
  /** The lease that the client has asked for last, by shard key. It may have ended since. */
  readonly #leases = new Map<Key, bigint>();

  /** With `hasBacklogs`, many keys end together. */
  constructor(random: Random, number: number, { hasBacklogs = false } = {}) {
    this.#hasBacklogs = hasBacklogs;
    this.#random = random;
    this.#number = number;
  }

  /**
   * A write for a shard key. `sequence` is unique to this write. `store` is the state of some
   * replica of the shard, which may be stale; undefined if that replica is down.
   */
  next(shardKey: Key, sequence: number, store: Store | undefined): Request {
    const random = this.#random;
    const record = recordsOf(shardKey) + random.below(3);
    const value = JSON.stringify({ a: random.below(5), sequence });
    const count = atomic(counterOf(shardKey), "1");
    const kind = random.below(40);
    if (this.#hasBacklogs && random.chance(400)) {
      return this.#useLease(shardKey, sequence);
    }
    if (kind < 8) return put(record, value);
    if (kind < 14) return transact(count, put(record, value));
    if (kind < 15) return del(record);
    // The records of several shard keys, of which a shard must delete only its own.
    if (kind < 16) return delRange({ start: "k", end: `${record}\0` });
    if (kind < 18) {
      const index = inheritsIndex(shardKey)
        ? DECLARED_INDEX
        : indexOf(shardKey);
      return { type: "createIndexes", indexes: [index] };
    }
    if (kind < 19) return this.#schedule(shardKey);
    if (kind < 20) {
      return compact(Math.max(1, (store?.revision ?? 0) - random.below(40)));
    }
    if (kind < 27) return this.#useLease(shardKey, sequence);
    if (kind < 31) return enqueue(queueOf(shardKey), { id: `m${sequence}` });
    return this.#work(shardKey, sequence, store);
  }

  #schedule(shardKey: Key): Request {
    const message = enqueue(scheduledOf(shardKey));
    const timing = { everyMs: 3000, cron: "", timeZone: "", pileUp: true };
    return transact({ type: "schedule", name: "s", message, ...timing });
  }

  #useLease(shardKey: Key, sequence: number): Request {
    const random = this.#random;
    const key = expiringOf(shardKey) + random.below(2);
    const ttlMs = random.pick(TTL_MS);
    const lease = this.#leases.get(shardKey);
    const kind = random.below(10);
    if (this.#hasBacklogs && random.chance(400)) {
      const prefix = expiringOf(shardKey);
      const expiry = kind < 5 || lease === undefined
        ? { ttlMs: 200 }
        : { lease };
      const puts = Array.from(
        { length: 20 },
        (_, at) => ({ ...put(prefix + at, `${sequence}`), ...expiry }),
      );
      return transact(readOf(prefixRange(prefix), {}), ...puts);
    }
    if (kind < 2) return { ...put(key, `${sequence}`), ttlMs };
    if (lease === undefined || kind < 4) {
      this.#leases.set(shardKey, BigInt(sequence));
      return { type: "grant", lease: BigInt(sequence), ttlMs, key };
    }
    if (kind < 7) return put(key, `${sequence}`, lease);
    return { type: kind < 9 ? "keepAlive" : "revoke", lease };
  }

  /**
   * Finishes a message that the client's listener holds, or else listens again. For every other
   * shard key, that is the client's listener of all tenants.
   */
  #work(shardKey: Key, sequence: number, store: Store | undefined): Request {
    const queue = queueOf(shardKey);
    const place = SHARD_KEYS.indexOf(shardKey);
    const isShared = (place + this.#number) % 2 === 0;
    const lease = LISTENER_LEASES * BigInt(this.#number) +
      BigInt(isShared ? SHARD_KEYS.length : place);
    const holder = `${lease}`;
    const held = store && messagesIn(store, "running", queue)
      .find((message) => message.holder === holder);
    if (held === undefined) {
      const request = {
        queue: isShared ? DECLARED_QUEUE : queue,
        lease,
        ttlMs: 4000,
        concurrency: 2,
        holder,
      };
      return { type: "listen", request, stream: sequence };
    }
    const { id, delivery } = held;
    return transact(
      { type: "finish", queue, lease, id, delivery, errors: [] },
      atomic(counterOf(shardKey), "1"),
    );
  }
}

/**
 * A store for express-rate-limit 8 and hono-rate-limiter 0.5. It behaves like rate-limit-redis
 * 6.0.1, except that a count never falls below 0. `docs/redis.md` has an example.
 *
 * @module
 */

import type { Keyspace } from "../client.ts";
import {
  type AdapterOptions,
  checkNames,
  keysOf,
  storableKey,
  storableTtlMs,
} from "./adapter_keys.ts";
import { addHits, type Hits, readHits } from "./window_counter.ts";

/** The hits of a visitor in the current window, and when it ends. */
export interface RateLimitInfo {
  totalHits: number;
  resetTime: Date;
}

/**
 * Counts the hits of each visitor, whose key may be any value. Each limiter needs a store with a
 * prefix of its own.
 */
export class DkvRateLimitStore {
  /** Default: `rl:`. */
  readonly prefix: string;
  /** False tells the limiter that all programs share the counts. */
  readonly localKeys = false;
  readonly #keys: () => Promise<Keyspace>;
  #windowMs = 60_000;

  /** @throws {TypeError} without a client, or for an empty prefix or an unknown option. */
  constructor(options: AdapterOptions) {
    checkNames(options, "client");
    const { client, prefix = "rl:" } = options;
    this.prefix = prefix;
    this.#keys = keysOf(client, { ...options, prefix });
  }

  /** The limiter calls this with its options. */
  init({ windowMs }: { windowMs: number }): void {
    this.#windowMs = storableTtlMs(windowMs);
  }

  /** Undefined if the visitor has no hits. */
  async get(key: string): Promise<RateLimitInfo | undefined> {
    const keys = await this.#keys();
    const hits = await readHits(keys, await storableKey(keys, key));
    return hits === null ? undefined : this.#infoOf(hits);
  }

  /** Counts a hit. The first one begins a window. */
  async increment(key: string): Promise<RateLimitInfo> {
    const keys = await this.#keys();
    const hit = {
      key: await storableKey(keys, key),
      by: 1,
      windowMs: this.#windowMs,
    };
    return this.#infoOf(await addHits(keys, hit));
  }

  /** Takes a hit back, unless its window has ended. */
  async decrement(key: string): Promise<void> {
    const keys = await this.#keys();
    key = await storableKey(keys, key);
    // The guard keeps the count from falling below 0. It also fails if the window has ended,
    // because every comparison of a missing key's value is false.
    await keys.atomic()
      .guard({ key, value: "0", relation: "notEqual" })
      .increment(key, { by: -1 })
      .commit();
  }

  /** Forgets the hits of a visitor. */
  async resetKey(key: string): Promise<void> {
    const keys = await this.#keys();
    await keys.delete(await storableKey(keys, key));
  }

  /** Forgets the hits of all visitors. */
  async resetAll(): Promise<void> {
    await (await this.#keys()).deleteRange({ prefix: "" });
  }

  #infoOf({ count, endMs }: Hits): RateLimitInfo {
    const resetTime = new Date(endMs ?? Date.now() + this.#windowMs);
    return { totalHits: count, resetTime };
  }
}

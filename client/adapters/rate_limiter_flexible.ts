/**
 * A limiter for rate-limiter-flexible 11. It behaves like its `RateLimiterRedis`.
 * `docs/redis.md` has an example.
 *
 * @module
 */

import type { RateLimiterStoreAbstract } from "rate-limiter-flexible";
// The main module of 11.6.2 has the type of this class, but not the class.
import StoreAbstract from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import Result from "rate-limiter-flexible/lib/RateLimiterRes.js";
import type { Keyspace } from "../client.ts";
import {
  type AdapterOptions,
  checkNames,
  keysOf,
  putFor,
} from "./adapter_keys.ts";
import { addHits, type Hits, readHits } from "./window_counter.ts";

const Base: typeof RateLimiterStoreAbstract = StoreAbstract;

/**
 * The options of the library's limiters, and a `prefix` for the keys, which is `rlf:` by default.
 */
export type RateLimiterDkvOptions =
  & Omit<
    ConstructorParameters<typeof RateLimiterStoreAbstract>[0],
    "storeClient" | "storeType" | "dbName" | "tableName" | "tableCreated"
  >
  & Pick<AdapterOptions, "prefix">
  & { readonly storeClient: AdapterOptions["client"] };

/** The library's options that apply to every store. */
const OPTIONS = (
  "storeClient keyPrefix points duration execEvenly execEvenlyMinDelayMs blockDuration blockOnConsumed " +
  "inMemoryBlockOnConsumed inMemoryBlockDuration insuranceLimiter"
).split(" ");

/** Counts the points of each key. The library calls the methods that begin with `_`. */
export class RateLimiterDkv extends Base {
  readonly #keys: () => Promise<Keyspace>;

  /** @throws {TypeError} without a client, or for an empty prefix or an unknown option. */
  constructor(options: RateLimiterDkvOptions) {
    super(options);
    checkNames(options, ...OPTIONS);
    this.#keys = keysOf(options.storeClient, options.prefix ?? "rlf:");
  }

  /** @internal */
  async _upsert(
    ...[key, points, windowMs, isOverwrite]: [string, number, number, boolean]
  ): Promise<Hits> {
    const keys = await this.#keys();
    if (!isOverwrite) return await addHits(keys, { key, by: points, windowMs });
    const ttlMs = windowMs > 0 ? windowMs : undefined;
    await putFor(keys, { key, value: String(points), ttlMs });
    return { count: points, endMs: ttlMs ? Date.now() + ttlMs : null };
  }

  /** @internal */
  async _get(key: string): Promise<Hits | null> {
    return await readHits(await this.#keys(), key);
  }

  /** @internal */
  async _delete(key: string): Promise<boolean> {
    return (await (await this.#keys()).delete(key)).deleted > 0;
  }

  /** @internal */
  _getRateLimiterRes(
    _key: string,
    changedPoints: number,
    { count, endMs }: Hits,
  ): unknown {
    return new Result(
      Math.max(this.points - count, 0),
      endMs === null ? -1 : Math.max(endMs - Date.now(), 0),
      count,
      count === changedPoints,
    );
  }
}

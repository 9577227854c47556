/**
 * A limiter for rate-limiter-flexible 11. It behaves like its `RateLimiterRedis`.
 * `docs/redis.md` has an example.
 *
 * @module
 */

import type { RateLimiterStoreAbstract } from "rate-limiter-flexible";
// A program may install rate-limiter-flexible 11.6.2, whose main module doesn't export this class.
import StoreAbstract from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import Result from "rate-limiter-flexible/lib/RateLimiterRes.js";
import { clearInterval, setInterval } from "../../base/time/timer.ts";
import type { Keyspace } from "../client.ts";
import {
  type AdapterOptions,
  checkNames,
  keysOf,
  putFor,
  storableKey,
  storableTtlMs,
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
  & Pick<AdapterOptions, "prefix" | "partial">
  & {
    readonly storeClient: AdapterOptions["client"];
    /**
     * While the client isn't connected, or finds no node with a leader, calls go to the
     * `insuranceLimiter` at once, or reject if there is none. By default, each call waits for the
     * store until the client's timeout. `RateLimiterRedis` has the same option.
     */
    readonly rejectIfRedisNotReady?: boolean;
  };

/** With `rejectIfRedisNotReady`, a pending call checks this often whether the store is down. */
const READY_CHECK_MS = 100;

/** The library's options that apply to every store. */
const OPTIONS = (
  "storeClient keyPrefix points duration execEvenly execEvenlyMinDelayMs blockDuration blockOnConsumed " +
  "inMemoryBlockOnConsumed inMemoryBlockDuration insuranceLimiter"
).split(" ");

/**
 * Counts the points of each key. The library calls the methods that begin with `_`.
 *
 * With `rejectIfRedisNotReady`, calls fall back as soon as the client finds no node that has a
 * leader. The limiter uses dkv again within two seconds after the cluster is back.
 */
export class RateLimiterDkv extends Base {
  readonly #keys: () => Promise<Keyspace>;
  readonly #rejectsIfNotReady: boolean;

  /** @throws {TypeError} without a client, or for an empty prefix or an unknown option. */
  constructor(options: RateLimiterDkvOptions) {
    super(options);
    checkNames(options, "rejectIfRedisNotReady", ...OPTIONS);
    this.#rejectsIfNotReady = Boolean(options.rejectIfRedisNotReady);
    this.#keys = keysOf(options.storeClient, {
      ...options,
      prefix: options.prefix ?? "rlf:",
    });
  }

  /** @internal */
  _upsert(
    ...[key, points, windowMs, isOverwrite]: [string, number, number, boolean]
  ): Promise<Hits> {
    return this.#call(key, async (keys, { key, signal }) => {
      if (!isOverwrite) {
        return await addHits(keys, { key, by: points, windowMs, signal });
      }
      const ttlMs = windowMs > 0 ? storableTtlMs(windowMs) : undefined;
      await putFor(keys, { key, value: String(points), ttlMs, signal });
      return { count: points, endMs: ttlMs ? Date.now() + ttlMs : null };
    });
  }

  /** @internal */
  _get(key: string): Promise<Hits | null> {
    return this.#call(
      key,
      (keys, { key, signal }) => readHits(keys, key, { signal }),
    );
  }

  /** @internal */
  async _delete(key: string): Promise<boolean> {
    const { deleted } = await this.#call(
      key,
      (keys, { key, signal }) => keys.delete(key, { signal }),
    );
    return deleted > 0;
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

  /**
   * Makes a call on a key. With `rejectIfRedisNotReady`, it rejects as soon as the store is known
   * to be down, and aborts the call. Otherwise, the client would send the call when the store is
   * back, and count points that the insurance has counted already.
   */
  async #call<Value>(
    name: string,
    call: (
      keys: Keyspace,
      target: { key: string; signal?: AbortSignal },
    ) => Promise<Value>,
  ): Promise<Value> {
    if (!this.#rejectsIfNotReady) {
      const keys = await this.#keys();
      return await call(keys, { key: await storableKey(keys, name) });
    }
    const abort = new AbortController();
    const notReady = Promise.withResolvers<never>();
    let seemsDown = () => true;
    const check = () => {
      if (!seemsDown()) return;
      abort.abort(new Error("The connection to dkv is not ready"));
      notReady.reject(abort.signal.reason);
    };
    const timer = setInterval(check, READY_CHECK_MS);
    const result = this.#keys().then(async (keys) => {
      seemsDown = () => false; // The hash of a key may take longer than a check.
      const key = await storableKey(keys, name);
      seemsDown = () => keys.seemsDown(key);
      check();
      abort.signal.throwIfAborted();
      return await call(keys, { key, signal: abort.signal });
    });
    try {
      return await Promise.race([result, notReady.promise]);
    } finally {
      clearInterval(timer);
    }
  }
}

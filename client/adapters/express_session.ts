/**
 * A store for express-session 1.19. It behaves like connect-redis 11.0.0.
 * `docs/redis.md` has an example.
 *
 * @module
 */

// @ts-types="@types/express-session"
import { type SessionData, Store } from "express-session";
import type { Keyspace } from "../client.ts";
import {
  type AdapterOptions,
  checkDuration,
  checkNames,
  keysOf,
  putFor,
  storableTtlMs,
} from "./adapter_keys.ts";

/** Options of {@linkcode DkvSessionStore}. The default prefix is `sess:`. */
export interface SessionStoreOptions extends AdapterOptions {
  /**
   * How long a session whose cookie has no expiry time lasts after its last request. Default: a
   * day.
   */
  readonly ttlMs?: number;
}

/**
 * The callback of a store's method: it gets an error, or null and the result. Without a callback,
 * the method returns the result as a promise.
 */
export type Callback<Result> = (error: unknown, result?: Result) => void;

const TTL_MS = 24 * 3600 * 1000;

/**
 * Keeps each session as JSON, until its cookie expires.
 *
 * A request that doesn't change its session only renews the session's TTL, and doesn't write the
 * session again.
 */
export class DkvSessionStore extends Store {
  readonly #keys: () => Promise<Keyspace>;
  readonly #ttlMs: number;

  /** @throws {TypeError} without a client, or for an empty prefix or an unknown option. */
  constructor(options: SessionStoreOptions) {
    super();
    checkNames(options, "client", "ttlMs");
    const { client, prefix = "sess:", ttlMs = TTL_MS } = options;
    checkDuration("ttlMs", ttlMs);
    this.#keys = keysOf(client, { ...options, prefix });
    this.#ttlMs = ttlMs;
  }

  /** Null if there is no such session. */
  override get(
    id: string,
    callback?: Callback<SessionData | null>,
  ): Promise<SessionData | null | void> {
    return this.#run(
      callback,
      async (keys) => (await keys.get(id))?.json<SessionData>() ?? null,
    );
  }

  /** Stores a session, or deletes it if its cookie has expired. */
  override set(
    id: string,
    session: SessionData,
    callback?: Callback<void>,
  ): Promise<void> {
    return this.#run(callback, async (keys) => {
      const value = JSON.stringify(session);
      const ttlMs = this.#ttlOf(session);
      if (ttlMs !== null) return await putFor(keys, { key: id, value, ttlMs });
      // An existing session keeps its TTL. `ttlMs` applies only to a new key, so that a destroyed
      // session expires again at once.
      await keys.put(id, value, { keepTtl: true, ttlMs: 1 });
    });
  }

  /** Prolongs a session without storing it again. It never brings back one that was destroyed. */
  override touch(
    id: string,
    session: SessionData,
    callback?: Callback<void>,
  ): Promise<void> {
    return this.#run(callback, async (keys) => {
      const ttlMs = this.#ttlOf(session);
      if (ttlMs === null) return;
      await (ttlMs > 0
        ? keys.expire(id, storableTtlMs(ttlMs))
        : keys.delete(id));
    });
  }

  /** Deletes a session. */
  override destroy(id: string, callback?: Callback<void>): Promise<void> {
    return this.#run(callback, async (keys) => void await keys.delete(id));
  }

  /** Reads all sessions into memory, each with its `id`. */
  override all(
    callback?: Callback<SessionData[]>,
  ): Promise<SessionData[] | void> {
    return this.#run(callback, async (keys) => {
      const sessions = [];
      for await (const entry of keys.list()) {
        sessions.push({ ...entry.json<SessionData>(), id: entry.key });
      }
      return sessions;
    });
  }

  /** Counts the sessions. */
  override length(callback?: Callback<number>): Promise<number | void> {
    return this.#run(callback, (keys) => keys.count());
  }

  /** Deletes all sessions. */
  override clear(callback?: Callback<void>): Promise<void> {
    return this.#run(
      callback,
      async (keys) => void await keys.deleteRange({ prefix: "" }),
    );
  }

  /**
   * The time left until the session's cookie expires. Null if a cookie with a positive `maxAge`
   * seems to have expired: a machine with another clock may have set its time, so the caller leaves
   * the key's TTL as it is.
   */
  #ttlOf({ cookie }: SessionData): number | null {
    if (!cookie?.expires) return this.#ttlMs;
    const ttlMs = new Date(cookie.expires).getTime() - Date.now();
    return ttlMs <= 0 && (cookie.originalMaxAge ?? 0) > 0 ? null : ttlMs;
  }

  #run<Result>(
    callback: Callback<Result> | undefined,
    action: (keys: Keyspace) => Promise<Result>,
  ): Promise<Result | void> {
    const result = this.#keys().then(action);
    if (callback === undefined) return result;
    return result.then((value) => callback(null, value), callback);
  }
}

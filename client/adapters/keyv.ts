/**
 * A store for keyv, cache-manager and cacheable. `docs/redis.md` has an example.
 *
 * It has the interface of keyv 5.6.0, which keyv 6.3.0 accepts, too. The interface of keyv 6 would
 * be a trap: cacheable 2 wraps every store in its own keyv 5, which passes a duration where
 * such a store expects a Unix time.
 *
 * @module
 */

import { EventEmitter } from "node:events";
import type { Keyspace } from "../client.ts";
import {
  type AdapterOptions,
  checkNames,
  keysOf,
  putFor,
} from "./adapter_keys.ts";

/** Keeps the text that keyv makes of each value. Each `Keyv` needs a store of its own. */
export class KeyvDkv extends EventEmitter {
  /** Keyv sets it. `clear` and `iterator` see only the keys of this namespace. */
  namespace?: string | undefined;
  /**
   * Keyv 5.6.0 offers `iterator` only for the dialects on a fixed list, so this store claims to be
   * etcd.
   */
  readonly opts: { dialect: string } = { dialect: "etcd" };
  readonly #keyspace: () => Promise<Keyspace>;

  /**
   * The default prefix is `keyv:`.
   *
   * @throws {TypeError} without a client, or for an empty prefix or an unknown option.
   */
  constructor(options: AdapterOptions) {
    super();
    checkNames(options, "client");
    const { client, prefix = "keyv:" } = options;
    this.#keyspace = keysOf(client, { ...options, prefix });
  }

  /**
   * The stored text; undefined if the key doesn't exist. The types of cacheable take only a store
   * whose caller chooses `Text`.
   */
  async get<Text = string>(key: string): Promise<Text | undefined> {
    return (await (await this.#keys()).get(key))?.text() as Text | undefined;
  }

  /** Like `get`, for several keys. */
  getMany<Text = string>(keys: string[]): Promise<(Text | undefined)[]> {
    return Promise.all(keys.map((key) => this.get<Text>(key)));
  }

  /** Whether the key exists. */
  async has(key: string): Promise<boolean> {
    return await this.get(key) !== undefined;
  }

  /** Like `has`, for several keys. */
  hasMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  /** Stores text for `ttlMs`, or without one forever. */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    await putFor(await this.#keys(), { key, value, ttlMs: ttlMs || undefined });
    return true;
  }

  /** Returns whether the key existed. */
  async delete(key: string): Promise<boolean> {
    return (await (await this.#keys()).delete(key)).deleted > 0;
  }

  /** Returns whether any of the keys existed. Keyv 6 repeats that answer for each key. */
  async deleteMany(keys: string[]): Promise<boolean> {
    return (await (await this.#keys()).deleteMany(keys)).deleted > 0;
  }

  /** Deletes the keys of the namespace. Await it before you set these keys again. */
  async clear(): Promise<void> {
    await (await this.#keys()).deleteRange({ prefix: "" });
  }

  /** Iterates over the keys and values of the namespace. */
  async *iterator(): AsyncGenerator<string[], void> {
    for await (const entry of (await this.#keys()).list()) {
      yield [entry.key, entry.text()];
    }
  }

  /**
   * The keys of the namespace. The namespace is URL-encoded, which escapes `:`. Otherwise, the
   * namespace `a` would include the keys of the namespace `a:b`.
   */
  async #keys(): Promise<Keyspace> {
    const prefix = `${encodeURIComponent(this.namespace ?? "")}:`;
    return (await this.#keyspace()).prefix(prefix);
  }
}

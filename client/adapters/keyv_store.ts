/**
 * What the stores for keyv 5 and 6 share. They are two classes, because the third argument of `set`
 * is a duration in one version and a Unix time in the other, and keyv 5 doesn't tell its version to
 * a store.
 *
 * @module
 */

import { EventEmitter } from "node:events";
import type { Keyspace } from "../client.ts";
import { type AdapterOptions, checkNames, keysOf } from "./adapter_keys.ts";

/** Keeps the text that keyv makes of each value. Each `Keyv` needs a store of its own. */
export class KeyvStore extends EventEmitter {
  /** Keyv sets it. `clear` and `iterator` see only the keys of this namespace. */
  namespace?: string | undefined;
  readonly #keys: () => Promise<Keyspace>;

  /**
   * The default prefix is `keyv:`.
   *
   * @throws {TypeError} without a client, or for an empty prefix or an unknown option.
   */
  constructor(options: AdapterOptions) {
    super();
    checkNames(options, "client");
    const { client, prefix = "keyv:" } = options;
    this.#keys = keysOf(client, prefix);
  }

  /** Undefined if the key doesn't exist. */
  async get(key: string): Promise<string | undefined> {
    return (await (await this.keys()).get(key))?.text();
  }

  /** Like `get`, for several keys. */
  getMany(keys: string[]): Promise<(string | undefined)[]> {
    return Promise.all(keys.map((key) => this.get(key)));
  }

  /** Whether the key exists. */
  async has(key: string): Promise<boolean> {
    return await this.get(key) !== undefined;
  }

  /** Like `has`, for several keys. */
  hasMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  /** Returns whether the key existed. */
  async delete(key: string): Promise<boolean> {
    return (await (await this.keys()).delete(key)).deleted > 0;
  }

  /** Deletes the keys of the namespace. */
  async clear(): Promise<void> {
    await (await this.keys()).delete({ prefix: "" });
  }

  /** Iterates over the keys and values of the namespace. */
  async *iterator(): AsyncGenerator<string[], void> {
    for await (const entry of (await this.keys()).list()) {
      yield [entry.key, entry.text()];
    }
  }

  /**
   * The keys of the namespace. The namespace is URL-encoded, which escapes `:`. Otherwise, the
   * namespace `a` would include the keys of the namespace `a:b`.
   */
  protected async keys(): Promise<Keyspace> {
    const prefix = `${encodeURIComponent(this.namespace ?? "")}:`;
    return (await this.#keys()).prefix(prefix);
  }
}

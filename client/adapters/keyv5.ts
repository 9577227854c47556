/**
 * A store for keyv 5, which cache-manager 7 uses, too.
 * `docs/redis.md` has an example.
 *
 * @module
 */

import { putFor } from "./adapter_keys.ts";
import { KeyvStore } from "./keyv_store.ts";

/** The store for keyv 5. */
export class KeyvDkv extends KeyvStore {
  /**
   * Keyv 5.6.0 offers `iterator` only for the dialects on a fixed list, so this store claims to be
   * etcd.
   */
  readonly opts: { dialect: string } = { dialect: "etcd" };

  /** Stores text for `ttlMs`, or without one forever. */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    await putFor(await this.keys(), { key, value, ttlMs: ttlMs || undefined });
    return true;
  }

  /** Returns whether any of the keys existed. */
  async deleteMany(keys: string[]): Promise<boolean> {
    return (await (await this.keys()).delete(keys)).deleted > 0;
  }
}

/**
 * A store for keyv 6.
 * `docs/redis.md` has an example.
 *
 * @module
 */

import { allWrites } from "../../base/outcome.ts";
import { putFor } from "./adapter_keys.ts";
import { KeyvStore } from "./keyv_store.ts";

/** The store for keyv 6. */
export class KeyvDkv extends KeyvStore {
  /** Makes keyv pass Unix times to `set`, instead of durations. */
  readonly capabilities: { expires: boolean } = { expires: true };

  /** Stores text until the Unix time `expiresAtMs`, or without one forever. */
  async set(
    key: string,
    value: string,
    expiresAtMs?: number,
  ): Promise<boolean> {
    const ttlMs = expiresAtMs === undefined
      ? undefined
      : expiresAtMs - Date.now();
    await putFor(await this.keys(), { key, value, ttlMs });
    return true;
  }

  /** Like `set`, for several keys. It is not atomic. */
  setMany(
    entries: { key: string; value: string; expires?: number }[],
  ): Promise<boolean[]> {
    return allWrites(
      entries.map(({ key, value, expires }) => this.set(key, value, expires)),
    );
  }

  /** Like `delete`, for several keys. It is not atomic. */
  deleteMany(keys: string[]): Promise<boolean[]> {
    return allWrites(keys.map((key) => this.delete(key)));
  }
}

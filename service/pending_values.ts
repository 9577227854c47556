/**
 * Tells the quota (`quota.ts`) how large values can become through the writes that a node has in
 * flight. A rename, an append or the run of a schedule copies a value, which the store may not have
 * yet. Going by the store alone, a quota would count nothing for a thousand renames that are sent
 * right behind one put.
 *
 * @module
 */

import type { Key } from "../store/range.ts";
import type { StoredKeys } from "./key_lookups.ts";

export class PendingValues {
  /** For each key, by how much the writes in flight together may enlarge its value. */
  readonly #growthBytes = new Map<Key, number>();

  /** The largest size that the value of a key may have when the next write is applied. */
  bytesOf(key: Key, stored: StoredKeys): number {
    return stored.valueBytesOf(key) + (this.#growthBytes.get(key) ?? 0);
  }

  /** Notes the sizes of the values of a write. Returns a function to call when it has ended. */
  add(
    sizes: Iterable<readonly [key: Key, bytes: number]>,
    stored: StoredKeys,
  ): () => void {
    const growths: [Key, number][] = [];
    for (const [key, bytes] of sizes) {
      const growth = bytes - this.bytesOf(key, stored);
      if (growth <= 0) continue;
      this.#change(key, growth);
      growths.push([key, growth]);
    }
    return () => growths.forEach(([key, growth]) => this.#change(key, -growth));
  }

  #change(key: Key, bytes: number): void {
    const total = (this.#growthBytes.get(key) ?? 0) + bytes;
    if (total === 0) this.#growthBytes.delete(key);
    else this.#growthBytes.set(key, total);
  }
}

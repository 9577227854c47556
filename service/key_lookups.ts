/**
 * Before `write_queue.ts` proposes a write, it checks the quota, and the memory for the result.
 * This module looks up the keys that these checks ask about, before the checks begin. The checks
 * can't pause, and ask about a key several times, while a lookup may have to read the disk.
 *
 * @module
 */

import type { Steps } from "../base/resources/scheduler.ts";
import type { Store } from "../store.ts";
import type { Key } from "../store/range.ts";

/** Tells the checks whether a key exists, and how large its value is. */
export type StoredKeys = Pick<Store["keys"], "has" | "valueBytesOf">;

export class KeyLookups implements StoredKeys {
  readonly #store: Pick<Store, "keys" | "timer">;
  /** The keys that haven't been looked up yet. */
  readonly #left: Key[];
  /** Null for a key that doesn't exist. Most writes need no lookup, and so no map. */
  #valueBytes: Map<Key, number | null> | undefined;

  constructor(store: Pick<Store, "keys" | "timer">, keys: Key[]) {
    this.#store = store;
    this.#left = keys;
  }

  /** Looks up keys until the step's time is up. Returns true if no key is left. */
  advance(): boolean {
    const left = this.#left;
    while (left.length > 0 && !this.#store.timer.isUp) this.#find(left.pop()!);
    return left.length === 0;
  }

  *finish(): Steps<void> {
    while (!this.advance()) yield;
  }

  has(key: Key): boolean {
    return this.#find(key) !== null;
  }

  valueBytesOf(key: Key): number {
    return this.#find(key) ?? 0;
  }

  #find(key: Key): number | null {
    return (this.#valueBytes ??= new Map()).getOrInsertComputed(
      key,
      () => this.#store.keys.find(key)?.valueBytes ?? null,
    );
  }
}

/**
 * Maps that forget their least recently used entry when they are full.
 *
 * @module
 */

import { LRUCache } from "lru-cache";

/**
 * A map that takes memory only for the entries that it has. With the option `max`, lru-cache 11
 * would allocate the room for all entries at once, for each replica and each stream of watches.
 */
export function lruMap<
  Key extends NonNullable<unknown>,
  Value extends NonNullable<unknown>,
>(
  entriesMax: number = Number.MAX_SAFE_INTEGER,
): LRUCache<Key, Value> {
  return new LRUCache({ maxSize: entriesMax, sizeCalculation: () => 1 });
}

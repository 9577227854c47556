/**
 * Bounds lists of keys by their memory. A key may have megabytes, and a store may have more such
 * keys than fit into the memory, so a limit on the number of keys isn't enough. A short key takes
 * one _slot_ of a limit, and a longer key takes several.
 *
 * @module
 */

import type { Key } from "../range.ts";

const SLOT_BYTES = 512;

type Keyed = Key | { readonly key: Key };

export function slotsOf(item: Keyed): number {
  const { length } = typeof item === "string" ? item : item.key;
  return 1 + Math.floor(length / SLOT_BYTES);
}

export function sumSlots(items: readonly Keyed[]): number {
  return items.reduce((sum: number, item) => sum + slotsOf(item), 0);
}

/**
 * Takes items until they fill `slots`. With a `timer`, it may stop sooner, after the first item.
 */
export function fillSlots<Item extends Keyed>(
  items: Iterable<Item>,
  slots: number,
  { timer }: { timer?: { readonly isUp: boolean } } = {},
): Item[] {
  const taken: Item[] = [];
  for (const item of items) {
    taken.push(item);
    slots -= slotsOf(item);
    if (slots <= 0 || timer?.isUp) break;
  }
  return taken;
}

/**
 * Sorts the ids of millions of keys in short steps, with a most-significant-digit radix sort (Sedgewick and
 * Wayne, "Algorithms", 4th edition, section 5.1). It reads each key once per character that it needs, whereas
 * inserting keys into a sorted list waits for some twenty cache misses each.
 *
 * @module
 */

import type { Steps } from "../base/scheduler.ts";
import type { Key } from "./command.ts";

/** Takes about a millisecond. */
const STEP_IDS = 8192;
/** For so few ids, comparing is faster than counting. */
const INSERTION_IDS_MAX = 24;
/** A pass skips so much of a common prefix. Without a limit, it could compare long keys again and again. */
const SKIP_CHARACTERS_MAX = 64;
/** One for each byte, after one for the key that has ended. */
const BUCKETS = 257;

/** Ids whose keys have the same first `depth` characters. */
interface Part {
  readonly start: number;
  readonly end: number;
  readonly depth: number;
}

/** Sorts ids in place by their keys, which must differ. */
export function* sortByKey(
  ids: Int32Array,
  keyOf: (id: number) => Key,
): Steps<void> {
  const digits = new Uint16Array(ids.length);
  const sorted = new Int32Array(ids.length);
  const places = new Int32Array(BUCKETS);
  const parts: Part[] = [{ start: 0, end: ids.length, depth: 0 }];
  let work = 0;
  for (let part; (part = parts.pop()) !== undefined;) {
    const { start, end, depth } = part;
    if ((work += end - start) >= STEP_IDS) {
      work = 0;
      yield;
    }
    if (end - start <= INSERTION_IDS_MAX) {
      sortFew(ids.subarray(start, end), keyOf);
      continue;
    }
    const first = keyOf(ids[start]!);
    let sharedDepth = Math.min(first.length, depth + SKIP_CHARACTERS_MAX);
    places.fill(0);
    for (let at = start; at < end; at++) {
      const key = keyOf(ids[at]!);
      let same = depth;
      while (same < sharedDepth && sameAt(key, first, same)) same++;
      sharedDepth = same;
      places[
        digits[at] = depth < key.length ? key.charCodeAt(depth) + 1 : 0
      ]!++;
      if ((at - start + 1) % STEP_IDS === 0) yield;
    }
    if (sharedDepth > depth) {
      parts.push({ start, end, depth: sharedDepth });
      continue;
    }
    for (let digit = 0, place = start; digit < BUCKETS; digit++) {
      const count = places[digit]!;
      if (count > 1) {
        parts.push({ start: place, end: place + count, depth: depth + 1 });
      }
      places[digit] = place;
      place += count;
    }
    for (let at = start; at < end; at++) {
      sorted[places[digits[at]!]!++] = ids[at]!;
    }
    ids.set(sorted.subarray(start, end), start);
  }
}

function sameAt(key: Key, other: Key, at: number): boolean {
  return at < key.length && key.charCodeAt(at) === other.charCodeAt(at);
}

/** An insertion sort. */
function sortFew(ids: Int32Array, keyOf: (id: number) => Key): void {
  for (let next = 1; next < ids.length; next++) {
    const id = ids[next]!;
    const key = keyOf(id);
    let at = next;
    for (; at > 0 && keyOf(ids[at - 1]!) > key; at--) ids[at] = ids[at - 1]!;
    ids[at] = id;
  }
}

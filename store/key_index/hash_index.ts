/**
 * Finds the ids of keys by their hash: the unordered half of the key index (`key_index.ts`).
 * This is a hash table with open addressing and Robin Hood hashing.
 *
 * ```text
 *   hash of "b"   101101 … 0110          slot   hash    id   distance from its home slot
 *                 segment  home slot 6   5      …0101   7    0
 *                                        6      …0101   9    1
 *                                        7      …0110   4    1   ◄── "b" has id 4
 *                                        8      0       0    empty
 * ```
 *
 * A key is stored in its home slot or in one of the next slots. On a collision the key that is
 * farther from its home slot takes the slot, and the other key moves on. This keeps all distances
 * short even when three out of four slots are taken, and a search can end at the first key that is
 * closer to its home slot than the searched key would be.
 *
 * The sorted half could find keys, too, but its cache misses would take a quarter of a follower's
 * time for a put.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { type KeyArena, KeyView } from "./key_arena.ts";

/**
 * The table consists of separate segments. This many of the hash's highest bits select a segment.
 */
const SEGMENT_BITS = 6;
const SEGMENTS = 1 << SEGMENT_BITS;
const SEGMENT_SLOTS_MIN = 8;

/**
 * The maximum distance of a key from its home slot, which bounds the time of a search. With evenly
 * distributed hashes, one key in 10^15 would be farther away, but clients could choose keys with
 * colliding hashes. The table leaves such keys out and only counts them. The key index then finds
 * them with a binary search in its sorted list of keys.
 */
const DISTANCE_MAX = 64;

/** A slot consists of two numbers: the hash and the id of a key. Id 0 marks an empty slot. */
const HASH = 0;
const ID = 1;
const SLOT_BITS = 1;
const SLOT_NUMBERS = 1 << SLOT_BITS;

/**
 * One of the independent hash tables that make up the index. Each segment doubles its slots
 * separately, which takes up to 20 ns per key of the segment, or 0.3 ms with a million keys in the
 * whole index. Doubling a single large table would make a write wait much longer.
 */
class Segment {
  slots = new Int32Array(SEGMENT_SLOTS_MIN * SLOT_NUMBERS);
  /** The number of taken slots. */
  size = 0;
}

export class HashIndex {
  readonly #keys: KeyArena;
  readonly #segments = Array.from({ length: SEGMENTS }, () => new Segment());
  #overflow = 0;

  /** `keys` must have the key of each id that was added. */
  constructor(keys: KeyArena) {
    this.#keys = keys;
  }

  /** The number of keys, including the keys that didn't fit. For tests: it visits every segment. */
  get size(): number {
    return this.#segments.reduce((sum, { size }) => sum + size, this.#overflow);
  }

  /**
   * The number of keys that the table has left out because too many hashes collided. `find` doesn't
   * find these keys, so while the number isn't 0, a miss doesn't prove that a key is absent.
   */
  get overflow(): number {
    return this.#overflow;
  }

  /** Returns the id of a key, or 0 if it doesn't exist or didn't fit. */
  find(key: KeyView, hash = hashOf(key)): number {
    const at = this.#find(key, hash);
    return at < 0 ? 0 : segmentOf(this.#segments, hash).slots[at + ID]!;
  }

  /** Adds a key that must not exist yet. Its id must be positive. */
  add(key: KeyView, id: number, hash = hashOf(key)): void {
    const segment = segmentOf(this.#segments, hash);
    const slots = segment.slots.length / SLOT_NUMBERS;
    if (segment.size >= slots * 3 / 4) this.#grow(segment);
    this.#insert(segment, hash, id);
  }

  /** Deletes a key, which must exist. */
  delete(key: KeyView): void {
    const hash = hashOf(key);
    let at = this.#find(key, hash);
    if (at < 0) {
      assert(this.#overflow > 0, "Delete of a key that was not added");
      this.#overflow--;
      return;
    }
    const segment = segmentOf(this.#segments, hash);
    const { slots } = segment;
    const last = slots.length - SLOT_NUMBERS;
    // Moves the following keys one slot back. A search ends at the first empty slot, so it would
    // miss the keys behind a gap.
    for (;;) {
      const next = at + SLOT_NUMBERS & last;
      if (slots[next + ID] === 0 || distanceOf(slots, next) === 0) break;
      slots[at + HASH] = slots[next + HASH]!;
      slots[at + ID] = slots[next + ID]!;
      at = next;
    }
    slots[at + HASH] = slots[at + ID] = 0;
    segment.size--;
  }

  /** Returns the offset of a key's slot in the array of its segment, or -1. */
  #find(key: KeyView, hash: number): number {
    const { slots } = segmentOf(this.#segments, hash);
    const last = slots.length - SLOT_NUMBERS;
    let at = hash << SLOT_BITS & last;
    for (let distance = 0; distance <= DISTANCE_MAX; distance++) {
      const id = slots[at + ID]!;
      if (id === 0) return -1;
      if (slots[at + HASH] === hash) {
        if (this.#keys.compare(id, key) === 0) return at;
      } else if (distanceOf(slots, at) < distance) return -1;
      at = at + SLOT_NUMBERS & last;
    }
    return -1;
  }

  /**
   * Stores an id at or after its home slot. Counts an overflow if some key would end up too far
   * away.
   */
  #insert(segment: Segment, hash: number, id: number): void {
    const { slots } = segment;
    const last = slots.length - SLOT_NUMBERS;
    let at = hash << SLOT_BITS & last;
    for (let distance = 0; distance <= DISTANCE_MAX; distance++) {
      const otherId = slots[at + ID]!;
      if (otherId === 0) {
        slots[at + HASH] = hash;
        slots[at + ID] = id;
        segment.size++;
        return;
      }
      const otherDistance = distanceOf(slots, at);
      if (otherDistance < distance) {
        const otherHash = slots[at + HASH]!;
        slots[at + HASH] = hash;
        slots[at + ID] = id;
        hash = otherHash;
        id = otherId;
        distance = otherDistance;
      }
      at = at + SLOT_NUMBERS & last;
    }
    this.#overflow++;
  }

  #grow(segment: Segment): void {
    const old = segment.slots;
    segment.slots = new Int32Array(2 * old.length);
    segment.size = 0;
    for (let at = 0; at < old.length; at += SLOT_NUMBERS) {
      const id = old[at + ID]!;
      if (id !== 0) this.#insert(segment, old[at + HASH]!, id);
    }
  }

  /** Throws if an invariant is violated. For tests: it checks every slot. */
  assertInvariants(): void {
    for (const [index, { slots, size }] of this.#segments.entries()) {
      let taken = 0;
      for (let at = 0; at < slots.length; at += SLOT_NUMBERS) {
        const id = slots[at + ID]!;
        if (id === 0) continue;
        taken++;
        const hash = slots[at + HASH]!;
        const key = this.#keys.view(id, new KeyView());
        assert(
          hashOf(key) === hash,
          `Slot of ${key} has another hash: ${hash}`,
        );
        assert(
          hash >>> 32 - SEGMENT_BITS === index,
          `${key} in segment ${index}`,
        );
        assert(this.#find(key, hash) === at, `Cannot be found: ${key}`);
      }
      assert(taken === size, `${size} slots counted, ${taken} taken`);
    }
  }
}

function segmentOf(segments: readonly Segment[], hash: number): Segment {
  return segments[hash >>> 32 - SEGMENT_BITS]!;
}

/** The distance of the key in a slot from its home slot. */
function distanceOf(slots: Int32Array, at: number): number {
  const last = slots.length - SLOT_NUMBERS;
  return (at - (slots[at + HASH]! << SLOT_BITS) & last) >> SLOT_BITS;
}

/** Hashes a key like the 32-bit MurmurHash3. */
export function hashOf({ bytes, start, headBytes, long }: KeyView): number {
  const end = start + headBytes;
  let hash = headBytes;
  let at = start;
  for (; at + 4 <= end; at += 4) {
    hash = mix(
      hash,
      bytes[at]! | bytes[at + 1]! << 8 | bytes[at + 2]! << 16 |
        bytes[at + 3]! << 24,
    );
  }
  let rest = 0;
  for (; at < end; at++) rest = rest << 8 | bytes[at]!;
  hash = mix(hash, rest);
  for (at = headBytes; long !== null && at < long.length; at++) {
    hash = mix(hash, long.charCodeAt(at));
  }
  hash = Math.imul(hash ^ hash >>> 16, 0x85ebca6b);
  hash = Math.imul(hash ^ hash >>> 13, 0xc2b2ae35);
  return hash ^ hash >>> 16;
}

function mix(hash: number, word: number): number {
  let mixed = Math.imul(word, 0xcc9e2d51);
  mixed = Math.imul(mixed << 15 | mixed >>> 17, 0x1b873593);
  const low = hash ^ mixed;
  return Math.imul(low << 13 | low >>> 19, 5) + 0xe6546b64 | 0;
}

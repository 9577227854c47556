/**
 * Generates keys with the same hash, like a client that tries to slow down a node.
 *
 * @module
 */
import { hashOf } from "../../../store/key_index/hash_index.ts";
import { KeyArena, KeyView } from "../../../store/key_index/key_arena.ts";
import { Random } from "../../sim/random.ts";

const view = new KeyView();

export function hashOfKey(key: string): number {
  return hashOf(view.ofString(key));
}

/** The first key has id 1. */
export function arenaOf(keys: readonly string[]): KeyArena {
  const arena = new KeyArena();
  for (const [at, key] of keys.entries()) arena.add(at + 1, view.ofString(key));
  return arena;
}

/** Two words of the hash function: two different single words never collide. */
const BLOCK_UNITS = 8;

/**
 * Returns 2^`blocks` keys with the same hash. Two colliding blocks leave the hash function in the
 * same state, so the keys are all combinations of two alternatives for each block.
 */
export function collidingKeys(blocks: number): string[] {
  const random = new Random(20261129);
  let keys = [""];
  for (let block = 1; block <= blocks; block++) {
    const rest = "\0".repeat((blocks - block) * BLOCK_UNITS);
    const [a, b] = collision(random, { before: keys[0]!, rest });
    keys = keys.flatMap((key) => [key + a, key + b]);
  }
  return keys;
}

/**
 * Finds two blocks that lead to the same hash between `before` and `rest`, after about 80,000
 * attempts.
 */
function collision(
  random: Random,
  { before, rest }: { before: string; rest: string },
): [string, string] {
  for (const blocks = new Map<number, string>();;) {
    let block = "";
    while (block.length < BLOCK_UNITS) {
      block += String.fromCharCode(random.below(256));
    }
    const hash = hashOfKey(before + block + rest);
    const other = blocks.get(hash);
    if (other !== undefined && other !== block) return [other, block];
    blocks.set(hash, block);
  }
}

/**
 * Finishes a change of many keys, such as a revert or an import, although indexes refuse some of
 * its batches. A unique index checks the state after each transaction, so it refuses a key whose
 * value another key gives up only in a later batch. Such keys are set aside, and written at the
 * end:
 *
 * ```text
 *   a needs the value of b, and b the value of c    write c, then b, then a
 *   a and b swap their values                       write a and b in one transaction
 *   a needs the value of a key that keeps it        leave a alone, and report the error
 * ```
 *
 * The errors say which key is in the way, so this module needn't know indexes or values.
 *
 * @module
 */

import type { Key } from "./encoding/latin1.ts";
import { DkvError, hasCode } from "./errors.ts";

/** Changes some keys in one transaction. */
export type WriteTogether = (keys: readonly Key[]) => Promise<void>;

/** True if an index has refused a write because of the value of one of its keys. */
function isRefusedByIndex(error: unknown): error is DkvError {
  return hasCode(error, "UNIQUE_VIOLATION", "INDEX_VALUE_INVALID");
}

/** True if the store may accept a part of a batch that it has refused with this error. */
export function mayAcceptPart(error: unknown): boolean {
  return isRefusedByIndex(error) || hasCode(error, "REQUEST_TOO_LARGE");
}

/**
 * Writes as many keys of a batch as the indexes accept now, and returns the other keys in their
 * order. If an index refuses the batch, or the batch has too many entries for one transaction,
 * each half of the batch is tried in the same way.
 */
export async function writeAccepted(
  keys: readonly Key[],
  write: WriteTogether,
): Promise<readonly Key[]> {
  try {
    await write(keys);
    return [];
  } catch (error) {
    const goesOn = keys.length > 1
      ? mayAcceptPart(error)
      : isRefusedByIndex(error);
    if (!goesOn) throw error;
  }
  if (keys.length === 1) return keys;
  const middle = keys.length >> 1;
  const halves = [keys.slice(0, middle), keys.slice(middle)]
    .map((half) => writeAccepted(half, write));
  // If one half fails, wait for the other half, so that no write is in flight after the error.
  await Promise.allSettled(halves);
  return (await Promise.all(halves)).flat();
}

/**
 * Writes the keys that {@linkcode writeAccepted} has returned, after all batches. Returns the keys
 * that can't be written in any order, each with the error that says why.
 */
export async function writeRefused(
  keys: Iterable<Key>,
  write: WriteTogether,
): Promise<Map<Key, DkvError>> {
  const undecided = new Set(keys);
  const left = new Map<Key, DkvError>();
  const path = new WaitPath();
  for (const first of undecided) {
    while (undecided.has(first)) {
      if (path.isEmpty) path.waitFor(first);
      const group = path.last;
      const error = await write(group).then(() => null, refusalOrThrow);
      // The index has refused `key`, because `otherKey` still has the same unique value.
      const { key = "", otherKey = "" } = error?.violation ?? {};
      if (undecided.has(otherKey) && !group.includes(otherKey)) {
        path.waitFor(otherKey);
        continue;
      }
      path.removeLast();
      // If the error names one key of the group, the other keys get another try without that key.
      for (const ended of group.includes(key) ? [key] : group) {
        undecided.delete(ended);
        if (error !== null) left.set(ended, error);
      }
    }
  }
  return left;
}

/** A cycle of keys that doesn't fit into one transaction is refused, like a duplicate. */
function refusalOrThrow(error: unknown): DkvError {
  if (isRefusedByIndex(error)) return error;
  if (!hasCode(error, "TOO_MANY_OPERATIONS", "REQUEST_TOO_LARGE")) throw error;
  const text =
    `The key exchanges unique values with too many or too large keys for one transaction. ${error.message}`;
  return new DkvError(error.code, text, { cause: error });
}

/**
 * A chain of groups of keys. Each group waits until the next group gives up a unique value. The
 * keys of one group wait for each other, so they must be written in one transaction. This is the
 * stack of the path-based search for strongly connected components (Gabow, 2000).
 */
class WaitPath {
  readonly #groups: Key[][] = [];
  readonly #keys = new Set<Key>();

  get isEmpty(): boolean {
    return this.#groups.length === 0;
  }

  get last(): readonly Key[] {
    return this.#groups.at(-1)!;
  }

  /**
   * Notes that the last group waits for a key. If that key is on the path already, the groups from
   * there on form a cycle, and become one group.
   */
  waitFor(key: Key): void {
    if (this.#keys.has(key)) {
      const at = this.#groups.findLastIndex((group) => group.includes(key));
      this.#groups.push(this.#groups.splice(at).flat());
    } else {
      this.#keys.add(key);
      this.#groups.push([key]);
    }
  }

  removeLast(): void {
    for (const key of this.#groups.pop()!) this.#keys.delete(key);
  }
}

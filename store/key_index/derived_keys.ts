/**
 * The second tree of the key index (`key_index.ts`). Its keys are _derived_ from the keys of the
 * store, to find those by something other than their name. It lists deadlines, the keys of leases,
 * and renewals. A derived key begins with its kind, and has no value but the field `lease`:
 *
 * ```text
 *   kind       rest of the key             `lease`
 *   deadline   Unix time, position, key                      the order in which keys expire
 *   minute     minute of the deadline, key                   see `expiry_minutes.ts`
 *   timer      Unix time, position, key                      the order of the timers of schedules
 *   leased     lease, key                  the lease         the keys of each lease
 *   renewal    position                    the new deadline  see `../deadlines/renewals.ts`
 * ```
 *
 * All its versions have the revision and the position 0, so merges keep no history of them.
 *
 * @module
 */

import { prefixEnd } from "../../base/encoding/latin1.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type { KeySpan } from "../lsm/layer.ts";
import type { Tree } from "../lsm/tree.ts";
import type { TreeReader } from "../lsm/tree_reader.ts";
import { bareVersion } from "../lsm/version.ts";
import type { Key } from "../range.ts";
import { KeySum, onlyKey } from "./key_sum.ts";

/** The first byte of each derived key. */
export const KINDS = {
  deadline: "d",
  leased: "l",
  minute: "m",
  renewal: "r",
  timer: "t",
} as const;

/** The size of a time or a position, which have at most 44 bits (`proto/formats/deadline.ts`). */
export const NUMBER_BYTES = 6;
const HALF = 2 ** 24;

export class DerivedKeys {
  readonly reader: TreeReader;
  /**
   * The sum of the hashes of all derived keys, against which a verification checks the tree. It
   * covers only the keys, because a delete doesn't know the `lease` of its key.
   */
  readonly sum: KeySum;
  readonly #tree: Tree;

  /** `sum` is the saved total of {@linkcode sum}. */
  constructor(tree: Tree, sum: number) {
    this.#tree = tree;
    this.reader = tree.reader;
    this.sum = new KeySum(sum, {
      reader: tree.reader,
      summed: ({ key }) => onlyKey(key),
    });
  }

  /** Adds a key that doesn't exist. */
  add(key: Key, lease: LeaseOrDeadline = 0n): void {
    const version = onlyKey(key);
    this.#tree.add(lease === 0n ? version : { ...version, lease }, false);
    this.sum.add(version);
  }

  /** Deletes a key that exists. */
  delete(key: Key): void {
    this.#tree.add(bareVersion(key, { exists: false, revision: 0 }), true);
    this.sum.subtract(onlyKey(key));
    // Without a history, the put and its delete are obsolete at once, not only after a compaction.
    this.#tree.releaseDeleted(key.length);
  }
}

/** The derived keys that begin with a prefix. */
export function spanBelow(prefix: Key): KeySpan {
  return { start: prefix, end: prefixEnd(prefix) };
}

/** Encodes a number as bytes that sort like the number. */
export function encodeNumber(value: number): string {
  const high = Math.floor(value / HALF);
  const low = value % HALF;
  return String.fromCharCode(
    high >> 16,
    high >> 8 & 0xff,
    high & 0xff,
    low >> 16,
    low >> 8 & 0xff,
    low & 0xff,
  );
}

/** The number that follows the kind of a derived key. */
export function firstNumberOf(key: Key): number {
  let value = 0;
  for (let at = 1; at <= NUMBER_BYTES; at++) {
    value = value * 256 + key.charCodeAt(at);
  }
  return value;
}

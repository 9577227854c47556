/**
 * The keys of the _candidates_ for a lock or an election. A candidate holds the lock or waits for
 * it, and has one key, which is attached to its lease:
 *
 * ```text
 *   dkv's API    bookkeeping with the path   NAME / 00 LEASE HOLDER
 *   etcd's API   data with the key           NAME / LEASE
 * ```
 *
 * The _path_ is the part of a bookkeeping key after its reserved prefix and its kind. `LEASE` is
 * the id of the lease in hexadecimal, and `HOLDER` tells people the candidate's machine and
 * process. The zero byte keeps the candidates for `a/b` out of the range of the lock `a`.
 *
 * @module
 */

import type { Key } from "../../base/encoding/latin1.ts";
import { bookkeepingKey, pathOf } from "./bookkeeping.ts";

/** Follows the name of a lock of dkv's API, so a name must not contain it. */
export const NAME_END = "/\0";
const LOCKS = bookkeepingKey("lock", "");
/**
 * The longest end of a key of etcd's API that names the lease: a slash, a minus sign and 16
 * hexadecimal digits.
 */
const LEASE_CHARACTERS_MAX = 18;

/** What the keys of all candidates for a lock of dkv's API begin with. */
export function lockPrefix(name: Key): Key {
  return LOCKS + name + NAME_END;
}

export function candidateKey(
  { name, lease, holder }: { name: Key; lease: bigint; holder: string },
): Key {
  return `${lockPrefix(name)}${lease.toString(16)} ${holder}`;
}

/** True for a key in the bookkeeping of locks. */
export function isLockKey(key: Key): boolean {
  return key.startsWith(LOCKS);
}

/**
 * Reads the key of a candidate of either API; null for another key. `holder` is empty for etcd's
 * API.
 */
export function parseCandidateKey(
  key: Key,
  lease: bigint,
): { name: Key; holder: string } | null {
  if (isLockKey(key)) {
    const path = pathOf(key);
    const end = path.indexOf(NAME_END);
    const holder = path.slice(path.indexOf(" ", end) + 1);
    return end < 0 ? null : { name: path.slice(0, end), holder };
  }
  // Some of etcd's clients write leading zeros.
  const [, id] = key.slice(-LEASE_CHARACTERS_MAX).match(/\/0*([^/]+)$/) ?? [];
  // A key that differs from its path is a bookkeeping key, but etcd's candidates are keys of data.
  if (id !== lease.toString(16) || key !== pathOf(key)) return null;
  return { name: key.slice(0, key.lastIndexOf("/")), holder: "" };
}

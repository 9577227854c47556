/**
 * The keys in which the store keeps its queues, locks, indexes and closed tenants. They sort after
 * all keys of programs, like the system keys of FoundationDB:
 *
 * ```text
 *   data          orders/17
 *   bookkeeping   ff ff … ff   l      jobs/nightly/…
 *                 BOOKKEEPING  kind   path
 * ```
 *
 * The _path_ begins with the queue, lock or tenant to which the key belongs. Erasing a tenant
 * _closes_ it to new keys (`store/deletes/closed_tenants.ts`).
 *
 * A range that begins among the data also ends there (`endOf` in `store/range.ts`). So lists,
 * counts, watches, deletes and reverts of data never reach bookkeeping, while snapshots, backups
 * and quotas cover bookkeeping like any key. The permissions and the shard of a bookkeeping key are
 * decided by its path, as if the path were the key.
 *
 * The price: no API accepts a key that begins with 17 bytes 0xff, although etcd does. And changes
 * of bookkeeping take revisions that no watch of data sees.
 *
 * @module
 */

import type { Key } from "../../base/encoding/latin1.ts";

/**
 * The prefix of all bookkeeping keys; every key of a program sorts before it. It has 17 bytes
 * because programs do use the highest UUID, which is 16 bytes of 0xff, as a key.
 */
export const BOOKKEEPING: Key = "\xff".repeat(17);
/** The number of bytes before the path in a bookkeeping key: the prefix and the kind. */
export const BOOKKEEPING_HEAD_BYTES: number = BOOKKEEPING.length + 1;

/**
 * The keys of indexes have no path: no request may name them (`store/indexes/layout.ts`). A restore
 * drops the kind "m" of older backups (`cluster/backup/prepare.ts`), so no new kind may use it.
 */
const KINDS = {
  indexDefinition: "d",
  indexEntry: "e",
  discardedIndex: "f",
  indexDoubt: "g",
  indexMark: "h",
  lock: "l",
  queue: "q",
  closedTenant: "t",
} as const;

export function bookkeepingKey(kind: keyof typeof KINDS, path: Key): Key {
  return BOOKKEEPING + KINDS[kind] + path;
}

/** The prefix of the keys of all queues (`store/queues/keys.ts`). */
export const QUEUE_KEYS: Key = /* @__PURE__ */ bookkeepingKey("queue", "");

export function isBookkeeping(key: Key): boolean {
  return key >= BOOKKEEPING;
}

/** The path of a bookkeeping key. A key of data is its own path. */
export function pathOf(key: Key): Key {
  return isBookkeeping(key) ? key.slice(BOOKKEEPING_HEAD_BYTES) : key;
}

/** Like {@linkcode pathOf}, for bytes. The result is a view. */
export function pathOfBytes(key: Uint8Array): Uint8Array {
  for (let at = 0; at < BOOKKEEPING.length; at++) {
    if (key[at] !== 0xff) return key;
  }
  return key.subarray(BOOKKEEPING_HEAD_BYTES);
}

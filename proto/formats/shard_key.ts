/**
 * Which shard of a sharded database a key belongs to.
 *
 * ```text
 *   key                 shard key
 *   ann/orders/7        ann           the part before the first `/`
 *   cart:{ann}/7        ann           the text in `{…}` in that part, as in Redis Cluster
 *   ann                 ann           without a `/`, the whole key
 *   orders/{ann}        orders        braces after the first `/` don't count
 * ```
 *
 * Keys with the same shard key are in the same shard, so a transaction can use them together. The
 * prefix `ann/` determines the shard, so that its keys can be listed and watched in one shard. That
 * is why later braces don't count. A queue or a lock is in the shard of its path
 * (`bookkeeping.ts`).
 *
 * @module
 */

import { type Key, toLatin1 } from "../../base/encoding/latin1.ts";
import {
  BOOKKEEPING_HEAD_BYTES,
  isBookkeeping,
  pathOfBytes,
} from "./bookkeeping.ts";

const SLASH = 0x2f;
const OPEN = 0x7b;
const CLOSE = 0x7d;
/** FNV-1a with 32 bits. */
const HASH_START = 0x811c9dc5;
const HASH_PRIME = 0x01000193;

const encoder = new TextEncoder();

/**
 * Returns the part of a key that determines its shard, as a view. Clients compute shards, too, so
 * this rule must never change.
 */
export function shardKeyOf(key: Uint8Array): Uint8Array {
  const path = pathOfBytes(key);
  const slash = path.indexOf(SLASH);
  const first = slash < 0 ? path : path.subarray(0, slash);
  const open = first.indexOf(OPEN);
  const close = open < 0 ? -1 : first.indexOf(CLOSE, open + 1);
  // As in Redis Cluster, `{}` doesn't count.
  return close > open + 1 ? first.subarray(open + 1, close) : first;
}

/**
 * The shard key that all keys in a range share; null if keys in the range can have different shard
 * keys. `end` is exclusive, and empty for no upper bound.
 */
export function shardKeyOfRange(
  start: Uint8Array,
  end: Uint8Array,
): Uint8Array | null {
  const shardKey = shardKeyOf(start);
  const endText = toLatin1(end);
  if (endText === `${toLatin1(start)}\0`) return shardKey;
  // The byte after the shard key, a `/` or `}`, ends it. So all keys that begin like `start`, up to
  // and including that byte, share its shard key. The range must not go beyond these keys.
  const last = shardKey.byteOffset - start.byteOffset + shardKey.length;
  const byte = start[last];
  if (byte === undefined || end.length === 0) return null;
  const after = new Uint8Array(start.subarray(0, last + 1));
  after[last] = byte + 1;
  return endText > toLatin1(after) ? null : shardKey;
}

/**
 * The number of the shard with a key, from 0, in a database that was created with `shards` shards
 * and never split. For any database, see `ownerOf` in `shard_layout.ts`.
 */
export function shardOf(key: string | Uint8Array, shards: number): number {
  return shardHashOf(key) % shards;
}

/** The hash of a key's shard key, below 2^32. Text counts as its UTF-8 bytes. */
export function shardHashOf(key: string | Uint8Array): number {
  // This runs for every operation, so it has a fast path for the usual key: ASCII without braces.
  // Hashing such a key directly takes a tenth of the time of encoding it first.
  let hash = HASH_START;
  for (let at = 0; at < key.length; at++) {
    const byte = typeof key === "string" ? key.charCodeAt(at) : key[at]!;
    if (byte === SLASH) break;
    if (byte === OPEN || byte >= 0x80) return shardHashOfAny(key);
    hash = Math.imul(hash ^ byte, HASH_PRIME);
  }
  return spread(hash);
}

function shardHashOfAny(key: string | Uint8Array): number {
  const bytes = typeof key === "string" ? encoder.encode(key) : key;
  let hash = HASH_START;
  for (const byte of shardKeyOf(bytes)) {
    hash = Math.imul(hash ^ byte, HASH_PRIME);
  }
  return spread(hash);
}

/** Like {@linkcode shardHashOf}, for a key as the store keeps it. Allocates nothing. */
export function shardHashOfLatin1(key: Key): number {
  let start = isBookkeeping(key) ? BOOKKEEPING_HEAD_BYTES : 0;
  let end = start;
  let open = -1;
  let close = -1;
  for (; end < key.length; end++) {
    const byte = key.charCodeAt(end);
    if (byte === SLASH) break;
    if (byte === OPEN && open < 0) open = end;
    else if (byte === CLOSE && open >= 0 && close < 0) close = end;
  }
  if (close > open + 1) {
    start = open + 1;
    end = close;
  }
  let hash = HASH_START;
  for (let at = start; at < end; at++) {
    hash = Math.imul(hash ^ key.charCodeAt(at), HASH_PRIME);
  }
  return spread(hash);
}

/** Spreads the hashes of similar keys over all bits. */
function spread(hash: number): number {
  hash = Math.imul(hash ^ hash >>> 16, 0x85ebca6b);
  return (hash ^ hash >>> 13) >>> 0;
}

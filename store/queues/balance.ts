/**
 * Weighs what a transaction adds against the messages that it completes. A transaction that adds no
 * more than it removes is accepted although a quota is used up or the disks are full. Otherwise, a
 * backlog that has taken all the room could never drain, because each job stores a result.
 *
 * A message pays only once: the store refuses every further transaction that completes it.
 *
 * @see docs/decisions.md#a-refused-job-waits-in-its-listener
 * @module
 */

import {
  type Access,
  accessesOf,
  type Footprint,
  largestSum,
  needsRoom,
} from "../footprint.ts";
import type { KeyRecord } from "../index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import type { GrowthOf } from "../secondary/growth.ts";
import { baseOf, KEYS_PER_MESSAGE, KIND } from "./keys.ts";
import { heldKey } from "./listeners.ts";

type KeyFinder = Pick<Mvcc, "find">;

/** What the balance needs from the store. `Store` explains each member. */
export interface BalanceNeeds {
  readonly ranges: KeyFinder;
  indexGrowth(footprint: Footprint): GrowthOf;
}

/**
 * What each version weighs in the balance, besides its key and its value: about how many more bytes
 * it takes on the disk. `VERSION_OVERHEAD_BYTES` counts only the version's numbers within a block.
 */
const VERSION_WEIGHT_BYTES = 32;

/**
 * A new message weighs this many times its size. A completed message stays on the disk until the
 * history is compacted, so jobs that each enqueue a successor of their own size could fill any
 * disk. With this factor, all successors of a message are together no larger than that message.
 */
const SUCCESSOR_WEIGHT = 2;

/** True if a request completes messages that have at least as many bytes as the request adds. */
export function paysForItsBytes(
  footprint: Footprint,
  store: BalanceNeeds,
): boolean {
  const keys = store.ranges;
  const completed = completedMessages(footprint, keys);
  if (completed.size === 0) return false;
  const indexGrowthOf = store.indexGrowth(footprint);
  const growthOf = (access: Access): number => {
    const message = completed.get(access);
    if (message !== undefined) {
      // The message's state key is about as long as the key of its record.
      const keyBytes = message.key.length + VERSION_WEIGHT_BYTES;
      return -(message.valueBytes + KEYS_PER_MESSAGE * keyBytes);
    }
    if (access.type === "useQueue") return SUCCESSOR_WEIGHT * access.addedBytes;
    if (access.type !== "store") return needsRoom(access) ? Infinity : 0;
    const { key, valueBytes, rewritesValue } = access;
    const from = rewritesValue ? key : access.from;
    const keptBytes = from === undefined ? 0 : keys.find(from)?.valueBytes ?? 0;
    const { added, addedBytes } = indexGrowthOf(access);
    return key.length + valueBytes + keptBytes + addedBytes +
      (1 + added) * VERSION_WEIGHT_BYTES;
  };
  return largestSum(footprint, growthOf) <= 0;
}

/** True if a request completes messages that have at least as many keys as the request adds. */
export function paysForItsKeys(
  footprint: Footprint,
  store: BalanceNeeds,
): boolean {
  const keys = store.ranges;
  const completed = completedMessages(footprint, keys);
  if (completed.size === 0) return false;
  const indexGrowthOf = store.indexGrowth(footprint);
  // Deletes don't count: the transactions of many jobs could name the same key, and only the first
  // would remove it.
  const growthOf = (access: Access): number => {
    if (completed.has(access)) return -KEYS_PER_MESSAGE;
    if (access.type === "useQueue" && needsRoom(access)) {
      return KEYS_PER_MESSAGE + Number(access.keepsId === true);
    }
    if (access.type !== "store") return 0;
    const { key, from = key } = access;
    return Number(from === key && keys.find(key) === undefined) +
      Math.max(0, indexGrowthOf(access).net);
  };
  return largestSum(footprint, growthOf) <= 0;
}

/**
 * The accesses of a request that are sure to remove a message if their branch runs, each with the
 * record of that message. A message that is named twice is listed once.
 */
function completedMessages(
  footprint: Footprint,
  keys: KeyFinder,
): Map<Access, KeyRecord> {
  const completed = new Map<Access, KeyRecord>();
  const seen = new Set<string>();
  for (const access of accessesOf(footprint)) {
    if (access.type !== "useQueue") continue;
    // This operation could take a message from its listener before a later operation completes it.
    // The transaction would succeed, and the message would stay.
    if (access.releases) return new Map();
    const { completes } = access;
    if (completes === undefined || !heldKey(keys, completes)) continue;
    const key = baseOf(completes.queue) + KIND.message + completes.id;
    if (!seen.has(key)) completed.set(access, keys.find(key)!);
    seen.add(key);
  }
  return completed;
}

/**
 * Weighs what the transaction of a job adds against the job's message. A transaction that adds no
 * more than the message takes is accepted although a quota is used up or the disks are full: the
 * message _pays_ for it. Otherwise, a backlog that has taken all the room could never drain,
 * because each job stores a result.
 *
 * A message pays at most twice. It pays for one transaction with `report`, which the store then
 * notes in the message, and for the transaction that completes it.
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
import type { Mvcc } from "../mvcc.ts";
import type { GrowthOf } from "../indexes/growth.ts";
import { KEYS_PER_MESSAGE } from "./keys.ts";
import type { QueueReader } from "./reader.ts";

/** What the balance needs from the store. `Store` explains each member. */
export interface BalanceNeeds {
  readonly ranges: Pick<Mvcc, "find">;
  readonly queues: Pick<QueueReader, "held" | "settings">;
  indexGrowth(footprint: Footprint): GrowthOf;
}

/**
 * What each version weighs in the balance, besides its key and its value: about how many more bytes
 * it takes on the disk. `VERSION_OVERHEAD_BYTES` counts only the version's numbers within a block.
 */
const VERSION_WEIGHT_BYTES = 32;
/** The most bytes that one pause of a backoff takes in a stored message. */
const PAUSE_BYTES_MAX = 7;

/**
 * A new message weighs this many times its size. Otherwise, a job could enqueue a successor of its
 * own size, and a chain of such jobs would never make room. With this factor, each successor is at
 * most half as large as its predecessor, so the chain ends.
 */
const SUCCESSOR_WEIGHT = 2;

/** A running message that pays for a request. */
interface Payer {
  readonly bytes: number;
  /** True if the request completes the message, and the message has never paid before. */
  readonly paysOnlyNow: boolean;
}

/** True if the messages that pay for a request have at least as many bytes as the request adds. */
export function paysForItsBytes(
  footprint: Footprint,
  store: BalanceNeeds,
): boolean {
  const { ranges: keys, queues } = store;
  const payers = payersOf(footprint, queues);
  if (payers.size === 0) return false;
  const indexGrowthOf = store.indexGrowth(footprint);
  const growthOf = (access: Access): number => {
    if (access.type === "useQueue") {
      const { queue, addedBytes, completes } = access;
      const paidBytes = payers.get(access)?.bytes ?? 0;
      if (addedBytes === 0) return -paidBytes;
      const { keep, defaults } = queues.settings(queue);
      // The store drops the result of a job unless the queue keeps completed messages.
      if (completes) return (keep === null ? 0 : addedBytes) - paidBytes;
      const pauses = defaults?.backoff?.pausesMs.length ?? 0;
      return SUCCESSOR_WEIGHT * (addedBytes + pauses * PAUSE_BYTES_MAX);
    }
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

/** True if the messages that pay for a request count as at least as many keys as it adds. */
export function paysForItsKeys(
  footprint: Footprint,
  store: BalanceNeeds,
): boolean {
  const { ranges: keys, queues } = store;
  const payers = payersOf(footprint, queues);
  if (payers.size === 0) return false;
  // All messages count as the same number of keys, so a chain of successors never ends. If one of
  // its messages could pay twice, the chain would add keys for ever.
  const mayEnqueue = payers.values().every(({ paysOnlyNow }) => paysOnlyNow);
  const indexGrowthOf = store.indexGrowth(footprint);
  // Deletes don't count: the transactions of many jobs could name the same key, and only the first
  // would remove it.
  const growthOf = (access: Access): number => {
    if (payers.has(access)) return -KEYS_PER_MESSAGE;
    if (access.type === "useQueue" && access.addedKeys !== undefined) {
      if (!mayEnqueue) return Infinity;
      const isKept = access.keepsId || queues.settings(access.queue).keep;
      return access.addedKeys + (isKept ? 1 : 0);
    }
    if (access.type !== "store") return 0;
    const { key, from = key } = access;
    return Number(from === key && keys.find(key) === undefined) +
      Math.max(0, indexGrowthOf(access).net);
  };
  return largestSum(footprint, growthOf) <= 0;
}

/**
 * The accesses of a request whose messages pay if their branch runs. A message that is named twice
 * is listed once.
 */
function payersOf(
  footprint: Footprint,
  queues: BalanceNeeds["queues"],
): Map<Access, Payer> {
  const payers = new Map<Access, Payer>();
  const seen = new Set<string>();
  for (const access of accessesOf(footprint)) {
    if (access.type !== "useQueue") continue;
    // This operation could take a message from its listener before a later operation completes it.
    // The transaction would succeed, and the message would stay.
    if (access.releases) return new Map();
    const delivery = access.completes ?? access.holds;
    const held = delivery && queues.held(delivery);
    if (!held || access.holds && held.hasUsedAllowance) continue;
    const name = delivery.queue + "\0" + delivery.id;
    if (seen.has(name)) continue;
    seen.add(name);
    const paysOnlyNow = !access.holds && !held.hasUsedAllowance;
    payers.set(access, { bytes: held.bytes, paysOnlyNow });
  }
  return payers;
}

/**
 * Estimates which shard key holds most of a shard's data. All keys and queues with one shard key
 * stay together, so a split can't shrink a shard that is large because of one shard key.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import { shardKeyOf } from "../proto/formats/shard_key.ts";
import { VERSION_OVERHEAD_BYTES } from "./block_meta.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import type { Ownership } from "./ownership.ts";
import type { MessageIndex } from "./queues/message_index.ts";
import type { Key } from "./range.ts";

/** An estimate looks at this many keys and this many queues at most, so that it stays short. */
const SAMPLES_MAX = 1000;
const ALL_DATA = { start: "", end: null };

/** The shard key with the most data, and its share of the shard's current keys and messages. */
export interface LargestShardKey {
  readonly largestShardKey: Key;
  readonly largestPercent: number;
}

/** What {@linkcode findLargestShardKey} needs from the store. */
export interface ShardKeySizesNeeds {
  readonly index: Pick<KeyIndex, "totals" | "existing" | "keyAt" | "get">;
  readonly messageIndex: Pick<MessageIndex, "heads">;
  readonly ownership: Pick<Ownership, "shard">;
}

/** A sampled key or queue name, with the estimated number of bytes that the sample represents. */
interface Sample {
  readonly key: Key;
  readonly bytes: number;
}

/**
 * Undefined if the database has no shards, or if the shard is empty, has too many queues to look
 * at, or is still deleting the data that a split has given to another shard.
 */
export function findLargestShardKey(
  { index, messageIndex, ownership: { shard } }: ShardKeySizesNeeds,
): LargestShardKey | undefined {
  if (shard === null || shard.trimCursor !== null) return undefined;
  const names = Iterator.from(messageIndex.heads.names(""));
  const queues = names.take(SAMPLES_MAX + 1).toArray()
    .map((key) => ({
      key,
      bytes: messageIndex.heads.queue(key)!.messageBytes,
    }));
  if (queues.length > SAMPLES_MAX) return undefined;
  const bytesByShardKey = new Map<Key, number>();
  let allBytes = 0;
  for (const { key, bytes } of [...sampleKeys(index), ...queues]) {
    const shardKey = toLatin1(shardKeyOf(fromLatin1(key)));
    bytesByShardKey.set(shardKey, (bytesByShardKey.get(shardKey) ?? 0) + bytes);
    allBytes += bytes;
  }
  if (allBytes === 0) return undefined;
  const [largestShardKey, bytes] = bytesByShardKey.entries()
    .reduce((most, entry) => entry[1] > most[1] ? entry : most);
  const largestPercent = Math.floor(100 * bytes / allBytes);
  return { largestShardKey, largestPercent };
}

/** A sample of the existing keys, or all if there are few. The bytes add up to the total size. */
function sampleKeys(index: ShardKeySizesNeeds["index"]): Sample[] {
  const { dataKeys } = index.totals;
  const isComplete = dataKeys <= SAMPLES_MAX;
  const recordAt = (_: unknown, at: number) =>
    index.get(index.keyAt(ALL_DATA, Math.floor(at * dataKeys / SAMPLES_MAX)))!;
  const records = isComplete
    ? index.existing(ALL_DATA).toArray()
    : Array.from({ length: SAMPLES_MAX }, recordAt);
  const samples = records.map(({ key, valueBytes }) => {
    const bytes = key.length + valueBytes + VERSION_OVERHEAD_BYTES;
    return { key, bytes: bytes * dataKeys / records.length };
  });
  if (isComplete) return samples;
  // The largest sample is left out, because a single large value could outweigh all other samples.
  return samples.sort((a, b) => b.bytes - a.bytes).slice(1);
}

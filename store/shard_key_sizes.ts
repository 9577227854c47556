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
import { isIndexKey } from "./indexes/layout.ts";

/** An estimate looks at this many keys and this many queues at most, so that it stays short. */
const SAMPLES_MAX = 1000;
/**
 * Modulo 1, the multiples of the golden ratio spread evenly and never repeat. With a fixed stride
 * instead, the sample could hit only one of several shard keys that a program writes in turn.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/** The shard key with the most data, and its share of the shard's current keys and messages. */
export interface LargestShardKey {
  readonly largestShardKey: Key;
  readonly largestPercent: number;
}

/** What {@linkcode findLargestShardKey} needs from the store. */
export interface ShardKeySizesNeeds {
  readonly index: Pick<KeyIndex, "records" | "isLive">;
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
  const { lastId } = index.records;
  const count = Math.min(lastId, SAMPLES_MAX);
  const isComplete = count === lastId;
  const samples: Sample[] = [];
  for (let at = 0; at < count; at++) {
    const id = 1 +
      (isComplete ? at : Math.floor(at * GOLDEN_RATIO % 1 * lastId));
    if (!index.isLive(id)) continue;
    const { key, valueBytes } = index.records.get(id);
    if (isIndexKey(key)) continue; // The keys of secondary indexes contain no shard key.
    const bytes = key.length + valueBytes + VERSION_OVERHEAD_BYTES;
    samples.push({ key, bytes: bytes * lastId / count });
  }
  if (isComplete) return samples;
  // The largest sample is left out, because a single large value could outweigh all other samples.
  return samples.sort((a, b) => b.bytes - a.bytes).slice(1);
}

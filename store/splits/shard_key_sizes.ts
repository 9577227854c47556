/**
 * Estimates which shard key holds most of a shard's data. All keys and queues with one shard key
 * stay together, so a split can't shrink a shard that is large because of one shard key. The
 * advice on splits (`cluster/placement/split_advice.ts`) uses the estimate to recognize that case.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import { shardKeyOf } from "../../proto/formats/shard_key.ts";
import { fillSlots } from "../budgets/key_slots.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import { KeySampler } from "../key_index/key_sampler.ts";
import type { Ownership } from "../ownership.ts";
import type { MessageIndex } from "../queues/message_index.ts";
import type { Key, KeyVersion } from "../range.ts";
import { VERSION_OVERHEAD_BYTES } from "../versions/block_meta.ts";

/** An estimate looks at this many keys and this many queues at most, so that it stays short. */
const SAMPLES_MAX = 1000;
/** Each estimate replaces only this many of the samples: some neighbouring keys at a few places. */
const NEW_SAMPLES = { places: 4, keysPerPlace: 8 } as const;
/**
 * Bounds the memory of the sample. A short key takes one slot, and a long key takes several
 * (`store/budgets/key_slots.ts`), so very long keys make the sample smaller.
 */
const SAMPLE_SLOTS = 4 * SAMPLES_MAX;
const ALL_DATA = { start: "", end: null };

/** The shard key with the most data, and its share of the shard's current keys and messages. */
export interface LargestShardKey {
  readonly largestShardKey: Key;
  readonly largestPercent: number;
}

/** What {@linkcode ShardKeySizes} needs from the store. */
export interface ShardKeySizesNeeds {
  readonly index: Pick<KeyIndex, "totals" | "existing" | "keyAt" | "timer">;
  readonly messageIndex: Pick<MessageIndex, "heads">;
  readonly ownership: Pick<Ownership, "shard">;
}

/** A sampled key or queue name, with the estimated number of bytes that the sample represents. */
interface Sample {
  readonly key: Key;
  readonly bytes: number;
}

export class ShardKeySizes {
  readonly #store: ShardKeySizesNeeds;
  readonly #sampler: KeySampler;
  /** The sampled keys, the newest first. */
  #sampled: KeyVersion[] = [];
  /** Changes with each split, after which the sampled keys may belong to another shard. */
  #trimmedRevision = 0;

  constructor(store: ShardKeySizesNeeds) {
    this.#store = store;
    this.#sampler = new KeySampler(store.index);
  }

  /**
   * The estimate is rough at first, and follows a change within about 30 calls. Undefined if the
   * database has no shards, or if the shard is empty, has too many queues to look at, or is still
   * deleting the data that a split has given to another shard.
   */
  largest(): LargestShardKey | undefined {
    const { messageIndex: { heads }, ownership: { shard } } = this.#store;
    if (shard === null || shard.trimCursor !== null) return undefined;
    const queues = Iterator.from(heads.names("")).take(SAMPLES_MAX + 1)
      .toArray()
      .map((key) => ({ key, bytes: heads.queue(key)!.messageBytes }));
    if (queues.length > SAMPLES_MAX) return undefined;
    if (shard.trimmedRevision !== this.#trimmedRevision) this.#sampled = [];
    this.#trimmedRevision = shard.trimmedRevision;
    return largestOf([...this.#sampleKeys(), ...queues]);
  }

  /** A sample of the existing keys, or all if there are few. The bytes add up to the total size. */
  #sampleKeys(): Sample[] {
    const { index, index: { totals: { dataKeys } } } = this.#store;
    const first = dataKeys <= SAMPLES_MAX
      ? fillSlots(index.existing(ALL_DATA), SAMPLE_SLOTS)
      : [];
    if (first.length === dataKeys) {
      this.#sampled = [];
      return samplesOf(first, dataKeys);
    }
    for (let count = 0; count < NEW_SAMPLES.places; count++) {
      const start = this.#sampler.next(ALL_DATA, dataKeys);
      const found = index.existing({ start, end: null }).take(
        NEW_SAMPLES.keysPerPlace,
      );
      this.#sampled.unshift(...fillSlots(found, SAMPLE_SLOTS));
      if (index.timer.isUp) break;
    }
    this.#sampled = fillSlots(
      this.#sampled.slice(0, SAMPLES_MAX),
      SAMPLE_SLOTS,
    );
    // The largest sample is left out, because a single large value could outweigh all other
    // samples.
    return samplesOf(this.#sampled, dataKeys).sort((a, b) => b.bytes - a.bytes)
      .slice(1);
  }
}

/** Scales the sizes of sampled keys, so that their sum estimates the size of `keys` keys. */
function samplesOf(records: readonly KeyVersion[], keys: number): Sample[] {
  return records.map(({ key, valueBytes }) => {
    const bytes = key.length + valueBytes + VERSION_OVERHEAD_BYTES;
    return { key, bytes: bytes * keys / records.length };
  });
}

function largestOf(samples: readonly Sample[]): LargestShardKey | undefined {
  const bytesByShardKey = new Map<Key, number>();
  let allBytes = 0;
  for (const { key, bytes } of samples) {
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

/**
 * Measures what the two shards would hold if a shard were split at a cut. Each of these _halves_
 * gets a part of the quota, which must have room for it (`cluster/split/split_quota.ts`).
 *
 * @module
 */

import type { Steps } from "../base/scheduler.ts";
import { positionOfLatin1 } from "../proto/formats/shard_layout.ts";
import { VERSION_OVERHEAD_BYTES } from "./block_meta.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import type { Ownership } from "./ownership.ts";
import { KEYS_PER_MESSAGE } from "./queues/keys.ts";
import type { MessageIndex } from "./queues/message_index.ts";
import type { Key } from "./range.ts";
import type { Rows, StoreState } from "./rows.ts";
import type { Definitions } from "./indexes/definitions.ts";
import {
  definitionKey,
  entryKey,
  entryPrefixOf,
  isIndexKey,
} from "./indexes/layout.ts";

/** One step looks at this many keys, versions or queues. That takes about a millisecond. */
const STEP_ITEMS = 1024;

/** What one of the two shards would hold once it has deleted the other shard's data. */
export interface Half {
  /** As a quota of keys counts them: with the entries of indexes, and with messages. */
  readonly keys: number;
  /** Its share of the bytes of all versions and messages that the store has now, from 0 to 1. */
  readonly byteShare: number;
}

/** What {@linkcode measureHalves} needs from the store. */
export interface HalvesNeeds {
  readonly state: Pick<StoreState, "position">;
  readonly rows: Pick<Rows, "visitVersions">;
  readonly index: Pick<KeyIndex, "records" | "isLive">;
  readonly messageIndex: Pick<MessageIndex, "names" | "queue">;
  readonly indexDefinitions: Pick<Definitions, "all">;
  readonly ownership: Pick<Ownership, "shard">;
}

/** The running totals of a half, or of the data that belongs to neither half. */
interface Tally {
  keys: number;
  bytes: number;
}

type TallyOf = (key: Key) => Tally;

/**
 * Returns the half below the cut, and the half from the cut on. What an earlier split has given to
 * another shard belongs to neither. The store may change between two steps, and the result then
 * includes only some of the changes.
 */
export function* measureHalves(
  store: HalvesNeeds,
  cut: number,
): Steps<readonly [Half, Half]> {
  const { base, start, end } = store.ownership.shard!.range;
  const lower = { keys: 0, bytes: 0 };
  const upper = { keys: 0, bytes: 0 };
  const neither = { keys: 0, bytes: 0 };
  const prefixes = indexPrefixesOf(store);
  const tallyOf = (key: Key) => {
    const path = isIndexKey(key)
      ? prefixes.get(entryPrefixOf(key)) ?? prefixes.get(key)
      : key;
    if (path === undefined) return neither; // The index was dropped.
    const position = positionOfLatin1(path, base);
    if (position < start || position >= end) return neither;
    return position < cut ? lower : upper;
  };
  yield* tallyVersions(store, tallyOf);
  yield* tallyKeys(store, tallyOf);
  yield* tallyMessages(store, tallyOf);
  const allBytes = Math.max(1, lower.bytes + upper.bytes + neither.bytes);
  const halfOf = ({ keys, bytes }: Tally) => ({
    keys,
    byteShare: bytes / allBytes,
  });
  return [halfOf(lower), halfOf(upper)];
}

/**
 * A secondary index covers the records under a prefix, and belongs to the shard of that prefix. The
 * keys that store the index don't begin with the prefix, so their hash would give the wrong shard.
 * The returned map leads to the prefix from the key of the index's definition, and from the bytes
 * with which the keys of all its entries begin.
 */
function indexPrefixesOf({ indexDefinitions }: HalvesNeeds): Map<Key, Key> {
  const prefixes = new Map<Key, Key>();
  for (const { index, id, state } of indexDefinitions.all()) {
    prefixes.set(definitionKey(index), index.prefix);
    if (state !== "failed") prefixes.set(entryKey(id, ""), index.prefix);
  }
  return prefixes;
}

/** Adds up the bytes of all versions, because a quota of bytes counts the history, too. */
function* tallyVersions(
  { rows, state: { position: lastPosition } }: HalvesNeeds,
  tallyOf: TallyOf,
): Steps<void> {
  for (let next = 0; next <= lastPosition; yield) {
    const first = next;
    rows.visitVersions(first, STEP_ITEMS, ({ key, valueBytes, position }) => {
      tallyOf(key.toString()).bytes += key.length + valueBytes +
        VERSION_OVERHEAD_BYTES;
      next = position + 1;
      return true;
    });
    if (next === first) return;
  }
}

function* tallyKeys({ index }: HalvesNeeds, tallyOf: TallyOf): Steps<void> {
  const { lastId } = index.records;
  for (let id = 1; id <= lastId; id++) {
    if (index.isLive(id)) tallyOf(index.records.keys.key(id)).keys++;
    if (id % STEP_ITEMS === 0) yield;
  }
}

function* tallyMessages(
  { messageIndex }: HalvesNeeds,
  tallyOf: TallyOf,
): Steps<void> {
  let visited = 0;
  for (const name of messageIndex.names("")) {
    const { totals: { unfinished, completed }, messageBytes } = messageIndex
      .queue(name)!;
    const tally = tallyOf(name);
    tally.keys += KEYS_PER_MESSAGE * unfinished + completed;
    tally.bytes += messageBytes;
    if (++visited % STEP_ITEMS === 0) yield;
  }
}

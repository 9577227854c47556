/**
 * Predicts what a request adds to secondary indexes, so that quotas and full disks can count the
 * entries before the request is in the log. A footprint can't say that by itself: the entries
 * depend on the indexes that exist, and on the values that the request replaces.
 *
 * An estimate from the size of a value would have to assume an array of a thousand elements, and
 * would refuse ordinary writes long before the quota is reached. So this module computes the
 * entries as the write will. For a key that no index covers, it reads and parses nothing.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { NO_BYTES } from "../../base/protobuf.ts";
import { isUnindexable, parseRecord } from "../../proto/formats/index_entry.ts";
import type { Index } from "../../proto/generated/kvstore.ts";
import {
  type Access,
  accessesOf,
  type Footprint,
  type StoreAccess,
} from "../footprint.ts";
import type { Mvcc } from "../mvcc.ts";
import { isOneKey, type Key } from "../range.ts";
import { nextRecords, STEP } from "./build.ts";
import type { Definitions } from "./definitions.ts";
import {
  type ActiveIndex,
  activeIndexOf,
  ENTRY_OVERHEAD_BYTES,
  entryKeyOf,
  indexForKey,
  tuplesIn,
} from "./entries.ts";
import { buildRange, definitionKey } from "./layout.ts";

/** What one access of a request adds to the keys of indexes. */
export interface Growth {
  /** The number of keys that the access creates. */
  readonly added: number;
  /** The size of these keys. */
  readonly addedBytes: number;
  /** The number of keys afterwards, minus the number before. Negative if there will be fewer. */
  readonly net: number;
}

/** Returns the growth for each access of one footprint. */
export type GrowthOf = (access: Access) => Growth;

const NO_GROWTH: Growth = { added: 0, addedBytes: 0, net: 0 };
const noGrowth: GrowthOf = () => NO_GROWTH;

/**
 * A prediction can't pause, so it examines only this many entries. Otherwise, a large transaction
 * could stall the node. The remaining writes of indexed keys count with an upper bound.
 */
const EXAMINED_MAX = 50_000;
/** The most that the store lets one write or transaction add. */
const LARGEST = {
  keys: LIMITS.indexBytesPerWriteMax / ENTRY_OVERHEAD_BYTES,
  bytes: LIMITS.indexBytesPerWriteMax,
};
const ARRAY_START = "[".charCodeAt(0);

/** What a prediction needs from the store. */
export interface GrowthNeeds {
  readonly keys: Pick<Mvcc, "find" | "visit" | "read">;
  readonly definitions: Pick<Definitions, "covering" | "get" | "inherited">;
}

/** Predicts the growth of the indexes if a request with this footprint were applied now. */
export function predictGrowth(
  footprint: Footprint,
  store: GrowthNeeds,
): GrowthOf {
  const accesses = accessesOf(footprint).filter((access) =>
    changesIndexes(access, store.definitions)
  );
  if (accesses.length === 0) return noGrowth;
  const prediction = new Prediction(store);
  const growths = new Map(
    accesses.map((access) => [access, prediction.growthOf(access)]),
  );
  return (access) => growths.get(access) ?? NO_GROWTH;
}

/**
 * Leaves out the deletes of ranges: they add nothing, and counting their entries takes too long.
 */
function changesIndexes(
  access: Access,
  definitions: GrowthNeeds["definitions"],
): boolean {
  if (access.type === "changeIndex") return access.creates;
  if (access.type === "store") return definitions.covering(access.key) !== null;
  return access.type === "delete" && isOneKey(access.range) &&
    definitions.covering(access.range.start) !== null;
}

/** Computes the growth for the accesses of one request. */
class Prediction {
  readonly #keys: GrowthNeeds["keys"];
  readonly #definitions: GrowthNeeds["definitions"];
  /** The number of entries that were computed so far. */
  #examined = 0;
  /** The parts of {@linkcode LARGEST} that no write has counted yet. Each covers all writes. */
  readonly #uncounted = { ...LARGEST };

  constructor({ keys, definitions }: GrowthNeeds) {
    this.#keys = keys;
    this.#definitions = definitions;
  }

  growthOf(access: Access): Growth {
    if (access.type === "changeIndex") return this.#ofCreation(access.index);
    if (this.#examined > EXAMINED_MAX) {
      return access.type === "store" ? this.#ofUnexamined(access) : NO_GROWTH;
    }
    if (access.type === "store") return this.#ofStore(access);
    if (access.type !== "delete") return NO_GROWTH;
    return { ...NO_GROWTH, net: -this.#countStored(access.range.start) };
  }

  /** An upper bound without parsing: a value without an array has at most one entry per index. */
  #ofUnexamined({ key, value, from }: StoreAccess): Growth {
    const { keys, bytes: addedBytes } = this.#uncounted;
    const isFlat = from === undefined && value?.includes(ARRAY_START) === false;
    this.#uncounted.bytes = 0;
    if (!isFlat) this.#uncounted.keys = 0;
    const added = isFlat ? this.#definitions.covering(key)!.length : keys;
    return { added, addedBytes, net: added };
  }

  #ofStore(access: StoreAccess): Growth {
    const { key, value } = access;
    // A write that keeps the value adds entries, too, if a build hasn't reached the record yet.
    const from = access.rewritesValue ? key : access.from;
    if (value === undefined && from === undefined) return NO_GROWTH;
    const head = from === undefined ? NO_BYTES : this.#valueOf(from);
    const indexes = this.#definitions.covering(key)!;
    const entries = this.#entriesOf(key, joined(head, value), indexes);
    const added = entries.filter((entry) => !this.#keys.find(entry));
    if (added.length === 0) return NO_GROWTH;
    const isRename = from !== undefined && from !== key;
    const before = this.#countStored(key) +
      (isRename ? this.#countStored(from) : 0);
    return { ...growthBy(added), net: entries.length - before };
  }

  /** The definition of an index, and the entries that the first step of its build adds. */
  #ofCreation(index: Index): Growth {
    const { state } = this.#definitions.get(index) ??
      this.#definitions.inherited(index) ?? {};
    if (state === "ready" || state === "building") return NO_GROWTH;
    const stored = { index, id: 0, cursor: buildRange(index).start };
    const active = activeIndexOf(stored);
    const added = [definitionKey(index)];
    let bytes = 0;
    for (const { key, position } of nextRecords(stored, this.#keys).records) {
      if (bytes >= STEP.entryBytes) break;
      const { value } = this.#keys.read(position);
      const indexes = [indexForKey(active, key)];
      for (const entry of this.#entriesOf(key, value, indexes)) {
        added.push(entry);
        bytes += entry.length;
      }
    }
    return growthBy(added);
  }

  /** The number of entries that a record has now. A build may not have reached the record yet. */
  #countStored(key: Key): number {
    const indexes = this.#definitions.covering(key);
    if (indexes === null) return 0;
    return this.#entriesOf(key, this.#valueOf(key), indexes)
      .filter((entry) => this.#keys.find(entry)).length;
  }

  /** The keys of the entries for a value. An index that refuses the value gets no entries. */
  #entriesOf(
    key: Key,
    value: Uint8Array,
    indexes: readonly ActiveIndex[],
  ): Key[] {
    const record = parseRecord(value);
    const entries = indexes.flatMap((index) => {
      const tuples = tuplesIn(index, key, record);
      if (isUnindexable(tuples)) return [];
      return tuples.map((tuple) => entryKeyOf(index, tuple, key));
    });
    this.#examined += entries.length;
    return entries;
  }

  /** Empty if the key doesn't exist. */
  #valueOf(key: Key): Uint8Array {
    const record = this.#keys.find(key);
    return record ? this.#keys.read(record.position).value : NO_BYTES;
  }
}

function growthBy(keys: readonly Key[]): Growth {
  const addedBytes = keys.reduce((sum, { length }) => sum + length, 0);
  return { added: keys.length, addedBytes, net: keys.length };
}

function joined(head: Uint8Array, tail: Uint8Array = NO_BYTES): Uint8Array {
  if (head.length === 0) return tail;
  const bytes = new Uint8Array(head.length + tail.length);
  bytes.set(head);
  bytes.set(tail, head.length);
  return bytes;
}

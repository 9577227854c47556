/**
 * Counts the keys of an index as users think of them: without the bookkeeping keys of queues, locks
 * and secondary indexes, and without the foreign keys that a split has given to another shard. A
 * status would otherwise show them as data.
 *
 * @module
 */

import { BOOKKEEPING } from "../../proto/formats/bookkeeping.ts";
import type { IndexCounts } from "../../proto/generated/kvstore.ts";
import type { KeyView } from "./key_arena.ts";

/** One step of the search for foreign keys looks at this many records, in a few milliseconds. */
const STEP_RECORDS = 8192;

/** What a database or a shard holds. */
export interface Contents {
  /** The keys of programs, without bookkeeping keys. */
  readonly keys: number;
  /** The messages of all queues that haven't completed, dead letters included. */
  readonly messages: number;
  /** The secondary indexes. Undefined if there are none. */
  readonly indexes?: IndexCounts | undefined;
  /**
   * Only for a shard that has split or comes from a split: the width of the hash range that the
   * counts cover. 0 while the counts are unknown or estimated.
   */
  readonly countedWidth?: number | undefined;
}

/** What two shards hold together. */
export function addContents(a: Contents, b: Contents): Contents {
  const sum = (count: keyof IndexCounts) =>
    (a.indexes?.[count] ?? 0) + (b.indexes?.[count] ?? 0);
  return {
    keys: a.keys + b.keys,
    messages: a.messages + b.messages,
    indexes: (a.indexes ?? b.indexes) && {
      ready: sum("ready"),
      building: sum("building"),
      failed: sum("failed"),
      entries: sum("entries"),
    },
  };
}

/** The records of the index whose keys are counted. Their ids begin at 1. */
export interface CountedRecords {
  lastId(): number;
  /** The key of a record; null if that key doesn't exist now. */
  liveKey(id: number): KeyView | null;
}

/** The keys that a shard owns while it still has foreign keys. */
export interface OwnedKeys {
  readonly isOwned: (key: string) => boolean;
  /** The width of the shard's hash range, which every split changes. */
  readonly width: number;
}

/** The state of a search for foreign keys. */
interface Search extends OwnedKeys {
  /** The records below this id have been searched; Infinity once all have. */
  nextId: number;
  /** The number of existing keys in the searched records, and of the owned keys among them. */
  keys: number;
  owned: number;
}

export class KeyCensus {
  readonly #records: CountedRecords;
  /** The number of existing keys that aren't bookkeeping keys, including foreign keys. */
  #keys = 0;
  /** Null if there are no foreign keys. */
  #search: Search | null = null;

  constructor(records: CountedRecords) {
    this.#records = records;
  }

  /** The number of owned keys. Unless {@linkcode isExact}, an estimate from the search so far. */
  get keys(): number {
    const search = this.#search;
    if (search === null || search.keys === 0) return this.#keys;
    return Math.round(search.owned * (this.#keys / search.keys));
  }

  get isExact(): boolean {
    return this.#search === null || this.#search.nextId === Infinity;
  }

  /** Call with 1 when the key of a record begins to exist, and with -1 when it is deleted. */
  count(key: KeyView, id: number, change: number): void {
    if (key.startsWith(BOOKKEEPING)) return;
    this.#keys += change;
    if (this.#search !== null && id < this.#search.nextId) {
      this.#tally(key, change);
    }
  }

  /**
   * Searches some more records for foreign keys. Hashing all keys at once would block the node for
   * seconds. `owned` is null if the shard has no foreign keys.
   */
  advance(owned: OwnedKeys | null): void {
    if (owned?.width !== this.#search?.width) {
      this.#search = owned && { ...owned, nextId: 1, keys: 0, owned: 0 };
    }
    const search = this.#search;
    if (search === null) return;
    const lastId = this.#records.lastId();
    const endId = Math.min(search.nextId + STEP_RECORDS, lastId + 1);
    for (let id = search.nextId; id < endId; id++) {
      const key = this.#records.liveKey(id);
      if (key !== null && !key.startsWith(BOOKKEEPING)) this.#tally(key, 1);
    }
    search.nextId = endId > lastId ? Infinity : endId;
  }

  #tally(key: KeyView, change: number): void {
    const search = this.#search!;
    search.keys += change;
    if (search.isOwned(key.toString())) search.owned += change;
  }
}

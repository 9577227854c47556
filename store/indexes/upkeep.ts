/**
 * Changes the entries of secondary indexes together with their records, in the same revision.
 * `Keys` calls it for every put and delete, so it covers all APIs, leases and TTLs. An entry that
 * the old and the new value both have stays as it is.
 *
 * While an index is being built, a record may lack its entries. So this module deletes only entries
 * that exist, and adds every entry that is missing.
 *
 * @module
 */

import {
  isUnindexable,
  parseRecord,
  type Tuple,
} from "../../proto/formats/index_entry.ts";
import type { Index, IndexInfo } from "../../proto/generated/kvstore.ts";
import type { KeyRecord } from "../key_index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Pace } from "../pace.ts";
import type { Key } from "../range.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { Definitions } from "./definitions.ts";
import {
  type ActiveIndex,
  describeIndex,
  entryKeyOf,
  tuplesIn,
  unindexableError,
  VALUE_BYTES_PER_KEY,
} from "./entries.ts";
import { duplicateFlawKey, stateOf, unindexableFlawKey } from "./flaws.ts";
import type { IndexWriter } from "./index_writer.ts";
import { prefixRange } from "./layout.ts";

/** The entries that a record will have after a write. */
export interface RecordEntries {
  readonly key: Key;
  readonly indexes: readonly ActiveIndex[];
  /** For each of `indexes`, the sorted tuples of the record's entries. */
  readonly tuples: readonly (readonly Tuple[])[];
}

/** What {@linkcode IndexUpkeep} needs from the store. */
export interface IndexUpkeepNeeds {
  readonly mvcc: Pick<Mvcc, "read" | "find" | "count" | "visitAt" | "revision">;
  readonly definitions: Pick<
    Definitions,
    "covering" | "hasActive" | "markMultikey" | "get" | "inherited"
  >;
  readonly writer: Pick<IndexWriter, "add" | "delete">;
  readonly pace: Pick<Pace, "spend">;
}

export class IndexUpkeep {
  readonly #mvcc: IndexUpkeepNeeds["mvcc"];
  readonly #definitions: IndexUpkeepNeeds["definitions"];
  readonly #writer: IndexUpkeepNeeds["writer"];
  readonly #pace: IndexUpkeepNeeds["pace"];

  constructor({ mvcc, definitions, writer, pace }: IndexUpkeepNeeds) {
    this.#mvcc = mvcc;
    this.#definitions = definitions;
    this.#writer = writer;
    this.#pace = pace;
  }

  get hasIndexes(): boolean {
    return this.#definitions.hasActive;
  }

  covers(key: Key): boolean {
    return this.#definitions.covering(key) !== null;
  }

  /**
   * The error for a write that requires an index which isn't ready, or null. It leaves out why a
   * build has failed, because the writer may have no permission to read the records at fault.
   */
  checkReady(required: readonly Index[] | undefined): ErrorResult | null {
    if (required === undefined) return null;
    for (const index of required) {
      const state = this.#stateOf(index);
      if (state === "ready") continue;
      const text = `The write requires the ${
        describeIndex(index)
      }, which is not ready (${state})`;
      return errorResult("INDEX_NOT_READY", text);
    }
    return null;
  }

  #stateOf(index: Index): IndexInfo["state"] | "missing" {
    const own = this.#definitions.get(index)?.state ?? "missing";
    if (own === "ready") return own;
    const inherited = this.#definitions.inherited(index);
    if (inherited === undefined) return own;
    const keys = { mvcc: this.#mvcc, revision: this.#mvcc.revision };
    return stateOf(inherited, keys);
  }

  /**
   * The entries that a key would have with this value, or the error if an index refuses the value.
   * Null if no index covers the key. It changes nothing, and doesn't look for duplicates.
   */
  entriesOf(key: Key, value: Uint8Array): RecordEntries | ErrorResult | null {
    const indexes = this.#definitions.covering(key);
    if (indexes === null) return null;
    this.#pace.spend(value.length / VALUE_BYTES_PER_KEY);
    const record = parseRecord(value);
    const tuples: (readonly Tuple[])[] = [];
    for (const index of indexes) {
      const found = tuplesIn(index, key, record);
      if (isUnindexable(found)) return unindexableError(index, key, found);
      tuples.push(found);
    }
    return { key, indexes, tuples };
  }

  /** Gives a record these entries. `old` is the version that the write replaces, if any. */
  replace(
    { key, indexes, tuples }: RecordEntries,
    old: KeyRecord | undefined,
    revision: number,
  ): void {
    if (old !== undefined) this.#deleteStale(old, indexes, tuples, revision);
    for (let at = 0; at < indexes.length; at++) {
      if (tuples[at]!.length > 1) {
        this.#definitions.markMultikey(indexes[at]!, revision);
      }
      for (const tuple of tuples[at]!) {
        this.#writer.add(entryKeyOf(indexes[at]!, tuple, key), revision);
      }
    }
  }

  /** Deletes all entries of a record that is being deleted. */
  remove(record: KeyRecord, revision: number): void {
    const indexes = this.#definitions.covering(record.key);
    if (indexes !== null) this.#deleteStale(record, indexes, [], revision);
  }

  /** Deletes the entries of a record's old version, except for the tuples that are `kept`. */
  #deleteStale(
    { key, position, valueBytes }: KeyRecord,
    indexes: readonly ActiveIndex[],
    kept: RecordEntries["tuples"],
    revision: number,
  ): void {
    this.#pace.spend(1 + valueBytes / VALUE_BYTES_PER_KEY);
    const record = parseRecord(this.#mvcc.read(position).value);
    for (let at = 0; at < indexes.length; at++) {
      const index = indexes[at]!;
      const tuples = tuplesIn(index, key, record);
      // Such a record is older than the index, and has no entries. A build may have noted a flaw.
      if (isUnindexable(tuples)) {
        if (index.tenantPrefix) {
          this.#writer.delete(unindexableFlawKey(index, key), revision);
        }
        continue;
      }
      // Both lists are sorted, so one pass over each finds the difference.
      const staying = kept[at] ?? [];
      let next = 0;
      for (const tuple of tuples) {
        while (next < staying.length && staying[next]! < tuple) next++;
        if (staying[next] === tuple) continue;
        this.#writer.delete(entryKeyOf(index, tuple, key), revision);
        if (index.tenantPrefix && index.unique) {
          this.#deleteRepairedFlaw(index, { tuple, revision });
        }
      }
    }
  }

  /** Deletes the flaw of a tuple, if there is one, once only one record has the tuple. */
  #deleteRepairedFlaw(
    index: ActiveIndex,
    { tuple, revision }: { tuple: Tuple; revision: number },
  ): void {
    const flaw = duplicateFlawKey(index, tuple);
    if (this.#mvcc.find(flaw) === undefined) return;
    const owners = this.#mvcc.count(prefixRange(index.entryPrefix + tuple), 0);
    if (owners < 2) this.#writer.delete(flaw, revision);
  }
}

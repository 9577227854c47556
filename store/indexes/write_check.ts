/**
 * Checks the writes of one command against the unique indexes, before the command changes anything.
 * Only the state after the whole command counts, as with a deferred constraint in SQL. So a
 * transaction may swap the values of two records, or delete a record and give its value to another.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import type { Mvcc } from "../mvcc.ts";
import { isOneKey, type Key, type KeyRange } from "../range.ts";
import { RangeIndex } from "../range_index.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import {
  duplicateError,
  entriesBytes,
  mustBeUnique,
  ownerOf,
} from "./entries.ts";
import type { RecordEntries } from "./upkeep.ts";

export class WriteCheck {
  /** The entries of the indexed records that the command puts, by the keys of the records. */
  readonly #puts = new Map<Key, RecordEntries>();
  #deletedKeys: Set<Key> | undefined;
  #deletedRanges: RangeIndex<KeyRange> | undefined;
  #bytes = 0;

  /** Notes a put. Returns an error if the command's entries have become too large. */
  addPut(entries: RecordEntries): ErrorResult | null {
    const { key } = entries;
    this.#puts.set(key, entries);
    for (const tuples of entries.tuples) {
      this.#bytes += entriesBytes(key, tuples);
    }
    const max = LIMITS.indexBytesPerWriteMax;
    if (this.#bytes <= max) return null;
    return errorResult(
      "REQUEST_TOO_LARGE",
      `The index entries of the write would take ${this.#bytes} bytes or more, at most ${max} (indexBytesPerWriteMax)`,
    );
  }

  addDelete(range: KeyRange): void {
    if (isOneKey(range)) (this.#deletedKeys ??= new Set()).add(range.start);
    else (this.#deletedRanges ??= new RangeIndex()).add(range, range);
  }

  /** The entries that {@linkcode addPut} got for a key; null if no index covers the key. */
  entriesOf(key: Key): RecordEntries | null {
    return this.#puts.get(key) ?? null;
  }

  /** The error if two records would have the same unique values after the command, or null. */
  *findDuplicate(
    mvcc: Pick<Mvcc, "visit">,
    command: { mustPause(): boolean },
  ): Steps<ErrorResult | null> {
    /** Which of the command's records takes each unique tuple. A single put needs no such map. */
    const claims = this.#puts.size > 1 ? new Map<string, Key>() : null;
    const isIgnored = (key: Key) => this.#changes(key);
    for (const { key, indexes, tuples } of this.#puts.values()) {
      for (let at = 0; at < indexes.length; at++) {
        const index = indexes[at]!;
        for (const tuple of tuples[at]!) {
          if (!mustBeUnique(index, tuple)) continue;
          if (command.mustPause()) yield;
          const owner = ownerOf(mvcc, index, { tuple, isIgnored });
          if (owner !== null) {
            return duplicateError(index, { key, otherKey: owner });
          }
          const rival = claims?.getOrInsert(index.entryPrefix + tuple, key);
          if (rival === undefined || rival === key) continue;
          // Blames the record that is new to the value, whichever of the two comes first.
          return ownerOf(mvcc, index, { tuple }) === key
            ? duplicateError(index, { key: rival, otherKey: key })
            : duplicateError(index, { key, otherKey: rival });
        }
      }
    }
    return null;
  }

  /** True if the command puts or deletes a record, so that its present entries don't count. */
  #changes(key: Key): boolean {
    return this.#puts.has(key) || this.#deletedKeys?.has(key) === true ||
      (this.#deletedRanges?.at(key).length ?? 0) > 0;
  }
}

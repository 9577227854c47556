/**
 * Derives the entries of all indexes from their records, in a store that has none: after a restore
 * has loaded a backup, or after a damaged key index was rebuilt from the rows.
 *
 * Unlike a build, a derivation parses each record once for all its indexes, and checks nothing,
 * because the definitions and flaws among the rows already say what the checks have found.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import { WORK, workToRead } from "../../base/work.ts";
import { isUnindexable } from "../../proto/formats/index_entry.ts";
import type { Digest } from "../digest.ts";
import type { KeyRecord } from "../key_index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Ownership } from "../ownership.ts";
import type { Pace } from "../pace.ts";
import type { Key } from "../range.ts";
import { readValues } from "../values.ts";
import { STEP } from "./build.ts";
import { Definitions } from "./definitions.ts";
import {
  type ActiveIndex,
  entriesBytes,
  entryKeyOf,
  tuplesIn,
} from "./entries.ts";
import { IndexWriter } from "./index_writer.ts";

/** A step passes this many keys at most, whether or not an index covers them. */
const STEP_VISITS = 10_000;

/** What {@linkcode Derivation} needs from the store. */
export interface DerivationNeeds {
  readonly mvcc: Mvcc;
  readonly digest: Digest;
  readonly pace: Pace;
  readonly ownership: Pick<Ownership, "historyFilter">;
}

/** A record, and the indexes in which it has entries. */
interface Covered extends KeyRecord {
  readonly indexes: readonly ActiveIndex[];
}

/** Knows the definitions that the store has when it is created. */
export class Derivation {
  readonly #store: DerivationNeeds;
  readonly #writer: IndexWriter;
  readonly #definitions: Definitions;

  constructor(store: DerivationNeeds) {
    this.#store = store;
    this.#writer = new IndexWriter(store);
    this.#definitions = new Definitions({ ...store, writer: this.#writer });
    this.#definitions.load({ isRestoring: false });
  }

  /** False if the store has no index. */
  get isNeeded(): boolean {
    return this.#definitions.hasActive;
  }

  /**
   * Adds the entries of the next records from `start` on, in the current revision. Returns the
   * start of the next step, which is the same on all replicas, or null after the last step.
   */
  *step(start: Key): Steps<Key | null> {
    if (!this.isNeeded) return null;
    const { mvcc, pace } = this.#store;
    const { revision } = mvcc;
    let { records, next } = yield* this.#nextRecords(start);
    const values = yield* readValues(records, {
      source: mvcc,
      at: { revision },
    });
    const entries: Key[] = [];
    let bytes = 0;
    for (const [at, { key, indexes }] of records.entries()) {
      if (bytes >= STEP.entryBytes) {
        next = key;
        break;
      }
      const value = values[at]!;
      if (pace.meter(workToRead(value.length))) yield;
      const all = yield* tuplesIn(indexes, { key, value }, pace.meter);
      for (const [number, tuples] of all.entries()) {
        if (isUnindexable(tuples)) continue;
        bytes += entriesBytes(key, tuples);
        for (const tuple of tuples) {
          entries.push(entryKeyOf(indexes[number]!, tuple, key));
        }
      }
    }
    yield* this.#writer.addEntries(entries, revision);
    return next;
  }

  *#nextRecords(start: Key): Steps<{ records: Covered[]; next: Key | null }> {
    const { mvcc, pace } = this.#store;
    const definitions = this.#definitions;
    const records: Covered[] = [];
    let visited = 0;
    let bytes = 0;
    for (const record of mvcc.existing({ start, end: null })) {
      if (pace.meter(WORK.visit)) yield;
      const isFull = visited++ === STEP_VISITS || bytes >= STEP.valueBytes ||
        records.length === LIMITS.indexBuildStepRecords;
      if (isFull) return { records, next: record.key };
      bytes += record.key.length;
      const indexes = definitions.covering(record.key)
        ?.filter((index) => definitions.hasEntriesOf(index, record));
      if (!indexes?.length) continue;
      records.push({ ...record, indexes });
      bytes += record.valueBytes;
    }
    return { records, next: null };
  }
}

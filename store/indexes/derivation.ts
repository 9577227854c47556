/**
 * Derives the entries and doubts of all indexes from their records, in a store that has none: after
 * a restore has loaded a backup, or in a _rescue_, which rebuilds a damaged key index from the rows
 * (`cluster/backup/index_rebuild.ts`).
 *
 * Unlike a build, a derivation parses each record once for all its indexes, and checks nothing,
 * because the definitions and flaws (`flaws.ts`) among the rows already say what the checks have
 * found. It reads the records in the order of their rows. In the order of their keys, it would read
 * a whole block of rows from the disk for each record.
 *
 * Entries must be derived because they have no rows, and are in no backup. Such rows would take
 * much of the file, and no query or watch needs them. A restore to a point in time and a rescue
 * would need the derivation anyway.
 *
 * The entries of a dropped index can't be derived. So a rescue during their delete can't promise
 * the same revisions for the last writes, and says so.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK, workToRead } from "../../base/resources/work.ts";
import { isUnindexable } from "../../proto/formats/index_entry.ts";
import type { Digest } from "../verification/digest.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Ownership } from "../ownership.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { Rows, VersionMeta } from "../rows.ts";
import { readValues } from "../versions/values.ts";
import { STEP } from "./build.ts";
import { Definitions } from "./definitions.ts";
import {
  type ActiveIndex,
  doubtBytes,
  entriesBytes,
  entryKeyOf,
  parseRecord,
} from "./entries.ts";
import { IndexWriter } from "./index_writer.ts";

/** A step passes this many positions at most, whether or not they have records. */
const STEP_POSITIONS = 10_000;
/** How many rows one scan reads. They are few, because a key can have megabytes. */
const SCAN_ROWS = 32;

/** What {@linkcode Derivation} needs from the store. */
export interface DerivationNeeds {
  readonly mvcc: Mvcc;
  readonly rows: Pick<Rows, "scanVersions">;
  readonly digest: Digest;
  readonly stepBudget: StepBudget;
  readonly ownership: Pick<Ownership, "historyFilter">;
}

/** A record, and the indexes in which it has entries. */
interface Covered extends KeyVersion {
  readonly indexes: readonly ActiveIndex[];
}

/** The keys of some entries, and the row position of the records that follow; null at the end. */
export interface Derived {
  readonly entries: Key[];
  readonly next: number | null;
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

  get definitions(): Pick<Definitions, "withId" | "isForeign"> {
    return this.#definitions;
  }

  /** False if the store has no index. */
  get isNeeded(): boolean {
    return this.#definitions.hasActive;
  }

  /**
   * Adds the entries of the next records from a row position on, in the current revision. Returns
   * the position for the next step, or null after the last step.
   */
  *step(start: number): Steps<number | null> {
    const { entries, next } = yield* this.entriesFrom(start);
    yield* this.#writer.addEntries(entries, this.#store.mvcc.revision);
    return next;
  }

  /** Like {@linkcode step}, but only returns the keys of the entries. */
  *entriesFrom(start: number): Steps<Derived> {
    if (!this.isNeeded) return { entries: [], next: null };
    const { records, next } = yield* this.#nextRecords(start);
    const derived = yield* this.#derive(records);
    return { entries: derived.entries, next: derived.next ?? next };
  }

  /** The keys of the entries that a record must have; none if the record doesn't exist. */
  *entriesOf(key: Key): Steps<Key[]> {
    const record = this.#store.mvcc.find(key);
    const covered = record && this.#coveredAt(record);
    return covered ? (yield* this.#derive([covered])).entries : [];
  }

  /** Takes at least the first record. `next` is null if it has taken all of them. */
  *#derive(records: readonly Covered[]): Steps<Derived> {
    const { mvcc, stepBudget } = this.#store;
    const values = yield* readValues(records, {
      source: mvcc,
      at: { revision: mvcc.revision },
    });
    const entries: Key[] = [];
    let bytes = 0;
    for (const [at, record] of records.entries()) {
      const { key, position, indexes } = record;
      if (bytes >= STEP.entryBytes) return { entries, next: position };
      const value = values[at]!;
      if (stepBudget.meter(workToRead(value.length))) yield;
      const { tuples: all, doubtKinds } = yield* parseRecord(
        indexes,
        { key, value },
        stepBudget.meter,
      );
      for (const [number, index] of indexes.entries()) {
        // A record's `kind` is a text with its version and its gaps (`doubts.ts`).
        const tuples = all[number]!, kind = doubtKinds[number];
        const doubt = this.#definitions.doubtOf(index, record, kind);
        if (doubt !== null) entries.push(doubt);
        bytes += doubtBytes(key, kind);
        if (isUnindexable(tuples)) continue;
        bytes += entriesBytes(key, tuples);
        for (const tuple of tuples) {
          entries.push(entryKeyOf(index, tuple, key));
        }
      }
    }
    return { entries, next: null };
  }

  /** Only current records count for the limits, because replicas differ in their other rows. */
  *#nextRecords(
    start: number,
  ): Steps<{ records: Covered[]; next: number | null }> {
    const { mvcc, stepBudget } = this.#store;
    const end = Math.min(start + STEP_POSITIONS, mvcc.nextPosition);
    const records: Covered[] = [];
    let bytes = 0;
    for (const row of this.#rowsFrom(start)) {
      if (row.position >= end) break;
      if (stepBudget.meter(WORK.lookup + row.key.length * WORK.readByte)) yield;
      const record = this.#coveredAt(row);
      if (record === null) continue;
      const isFull = bytes >= STEP.valueBytes ||
        records.length === LIMITS.indexBuildStepRecords;
      if (isFull) return { records, next: row.position };
      records.push(record);
      bytes += record.key.length + record.valueBytes;
    }
    return { records, next: end < mvcc.nextPosition ? end : null };
  }

  *#rowsFrom(position: number): Generator<VersionMeta> {
    for (;;) {
      const rows = this.#store.rows.scanVersions(position, SCAN_ROWS);
      if (rows.length === 0) return;
      yield* rows;
      position = rows.at(-1)!.position + 1;
    }
  }

  /** Null unless a row is the current version of a record that has entries. */
  #coveredAt(
    { key, position }: Pick<VersionMeta, "key" | "position">,
  ): Covered | null {
    const definitions = this.#definitions;
    const covering = definitions.covering(key);
    const record = covering && this.#store.mvcc.find(key);
    if (record?.position !== position) return null;
    const indexes = covering!.filter((index) =>
      definitions.hasEntriesOf(index, record)
    );
    return indexes.length > 0 ? { ...record, indexes } : null;
  }
}

/**
 * The entries that one run of a transaction's function (`run.ts`) will add to one index, and remove
 * from it. The run's queries must show its own writes. The store hasn't seen these writes yet, so
 * the client computes the entries, by the rules of the store.
 *
 * @module
 */

import { allSteps } from "../../base/resources/scheduler.ts";
import { UNMETERED } from "../../base/resources/work.ts";
import type { IndexSelection } from "../../proto/formats/index_selection.ts";
import type { Entry } from "../calls/result.ts";
import { includes, type Span } from "../calls/span.ts";
import type { OwnIndexEntry } from "./query.ts";
import { lookUpAll, WrittenKeys } from "./written_keys.ts";

/** The writes of a run. Each function takes the name of a key. */
interface Writes {
  /** See `PendingWrites.log`. It also has the keys of increments and of dropped writes. */
  readonly log: readonly string[];
  /** True if the run has put or deleted the key. */
  has(name: string): boolean;
  /** If the run has put the key: a function that copies the entry of that put. */
  written(name: string): (() => Entry) | undefined;
  /** The stored entry, if the run still has it from a read. */
  cached(name: string): Entry | null | undefined;
  /** Reads the stored entry, which the commit will then check. */
  stored(name: string): Promise<Entry | null>;
}

type IndexEntry = Omit<OwnIndexEntry, "read">;

/** @internal */
export class IndexChanges {
  /** The entries of the records that the run has put. */
  readonly added: WrittenKeys<OwnIndexEntry>;
  readonly #writes: Writes;
  /**
   * Computes the positions of a record. Any query of the index will do, but for an index of words,
   * it must search for the same words.
   */
  readonly #selection: IndexSelection;
  /** The stored entries of the written records, as far as the run knows these records. */
  readonly #removed: WrittenKeys<IndexEntry>;
  readonly #removedLog: string[] = [];
  readonly #removedByName = new Map<string, IndexEntry[]>();
  /** How many names of the run's log `readReplaced` has handled. */
  #readLength = 0;
  #reading = Promise.resolve();
  /** True if the run deletes a record whose entries it doesn't know. Set by `#noteCached`. */
  #deletesUnknown: boolean | undefined;

  constructor(selection: IndexSelection, writes: Writes) {
    this.#selection = selection;
    this.#writes = writes;
    this.added = new WrittenKeys(writes.log, (name) => {
      // Increments don't matter: they work only on numbers, which are in no index.
      const read = this.#covers(name) && writes.written(name);
      if (!read) return [];
      return this.#entriesOf(name, read()).map((entry) => ({ ...entry, read }));
    });
    this.#removed = new WrittenKeys(
      this.#removedLog,
      (name) => this.#removedByName.get(name)!,
    );
  }

  /** The names of the run's own records that have an entry in these ranges. */
  addedTo(ranges: readonly Span[]): Set<string> {
    return namesIn(this.added, ranges);
  }

  /** Like `addedTo`, for the stored records that the run replaces. Await `readReplaced` first. */
  removedFrom(ranges: readonly Span[]): Set<string> {
    return namesIn(this.#removed, ranges);
  }

  /** Reads the stored version of each record that the run has put or deleted so far, once. */
  readReplaced(): Promise<void> {
    const { log, log: { length } } = this.#writes;
    const read = async () => {
      const names = this.#unknownAmong(log.slice(this.#readLength, length));
      await lookUpAll(
        names,
        async (name) => this.#noteStored(name, await this.#writes.stored(name)),
      );
      this.#readLength = length;
    };
    return this.#reading = this.#reading.then(read, read);
  }

  /** True if a record has an entry in these ranges. */
  isIn(
    ranges: readonly Span[],
    { name, record }: { name: string; record: Entry },
  ): boolean {
    return this.#entriesOf(name, record).some(({ position }) =>
      ranges.some((range) => includes(range, position))
    );
  }

  /**
   * Estimates, without a read, whether the writes change the records in a range, or with
   * `countOnly` their number. Call it only after the last write. The estimate may be wrong: it only
   * decides which calls of the client try again one at a time after a conflict
   * (`TransactionRun.contested`).
   */
  affects(range: Span, { countOnly }: { countOnly: boolean }): boolean {
    this.#deletesUnknown ??= this.#noteCached();
    const added = this.addedTo([range]).size;
    const removed = this.removedFrom([range]).size;
    return countOnly
      ? added !== removed || this.#deletesUnknown
      : added + removed > 0;
  }

  /** Notes the replaced records that the run has read. True if it deletes other records, too. */
  #noteCached(): boolean {
    let deletesUnknown = false;
    for (const name of this.#unknownAmong(this.#writes.log)) {
      const record = this.#writes.cached(name);
      if (record !== undefined) this.#noteStored(name, record);
      else deletesUnknown ||= !this.#writes.written(name);
    }
    return deletesUnknown;
  }

  #unknownAmong(names: readonly string[]): string[] {
    return [...new Set(names)].filter((name) =>
      this.#covers(name) && this.#writes.has(name) &&
      !this.#removedByName.has(name)
    );
  }

  #noteStored(name: string, record: Entry | null): void {
    this.#removedByName.set(name, record ? this.#entriesOf(name, record) : []);
    this.#removedLog.push(name);
  }

  #covers(name: string): boolean {
    return name.startsWith(this.#selection.index.prefix);
  }

  #entriesOf(name: string, { value }: Entry): IndexEntry[] {
    const record = { key: name, value };
    return allSteps(this.#selection.positionsInIndex(record, UNMETERED))
      .map((position) => ({ position, name }));
  }
}

function namesIn(
  entries: WrittenKeys<IndexEntry>,
  ranges: readonly Span[],
): Set<string> {
  const found = ranges.flatMap((range) => entries.within(range));
  return new Set(found.map(({ name }) => name));
}

/**
 * Reads a range in steps. A range can have any number of keys, and a node that reads them all at once
 * sends no heartbeats meanwhile. All steps read the same revision.
 *
 * ```text
 *   step, step, …    read the next keys ─▶ filter ─▶ sort them
 *   step, step, …    merge the sorted parts ─▶ limit ─▶ `result`
 * ```
 *
 * @module
 */
import {
  compareEntries,
  type Key,
  type KeyRange,
  needsAll,
  needsValues,
  passes,
  type RangeOperation,
  type RangeResult,
  type StoredEntry,
} from "./range.ts";

/** Reading this many keys takes some milliseconds if their rows are far apart. */
export const KEYS_PER_STEP = 1000;
export const BYTES_PER_STEP = 1024 * 1024;
const EMPTY_VALUE: Uint8Array = new Uint8Array(0);
/** Counting a key takes as long as reading an entry of this size. */
const COUNTED_KEY_BYTES = 16;

/** What to read in one step. */
export interface PartOptions {
  /** 0 for the current revision. */
  readonly revision: number;
  readonly keysOnly: boolean;
  /** The part ends after so many keys, existing or not, or so many bytes of entries. */
  readonly keysMax: number;
  readonly bytesMax: number;
  /** Further keys are only counted. */
  readonly entriesMax: number;
}

export interface RangePart {
  readonly entries: readonly StoredEntry[];
  readonly count: number;
  readonly bytes: number;
  /** `count` if the revision is past: then each key is visited. Otherwise 0. */
  readonly pastCount: number;
  /** The key at which the next part starts; null at the end of the range. */
  readonly next: Key | null;
  /** The revision that was read. */
  readonly revision: number;
}

/** What a read needs of the store. */
export interface RangeSource {
  readonly revision: number;
  /** Reads the first keys of a range. Throws like `Store.get`. */
  readPart(range: KeyRange, options: PartOptions): RangePart;
}

export interface RangeReadOptions {
  /** The maximum size of the entries that are read. */
  readonly bytesMax: number;
  readonly keysPerStep?: number;
}

export class RangeRead {
  readonly #operation: RangeOperation;
  readonly #bytesMax: number;
  readonly #keysPerStep: number;
  /** The part of the range that has not been read yet. */
  #rest: KeyRange | null;
  /** The revision to read; 0 until the first step if it is the current one. */
  #at: number;
  /** The revision of the store in the first step. */
  #revision = 0;
  /** How many entries are left to read, if there are enough keys. */
  #entriesLeft: number;
  /** The entries of each step; sorted, unless by key. */
  readonly #runs: StoredEntry[][] = [];
  #count = 0;
  #bytes = 0;
  #visited = 0;
  #pastCount = 0;
  #arranging: Generator<void, RangeResult> | null = null;
  #result: RangeResult | null = null;

  constructor(operation: RangeOperation, options: RangeReadOptions) {
    this.#operation = operation;
    this.#bytesMax = options.bytesMax;
    this.#keysPerStep = options.keysPerStep ?? KEYS_PER_STEP;
    this.#rest = operation.range;
    this.#at = operation.revision;
    const { limit, countOnly } = operation;
    this.#entriesLeft = countOnly
      ? 0
      : limit === 0 || needsAll(operation)
      ? Infinity
      : limit + 1;
  }

  /**
   * The size of the entries that were read, returned or not. Keys that were only counted cost less.
   * All replicas must agree on it, so it doesn't include deleted keys, which some have removed.
   */
  get cost(): number {
    return Math.max(this.#bytes, this.#pastCount * COUNTED_KEY_BYTES);
  }

  /** The size of the entries that were read. */
  get bytes(): number {
    return this.#bytes;
  }

  /** How many keys were read or counted one by one. */
  get visited(): number {
    return this.#visited;
  }

  /** Null before the end, and if the entries have more than `bytesMax` bytes. */
  get result(): RangeResult | null {
    return this.#result;
  }

  /**
   * Continues, and returns true at the end. Throws `DkvError` REVISION_COMPACTED if the revision was
   * compacted since the last step, and other errors like `Store.get`.
   */
  step(source: RangeSource): boolean {
    if (this.#rest !== null) {
      this.#read(source, this.#rest);
      if (this.#bytes > this.#bytesMax) return true;
      if (this.#rest !== null) return false;
    }
    this.#arranging ??= this.#arrange();
    const next = this.#arranging.next();
    if (next.done) this.#result = next.value;
    return next.done === true;
  }

  #read(source: RangeSource, range: KeyRange): void {
    const operation = this.#operation;
    const { sortTarget, limit } = operation;
    const part = source.readPart(range, {
      revision: this.#at,
      keysOnly: operation.keysOnly && !needsValues(operation),
      keysMax: this.#keysPerStep,
      entriesMax: this.#entriesLeft,
      bytesMax: BYTES_PER_STEP,
    });
    if (this.#revision === 0) {
      this.#revision = source.revision;
      this.#at = part.revision;
    }
    this.#rest = part.next === null ? null : { ...range, start: part.next };
    this.#count += part.count;
    this.#bytes += part.bytes;
    this.#visited += Math.max(part.entries.length, part.pastCount);
    this.#pastCount += part.pastCount;
    this.#entriesLeft -= part.entries.length;
    const run = part.entries.filter((entry) => passes(entry, operation));
    if (sortTarget !== "key") {
      run.sort((a, b) => compareEntries(operation, [a, b]));
      // One more than the limit shows that entries were left out.
      if (limit > 0 && run.length > limit) run.length = limit + 1;
    }
    if (run.length > 0) this.#runs.push(run);
  }

  *#arrange(): Generator<void, RangeResult> {
    const operation = this.#operation;
    const { sortTarget, sortOrder, limit, keysOnly } = operation;
    const entries = sortTarget === "key"
      ? yield* this.#concatenate()
      : yield* this.#merge();
    if (sortTarget === "key" && sortOrder === "descend") entries.reverse();
    const more = limit > 0 && entries.length > limit;
    if (more) entries.length = limit;
    if (keysOnly && needsValues(operation)) {
      for (const [at, entry] of entries.entries()) {
        entries[at] = { ...entry, value: EMPTY_VALUE };
        if ((at + 1) % this.#keysPerStep === 0) yield;
      }
    }
    return { entries, count: this.#count, more, revision: this.#revision };
  }

  *#concatenate(): Generator<void, StoredEntry[]> {
    const [entries = [], ...others] = this.#runs;
    for (const run of others) {
      yield;
      for (const entry of run) entries.push(entry);
    }
    return entries;
  }

  /** Merges neighbors until one run is left, so that equal entries stay in key order. */
  *#merge(): Generator<void, StoredEntry[]> {
    let runs = this.#runs;
    while (runs.length > 1) {
      const merged: StoredEntry[][] = [];
      for (let at = 0; at < runs.length; at += 2) {
        const [a, b] = [runs[at]!, runs[at + 1]];
        merged.push(b === undefined ? a : yield* this.#mergeTwo(a, b));
        yield;
      }
      runs = merged;
    }
    return runs[0] ?? [];
  }

  *#mergeTwo(
    a: StoredEntry[],
    b: StoredEntry[],
  ): Generator<void, StoredEntry[]> {
    const merged: StoredEntry[] = [];
    let [i, j] = [0, 0];
    // Comparing two values may read all of their bytes.
    let bytes = 0;
    while (i < a.length || j < b.length) {
      const isFirst = j === b.length ||
        i < a.length && compareEntries(this.#operation, [a[i]!, b[j]!]) <= 0;
      merged.push(isFirst ? a[i++]! : b[j++]!);
      bytes += merged.at(-1)!.value.length;
      if (merged.length % this.#keysPerStep !== 0 && bytes < BYTES_PER_STEP) {
        continue;
      }
      bytes = 0;
      yield;
    }
    return merged;
  }
}

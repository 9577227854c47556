/**
 * Reads a range of any size in short steps and little memory. The key index knows everything about
 * an entry except its value, so the size of a response is known before the first value is read.
 *
 * ```text
 *   select   key index ─▶ count ─▶ filter ─▶ sort ─▶ limit      gives `count`, `more` and the size
 *   pages    the same keys again ─▶ their values from disk      at the pace of the client
 * ```
 *
 * Both passes see the same state.
 *
 * @module
 */
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP, workToCount } from "../../base/resources/work.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import {
  type Key,
  type KeyVersion,
  needsAll,
  passes,
  type RangeQuery,
  type ReadPoint,
} from "../range.ts";
import type { Entry, Range } from "../../proto/generated/kvstore.ts";
import { ENTRY_OVERHEAD_BYTES } from "../result.ts";
import { readEntries, readValues } from "../versions/values.ts";
import { type SortedPart, SortingPass } from "./sort.ts";

/** A page ends with the entry that reaches this size. */
export const PAGE_BYTES = 256 * 1024;
/** The memory of a string in an array, besides its characters. */
const STRING_BYTES = 24;

/** What ranges are read from: one revision's keys (`view.ts`), or the store inside a command. */
export interface RangeSource extends
  Pick<
    Mvcc,
    "pointOf" | "scan" | "metaAt" | "countIfCurrent" | "values" | "timer"
  > {
  /** The steps of a count, if the source hides expired keys. They spare a scan of a large range. */
  countIfHiding?(range: Range, at: ReadPoint): Steps<number> | null;
}

/** The entries that a query has selected. */
export interface Selection {
  /** The number of keys in the range, before filters and limit. */
  readonly count: number;
  /** True if entries were left out because of the limit. */
  readonly more: boolean;
  /** The sum of `sizeOf` over the entries. */
  readonly bytes: number;
  /**
   * Reads the entries, one page per step. A page may be empty. It takes the keys from the first
   * source that fits:
   *
   * - The metas that `select` has kept (`#selected`).
   * - For a read in key order: a second scan of the range (`#scan`).
   * - For a sorted read: its sorted keys, which stay in memory, and are looked up again (`#look`).
   * - If these keys exceed `sortBytesMax`: a new sort, part by part (`#sortInParts`).
   */
  pages(): IteratorObject<Entry[]>;
}

/** The size of an entry in a response. */
export type SizeOf = (meta: KeyVersion, valueBytes: number) => number;

/**
 * Reads the ranges of one request. All steps throw `DkvError` DATA_CORRUPT, and UNREACHABLE if the
 * rows of their revision have been removed, which `RowRemoval.pin` prevents.
 */
export class RangeReader {
  /**
   * Becomes true one step before the reader begins a large sort, which holds its keys in memory.
   * The caller can then delay the next step until there is memory for the sort.
   */
  isSortingMany = false;
  /** The approximate memory of the sorted keys, which stay until the response has been sent. */
  sortedKeyBytes = 0;
  #sortedKeys = 0;
  /**
   * The entries that `select` has found for each query, so that a small read needn't search the
   * index again for its pages. Null after {@linkcode forget}, which `select` also calls when it has
   * used up a step. A waiting read thus keeps no metas.
   */
  #selected: Map<RangeQuery, KeyVersion[]> | null = new Map();
  readonly #source: () => RangeSource;
  readonly #keysPerStep: number;
  /** Keys visited in the current step of `select`. */
  #visited = 0;

  /** `source` returns the current store: a snapshot may replace it between two steps. */
  constructor(source: () => RangeSource, keysPerStep = KEYS_PER_STEP) {
    this.#source = source;
    this.#keysPerStep = keysPerStep;
  }

  /** Finds the entries of a query. It reads values only to sort by them. */
  *select(query: RangeQuery, sizeOf: SizeOf = sizeInMemory): Steps<Selection> {
    const { countOnly, keysOnly, sortTarget, limit } = query.operation;
    const count = yield* this.#count(query);
    if (countOnly || count === 0) {
      return { count, more: false, bytes: 0, pages: () => [].values() };
    }
    const wanted = Math.min(limit || count, count);
    const byKey = (max: number) => this.#scan(query, max);
    const metas = sortTarget === "key"
      ? byKey
      : yield* this.#sort(query, count);
    // The size of all entries doesn't depend on their order, so a plain scan can measure them. But
    // entries that `#selected` keeps for the pages must be in the order of the response.
    const measured = this.#selected === null && wanted === count
      ? byKey
      : metas;
    let found = 0;
    let bytes = 0;
    this.#selected?.set(query, []);
    // Look for one entry more than the limit: if it exists, entries were left out.
    for (const some of measured(wanted + 1)) {
      const selected = this.#selected?.get(query);
      for (const meta of some) {
        if (++found > wanted) break;
        selected?.push(meta);
        bytes += sizeOf(meta, keysOnly ? 0 : meta.valueBytes);
      }
      if (this.#meter(0)) yield;
    }
    const pages = () => {
      const selected = this.#selected?.get(query);
      const max = Math.min(found, wanted);
      return this.#read(selected ? [selected] : metas(max), query);
    };
    return { count, more: found > wanted, bytes, pages };
  }

  /** Reads entries in key order without counting them first, one page per step. */
  pages(query: RangeQuery): IteratorObject<Entry[]> {
    const max = query.operation.limit || Infinity;
    return this.#read(this.#scan(query, max), query);
  }

  /**
   * Drops the entries that `select` has found; `pages` then searches for them again. Call it before
   * the read waits, or thousands of waiting reads would keep their entries in memory.
   */
  forget(): void {
    this.#selected = null;
  }

  /** True if the reads of the current step have taken too long. */
  get isTimeUp(): boolean {
    return this.#source().timer.isUp;
  }

  /**
   * A `Meter` that returns true if the step must end, and then forgets the selected entries.
   * `#scan` and `#look` add their keys to `#visited` themselves, so their callers pass 0.
   */
  #meter(keys: number): boolean {
    this.#visited += keys;
    if (this.#visited < this.#keysPerStep && !this.isTimeUp) return false;
    this.forget();
    this.#visited = 0;
    return true;
  }

  *#count({ operation: { range }, at }: RangeQuery): Steps<number> {
    const known = this.#source().countIfCurrent(range, at);
    if (known !== null) {
      if (this.#meter(0)) yield;
      this.#visited += Math.floor(workToCount(known));
      return known;
    }
    const steps = this.#source().countIfHiding?.(range, at);
    if (steps) {
      const shown = yield* steps;
      if (this.#meter(this.#keysPerStep)) yield;
      return shown;
    }
    let count = 0;
    const keysMax = this.#keysPerStep;
    for (let rest: Range | null = range; rest !== null;) {
      const part = this.#source().scan(rest, { at, keysMax, countOnly: true });
      count += part.count;
      rest = part.rest;
      if (this.#meter(part.visited)) yield;
    }
    return count;
  }

  /** The first `max` entries that pass the filters, by key. */
  *#scan({ operation, at }: RangeQuery, max: number): Generator<KeyVersion[]> {
    const reverse = operation.sortTarget === "key" &&
      operation.sortOrder === "descend";
    let rest: Range | null = operation.range;
    // Begin with no more keys than are wanted, which is usually enough. If some of them are deleted
    // or filtered out, visit ever more keys at once.
    let keysMax = Math.min(max, this.#keysPerStep);
    for (let left = max; left > 0 && rest !== null;) {
      const part = this.#source().scan(rest, { at, keysMax, reverse });
      const metas = part.metas.filter((meta) => passes(meta, operation));
      if (metas.length > left) metas.length = left;
      left -= metas.length;
      rest = part.rest;
      keysMax = Math.min(4 * keysMax, this.#keysPerStep);
      this.#visited += part.visited;
      yield metas;
    }
  }

  /** Looks up the first `max` of these keys, in their order, one part per step. */
  *#look(
    { at }: RangeQuery,
    { keys, max }: { keys: readonly Key[]; max: number },
  ): Generator<KeyVersion[]> {
    const end = Math.min(max, keys.length);
    for (let next = 0; next < end;) {
      const stepEnd = Math.min(next + this.#keysPerStep, end);
      const metas: KeyVersion[] = [];
      do {
        metas.push(this.#source().metaAt(keys[next++]!, at));
      } while (
        next < stepEnd && !this.isTimeUp
      );
      this.#visited += metas.length;
      yield metas;
    }
  }

  /**
   * Sorts up to one entry more than the limit. Equal entries stay in key order. Returns a function
   * like `#scan` for the sorted entries.
   */
  *#sort(
    query: RangeQuery,
    count: number,
  ): Steps<(max: number) => Generator<KeyVersion[]>> {
    if (this.#sortedKeys + count > this.#keysPerStep) {
      this.isSortingMany = true;
      yield;
    }
    // All ranges of a transaction share the memory.
    if (this.sortedKeyBytes < LIMITS.sortBytesMax) {
      const max = (query.operation.limit || Infinity) + 1;
      const { items, isPartial } = yield* this.#sortPart(query, { max });
      if (!isPartial) {
        const keys = items.map(({ key }) => key);
        this.#sortedKeys += keys.length;
        for (const key of keys) {
          this.sortedKeyBytes += STRING_BYTES + key.length;
        }
        return (max) => this.#look(query, { keys, max });
      }
      // The keys don't fit into the memory, so they are sorted in parts, each of which may take all
      // of that memory. The request's later ranges are then sorted in parts, too.
      this.sortedKeyBytes += LIMITS.sortBytesMax;
    }
    return (max) => this.#sortInParts(query, max);
  }

  /**
   * The first `max` sorted entries. It yields no entries for the steps in which it sorts.
   *
   * To sort a range of etcd's API by version, revision or value, a node reads the range once for
   * about every 200,000 keys that it returns, and more often if the keys are long. The node's other
   * large sorts wait meanwhile, and its other long reads may wait, too.
   */
  *#sortInParts(query: RangeQuery, max: number): Generator<KeyVersion[]> {
    const keysPerStep = this.#keysPerStep;
    let after: KeyVersion | undefined;
    while (true) {
      const steps = this.#sortPart(query, { max, after });
      let step = steps.next();
      for (; !step.done; step = steps.next()) {
        this.#visited += keysPerStep;
        yield [];
      }
      const { items, isPartial } = step.value;
      after = items.at(-1);
      max -= items.length;
      while (items.length > 0) {
        this.#visited += keysPerStep;
        yield items.splice(0, keysPerStep);
      }
      if (!isPartial) return;
    }
  }

  /** Reads the range once, and finds as many of the next `max` entries as fit into the memory. */
  *#sortPart(
    query: RangeQuery,
    { max, after }: { max: number; after?: KeyVersion | undefined },
  ): Steps<SortedPart<KeyVersion>> {
    const { operation, operation: { sortTarget, sortOrder, limit } } = query;
    const pass = new SortingPass<KeyVersion>({
      max,
      after,
      bytesMax: LIMITS.sortBytesMax,
      isDescending: sortOrder === "descend",
      costOf: ({ valueBytes }) =>
        1 / this.#keysPerStep +
        (sortTarget === "value" ? valueBytes / PAGE_BYTES : 0),
      sortKeysOf: (metas) => this.#sortKeysOf(metas, query),
    });
    // As in etcd, a read without a sort order and without filters sorts only the first entries up
    // to its limit.
    const scannedMax = limit === 0 || needsAll(operation)
      ? Infinity
      : limit + 1;
    for (const some of this.#scan(query, scannedMax)) {
      yield* pass.add(some);
      if (this.#meter(0)) yield;
    }
    return yield* pass.finish();
  }

  *#sortKeysOf(
    metas: readonly KeyVersion[],
    { at, operation: { sortTarget } }: RangeQuery,
  ): Steps<Uint8Array[] | number[]> {
    // A read in key order is never sorted here. The test for "key" only narrows the type.
    return sortTarget === "value" || sortTarget === "key"
      ? yield* readValues(metas, { source: this.#source(), at })
      : metas.map((meta) => meta[sortTarget]);
  }

  /**
   * Reads the values of entries, page by page. It is not a generator, because a suspended generator
   * would keep the values of its last page in memory while the response waits for the client.
   */
  #read(
    parts: Iterable<KeyVersion[]>,
    { at, operation: { keysOnly } }: RangeQuery,
  ): IteratorObject<Entry[]> {
    return paginate(parts, keysOnly).flatMap((page) =>
      asPages(readEntries(page, { source: this.#source(), at, keysOnly }))
    );
  }
}

/** An empty page for each pause of a read, and then its entries. It keeps no page in memory. */
function asPages(
  steps: Steps<Entry[]>,
): Iterator<Entry[], undefined> {
  let isDone = false;
  return {
    next() {
      if (isDone) return { done: true, value: undefined };
      const step = steps.next();
      isDone = step.done === true;
      return { value: step.value ?? [] };
    },
  };
}

/** Splits each part into one or more pages. */
function* paginate(
  parts: Iterable<KeyVersion[]>,
  keysOnly: boolean,
): Generator<KeyVersion[]> {
  for (const metas of parts) {
    let end = 0;
    do {
      const start = end;
      for (let bytes = 0; end < metas.length && bytes < PAGE_BYTES; end++) {
        const meta = metas[end]!;
        bytes += sizeInMemory(meta, keysOnly ? 0 : meta.valueBytes);
      }
      yield metas.slice(start, end);
    } while (end < metas.length);
  }
}

const sizeInMemory: SizeOf = ({ key }, valueBytes) =>
  key.length + valueBytes + ENTRY_OVERHEAD_BYTES;

/**
 * Reads a range of a secondary index (`store/indexes/`) in steps. The entries of an index are
 * keys without values, so a query searches only the key index in memory, and reads nothing from the
 * disk but the records that it returns.
 *
 * ```text
 *   values of the query ─▶ range of entries ─▶ keys of their records ─▶ values of the records
 * ```
 *
 * The same code serves a view, and a transaction that the store is applying.
 *
 * @module
 */

import { assert, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import { positionsOf } from "../../proto/formats/index_entry.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import type {
  Index,
  QueriedRange,
  QueryRequest,
} from "../../proto/generated/kvstore.ts";
import {
  type EntryMeta,
  entryWith,
  keyAfter,
  type KeyRange,
  rangeOf,
  type ReadPoint,
} from "../range.ts";
import { ENTRY_OVERHEAD_BYTES, type ResultOf } from "../result.ts";
import {
  entriesRange,
  positionOfEntry,
  prefixRange,
  recordKeyOfEntry,
} from "../indexes/layout.ts";
import type { RangeSource } from "./range_read.ts";

/** The state that a query reads. */
export interface IndexSource
  extends Pick<RangeSource, "scan" | "countIfCurrent" | "values"> {
  readonly point: ReadPoint;
  /** Set if `scan` hides expired records. Their entries still exist, and must be skipped. */
  readonly hiddenUntilMs: number | undefined;
  /** See `IndexReader.findReady`. */
  readyIndex(index: Index): StoredIndex;
}

/** Is told how many entries a read is about to visit. If it returns true, the read pauses first. */
export type StepCounter = (entries: number) => boolean;

/** A read visits entries in parts. The first part is small, because most queries want few. */
const PART_ENTRIES = { first: 32, max: 256 };

/** The permission that every read of an index needs, and the keys whose expiry it waits for. */
export function recordsAccess(
  { prefix }: Pick<Index, "prefix">,
): { readonly type: "read"; readonly range: KeyRange } {
  return { type: "read", range: prefixRange(prefix) };
}

/** Ends each step before it would visit more than `entriesMax` entries. */
export function stepsOf(entriesMax: number): StepCounter {
  let visited = 0;
  return (entries) => {
    visited += entries;
    if (visited <= entriesMax) return false;
    visited = entries;
    return true;
  };
}

/**
 * Reads one page of a query, or counts its entries. Of the request's options for consistency, it
 * knows only what the source shows.
 *
 * @throws {DkvError} INDEX_NOT_FOUND, INDEX_NOT_READY, INDEX_INVALID, RANGE_INVERTED, or the error
 *   with which the build has failed
 */
export function* queryIndex(
  request: QueryRequest,
  source: IndexSource,
  isStepOver: StepCounter,
): Steps<ResultOf<"query">> {
  const { point, hiddenUntilMs } = source;
  const stored = source.readyIndex(request.range.index);
  const walk = new EntryWalk(source, stored, request);
  const limit = Math.min(request.limit || Infinity, LIMITS.listPageEntries);
  const records: EntryMeta[] = [];
  const positions: string[] = [];
  let bytes = 0;
  let more = false;
  const add: Visitor = (record, position) => {
    bytes += ENTRY_OVERHEAD_BYTES + record.key.length + record.valueBytes +
      position.length;
    more = records.length === limit ||
      records.length > 0 && bytes > LIMITS.listPageBytes;
    if (more) return false;
    records.push(record);
    positions.push(position);
    return true;
  };
  const count = request.countOnly ? yield* walk.count(isStepOver) : 0;
  if (!request.countOnly) yield* walk.visit(add, isStepOver);
  const values = source.values(records, point);
  return {
    type: "query",
    revision: point.revision,
    entries: records.map((record, at) => entryWith(record, values[at])),
    positions,
    more,
    count,
    hiddenUntilMs,
  };
}

/**
 * True if the queries that have read a range would have the same result now.
 *
 * An entry only changes together with its record. So if no record in the range has changed, the
 * range has gained no entry, and if it also has as many entries as before, it has lost none.
 */
export function* isUnchanged(
  queried: QueriedRange,
  source: IndexSource,
  isStepOver: StepCounter,
): Steps<boolean> {
  const walk = walkAgain(queried, source);
  if (walk === null) return false;
  if ((walk.knownCount ?? queried.count) !== queried.count) return false;
  let left = queried.count;
  const isComplete = yield* walk.visit(
    ({ modRevision }) => modRevision <= queried.revision && left-- > 0,
    isStepOver,
  );
  return isComplete && left === 0;
}

/** Null if the index that the queries have read is gone, or if no query could have read it. */
function walkAgain(
  queried: QueriedRange,
  source: IndexSource,
): EntryWalk | null {
  try {
    const stored = source.readyIndex(queried.range.index);
    const isNewer = stored.builtRevision > queried.revision;
    return isNewer ? null : new EntryWalk(source, stored, queried);
  } catch (error) {
    const isAboutIndex = error instanceof DkvError &&
      error.code !== "DATA_CORRUPT" && error.code !== "UNREACHABLE";
    if (isAboutIndex) return null;
    throw error;
  }
}

/** Gets a record and the position of its entry, and returns false to end the walk. */
type Visitor = (record: EntryMeta, position: string) => boolean;

/** The fields have the same meaning as in `QueriedRange`. */
type Bounds =
  & Pick<QueriedRange, "range" | "reverse" | "cursor">
  & Partial<Pick<QueriedRange, "last">>;

/** The entries of an index within some bounds, in the direction of the query. */
class EntryWalk {
  readonly #source: IndexSource;
  readonly #index: Index;
  readonly #reverse: boolean;
  /** The keys of the entries; null if the bounds leave none. */
  readonly #keys: KeyRange | null;

  /** A cursor can only narrow the range, so it does no harm if it comes from an untrusted user. */
  constructor(source: IndexSource, stored: StoredIndex, bounds: Bounds) {
    const { range, reverse, cursor, last = "" } = bounds;
    let { start, end } = positionsOf(range, stored.index.fields);
    const lowest = reverse ? last : cursor && keyAfter(cursor);
    const beyond = reverse ? cursor : last && keyAfter(last);
    if (lowest > start) start = lowest;
    if (beyond !== "" && beyond < end) end = beyond;
    this.#source = source;
    this.#index = stored.index;
    this.#reverse = reverse;
    this.#keys = start < end ? entriesRange(stored.id, { start, end }) : null;
  }

  /** The number of entries, if the key index can tell it without visiting them; otherwise null. */
  get knownCount(): number | null {
    const source = this.#source;
    if (this.#keys === null) return 0;
    if (source.hiddenUntilMs !== undefined) return null;
    return source.countIfCurrent(this.#keys, source.point);
  }

  *count(isStepOver: StepCounter): Steps<number> {
    const known = this.knownCount;
    if (known !== null) return known;
    let count = 0;
    yield* this.visit(() => ++count > 0, isStepOver);
    return count;
  }

  /** Visits the record of each entry. Returns false if the visitor has ended the walk. */
  *visit(visit: Visitor, isStepOver: StepCounter): Steps<boolean> {
    const at = this.#source.point;
    const reverse = this.#reverse;
    let keysMax = PART_ENTRIES.first;
    for (let rest = this.#keys; rest !== null;) {
      if (isStepOver(keysMax)) yield;
      const part = this.#source.scan(rest, { at, keysMax, reverse });
      const wantsMore = part.metas.every(({ key }) => {
        const record = this.#recordOf(key);
        return record === undefined || visit(record, positionOfEntry(key));
      });
      if (!wantsMore) return false;
      rest = part.rest;
      keysMax = Math.min(4 * keysMax, PART_ENTRIES.max);
    }
    return true;
  }

  /** Undefined if the record has expired and is hidden. */
  #recordOf(entry: string): EntryMeta | undefined {
    const source = this.#source;
    const key = recordKeyOfEntry(entry, this.#index);
    const options = { at: source.point, keysMax: 1 };
    const [record] = source.scan(rangeOf(key), options).metas;
    assert(
      record !== undefined || source.hiddenUntilMs !== undefined,
      "An entry of an index has no record",
    );
    return record;
  }
}

/**
 * Finds the doubtful records of an index (`store/indexes/doubts.ts`) that the client of a query has
 * still to check. A query learns whether any remain (`mayFindAny`), and the client then lists them
 * (`page`).
 *
 * Both `mayFindAny` and `page` search in one of two ways:
 *
 * - **By doubts,** if the index _tracks_ every record that is doubtful for this client: it has one
 *   key for each, the doubt. These keys sort by kind, and then by revision. So the checked records
 *   come first in each kind, and the search jumps over them.
 * - **By changes,** if the index may lack doubts: at a past revision, while it is adding them, or
 *   if only clients that can't write have the newest upgrade of the schema, because only a write
 *   makes an index track an upgrade. `mayFindAny` then takes every record that has changed since
 *   the client's last check for doubtful, and `page` reads each such record to learn its kind. That
 *   is as safe, but the first check reads all records. A command can't search by changes, so
 *   in a command, `mayFindAny` returns true instead.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { type Meter, WORK, workToRead } from "../../base/resources/work.ts";
import type {
  Doubts,
  Index,
  IndexCheck,
  QueryRequest,
  Range,
} from "../../proto/generated/kvstore.ts";
import { parseDoubt, tracksAll } from "../indexes/doubts.ts";
import { activeIndexOf, parseRecord } from "../indexes/entries.ts";
import { CheckedRecords, KINDS_PASSED_MAX } from "../indexes/index_check.ts";
import { declaringIndexOf, type FoundIndex } from "../indexes/inheritance.ts";
import { markKeyOf, prefixRange } from "../indexes/layout.ts";
import {
  type Key,
  type KeyVersion,
  rangeOf,
  type ReadPoint,
} from "../range.ts";
import { ENTRY_OVERHEAD_BYTES } from "../result.ts";
import { EntryMerge } from "./entry_merge.ts";
import type { RangeSource } from "./range_read.ts";

/** The state whose doubts are read. */
export interface DoubtSource extends Pick<RangeSource, "scan" | "values"> {
  readonly point: ReadPoint;
  /** See `CheckedState` in `store/indexes/index_check.ts`. */
  readonly restoreRevision: number;
  /**
   * Some of the keys in a range that have changed after a revision, and the range that is left. A
   * command has no such method, because replicas differ in the deleted keys that they remember.
   */
  changedKeys?(
    range: Range,
    after: number,
  ): { keys: Key[]; rest: Range | null };
}

/** A record that a search has looked at. */
interface Candidate {
  /**
   * Where a search begins that finds this record first: the key of the doubt, or of the record in a
   * search by changes, without the prefix that all these keys share.
   */
  readonly cursor: string;
  /** Null if the record needs no check. */
  readonly unchecked: { record: KeyVersion; kind: string } | null;
  /** The size of the value, if the search has read it. */
  readonly readBytes: number;
}

/** Returns false to end a walk. The walk then returns false, too. */
type Visitor = (candidate: Candidate) => boolean;

/** The keys that a search for changed records has found but not looked up, and the range left. */
interface Changes {
  keys: Key[];
  rest: Range | null;
}

/** The search of one request. */
export class DoubtSearch {
  readonly #source: DoubtSource;
  readonly #found: FoundIndex;
  readonly #upgrades: number;
  readonly #checked: CheckedRecords;
  readonly #meter: Meter;

  constructor(
    source: DoubtSource,
    { found, check, meter }: {
      found: FoundIndex;
      check: IndexCheck;
      meter: Meter;
    },
  ) {
    this.#source = source;
    this.#found = found;
    this.#upgrades = check.upgrades;
    this.#meter = meter;
    this.#checked = new CheckedRecords(found, check, {
      revision: source.point.revision,
      restoreRevision: source.restoreRevision,
      readMark: () => {
        const mark = this.#find(markKeyOf(found));
        return mark && source.values([mark], source.point)[0];
      },
    });
  }

  /**
   * False only if the client has nothing to check. It reads no record. To limit its work, it gives
   * up and returns true when it has jumped over the checked records of `KINDS_PASSED_MAX` kinds.
   */
  *mayFindAny(): Steps<boolean> {
    if (!tracksAll(this.#found, this.#upgrades)) {
      if (this.#source.changedKeys === undefined) return true;
      return (yield* this.#nextChanged(this.#changesFrom(""))) !== undefined;
    }
    let passed = 0;
    const isChecked: Visitor = ({ unchecked }) =>
      unchecked === null && ++passed < KINDS_PASSED_MAX;
    return !(yield* this.#visitDoubts(isChecked, { from: "", expected: 1 }));
  }

  /**
   * One page of the records to check. Candidates that need no check count for the limits of a page,
   * too, so a page can be empty although more records follow.
   */
  *page(
    { cursor: from, limit }: Pick<QueryRequest, "cursor" | "limit">,
  ): Steps<{ records: KeyVersion[]; doubts: Doubts }> {
    const recordsMax = Math.min(limit || Infinity, LIMITS.listPageEntries);
    const records: KeyVersion[] = [], kinds: string[] = [];
    const unawareIndex = this.#unawareIndex();
    let seen = 0, bytes = 0, cursor = "";
    const add: Visitor = (candidate) => {
      const { unchecked, readBytes } = candidate;
      bytes += unchecked === null ? readBytes : ENTRY_OVERHEAD_BYTES +
        unchecked.record.key.length + unchecked.record.valueBytes +
        unchecked.kind.length;
      const isFull = records.length === recordsMax ||
        seen === LIMITS.listPageEntries ||
        (seen > 0 && bytes > LIMITS.listPageBytes);
      seen++;
      if (isFull) cursor = candidate.cursor;
      else if (unchecked !== null) {
        records.push(unchecked.record);
        kinds.push(unchecked.kind);
      }
      return !isFull;
    };
    const isComplete = tracksAll(this.#found, this.#upgrades)
      ? yield* this.#visitDoubts(add, { from, expected: recordsMax + 1 })
      : yield* this.#visitRecords(add, from);
    const remain = !isComplete;
    return { records, doubts: { kinds, unawareIndex, remain, cursor } };
  }

  /**
   * The index, or its declaration, if it has never heard of the client's number of upgrades. The
   * client can then announce that number, so that later searches needn't read all changed records.
   */
  #unawareIndex(): Index | undefined {
    const { index, doubts, tenantPrefix } = this.#found;
    if ((doubts?.upgrades ?? 0) >= this.#upgrades) return undefined;
    return tenantPrefix === undefined ? index : declaringIndexOf(index)!;
  }

  /**
   * The search by doubts. Of the checked records of each kind, only the first is a candidate.
   * `expected` is how many doubts the visitor will probably take, which sizes the first read.
   */
  *#visitDoubts(
    visit: Visitor,
    { from, expected }: { from: string; expected: number },
  ): Steps<boolean> {
    const { start: head, end } = this.#checked.range;
    const open = ({ start, end }: Range, expected: number) =>
      new EntryMerge([{ start, end, rankStart: head.length }], {
        source: this.#source,
        reverse: false,
        expected,
      });
    for (let doubts = open({ start: head + from, end }, expected);;) {
      const doubt = yield* doubts.next(this.#meter);
      if (doubt === undefined) return true;
      const rest = this.#checked.rangeAfterChecked(doubt.key);
      if (rest !== null) doubts = open(rest, 1);
      const unchecked = rest === null ? this.#recordOf(doubt.key) : null;
      if (!visit({ cursor: doubt.rank, unchecked, readBytes: 0 })) return false;
    }
  }

  /** Null if the record has expired and is hidden. */
  #recordOf(doubt: Key): Candidate["unchecked"] {
    const place = { ...this.#found, prefix: this.#found.index.prefix };
    const { key, kind } = parseDoubt(doubt, place);
    const record = this.#find(key);
    return record ? { record, kind } : null;
  }

  /** The search by changes. */
  *#visitRecords(visit: Visitor, from: string): Steps<boolean> {
    const source = this.#source, checked = this.#checked, meter = this.#meter;
    // Compute the kinds as if the index tracked all upgrades that the client has.
    const doubts = { upgrades: this.#upgrades, sinceRevision: 0 };
    const index = activeIndexOf({ ...this.#found, doubts });
    for (const changes = this.#changesFrom(from);;) {
      const record = yield* this.#nextChanged(changes);
      if (record === undefined) return true;
      const { key, valueBytes, modRevision } = record;
      if (meter(workToRead(valueBytes))) yield;
      const value = source.values([record], source.point)[0]!;
      const { doubtKinds: [kind] } = yield* parseRecord(
        [index],
        { key, value },
        meter,
      );
      const isUnchecked = kind && modRevision > checked.revisionFor(kind);
      const goesOn = visit({
        cursor: key.slice(index.prefix.length),
        unchecked: isUnchecked ? { record, kind } : null,
        readBytes: valueBytes,
      });
      if (!goesOn) return false;
    }
  }

  #changesFrom(cursor: string): Changes {
    const { prefix } = this.#found.index;
    const rest = { ...prefixRange(prefix), start: prefix + cursor };
    return { keys: [], rest };
  }

  /** Takes the next record that has changed since the client's check; undefined at the end. */
  *#nextChanged(changes: Changes): Steps<KeyVersion | undefined> {
    const source = this.#source, { revision } = this.#checked;
    while (changes.keys.length > 0 || changes.rest !== null) {
      if (this.#meter(WORK.lookup)) yield;
      if (changes.keys.length === 0) {
        Object.assign(changes, source.changedKeys!(changes.rest!, revision));
      }
      const key = changes.keys.shift();
      const record = key === undefined ? undefined : this.#find(key);
      if (record && record.modRevision > revision) return record;
    }
    return undefined;
  }

  /** Undefined also if the record has expired and is hidden. */
  #find(key: Key): KeyVersion | undefined {
    const source = this.#source;
    return source.scan(rangeOf(key), { at: source.point, keysMax: 1 }).metas[0];
  }
}

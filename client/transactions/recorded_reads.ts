/**
 * What a run has read from the store. The commit checks that all of it is still the same:
 *
 * ```text
 *   read      check at the commit
 *   key       the same modRevision, which is 0 if the key is absent
 *   range     no key has a later modRevision, and the number of keys is the same
 *   query     the same, for the records in a range of an index, and the index is not stale
 *   scan      as for a range or a query, for all records that a filter or totals have passed
 *   count     the number of keys in a range, or of records in a range of an index, is the same
 * ```
 *
 * `query_checks.ts` builds the checks of everything that was read through an index.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import { hasNewWords } from "../../proto/formats/index_words.ts";
import type { ScanResponse } from "../../proto/generated/kvstore_client.ts";
import { describeKey, keyOf } from "../calls/keys.ts";
import type { Entry } from "../calls/result.ts";
import type { Span } from "../calls/span.ts";
import type { Scan } from "../indexes/scan.ts";
import type { QueriedRange } from "../operations/index_query.ts";
import type { Compare } from "../operations/transact.ts";
import { passedPart, type SeenScan } from "./scan.ts";

/** A page reads one record more than it shows, to learn whether another page follows. @internal */
export interface PageEnd {
  /** For a page: the number of records before that further record. */
  readonly pageEnd?: number | undefined;
}

/**
 * A part of a list or a query that a function has seen. If it has the further record of a page,
 * `page` has the part without that record, and the name of its key.
 *
 * @internal
 */
export type Seen<Part> = Part & {
  page?: { shown: Part; next: string };
  scan?: SeenScan;
};

/** What the function of a run has seen of the store. @internal */
export interface RunReads {
  /** The revision of all reads; 0 if there are none. */
  readonly revision: number;
  /** The names of the keys that gets have read. */
  readonly keys: readonly string[];
  /** As `RecordedReads.ranges`: the lists, and the scans without an index. */
  readonly listed: readonly Seen<Span>[];
  /** The range of each count of keys. */
  readonly counted: readonly Span[];
  readonly queried: readonly Seen<QueriedRange>[];
}

/** @internal */
export class RecordedReads {
  /** The revision of all reads; 0 until the run has chosen it. */
  revision = 0;
  /** The `modRevision` of each key that was read, by the name of the key. */
  readonly keys: Map<string, number> = new Map();
  /**
   * The TTLs that `expiryOf` has returned, encoded as in `Entry.lease`, by the name of their key.
   * The commit compares them separately, because renewing a TTL doesn't change `modRevision`.
   */
  readonly ttls: Map<string, LeaseOrDeadline> = new Map();
  /**
   * The part of each list that the function has seen, and the part of each scan without an index
   * that the nodes have passed.
   */
  readonly ranges: Seen<Span & { count: number }>[] = [];
  /** Like `ranges`, for each query and each scan of an index. A count has its whole range here. */
  readonly queried: Seen<QueriedRange>[] = [];
  /** The range of each count of keys. It causes no check: `KeyCounts.seen` has the numbers. */
  readonly counted: Span[] = [];
  /** The whole range of each list, count, scan and queried index, only for `describeConflict`. */
  readonly requested: Span[] = [];
  /** Of the entries in lists, queries and scans, the entry that was changed last. */
  #newestListed: Entry | undefined;

  noteListed(entry: Entry): void {
    const newest = this.#newestListed?.modRevision ?? 0;
    if (entry.modRevision > newest) this.#newestListed = entry;
  }

  /** Returns a function that adds each response of a scan to what the commit checks. */
  recorderOf(
    { query, reverse }: Scan,
    scan: SeenScan,
  ): (response: ScanResponse) => void {
    const span = scan.keys;
    const seen = { ...span, scan, count: 0, revision: this.revision };
    let isRecorded = false;
    return (response) => {
      if (query) query.hasOldWords = !hasNewWords(response);
      const part = query
        ? { last: response.cursor }
        : passedPart(span, { response, reverse });
      Object.assign(seen, part, { count: seen.count + response.scanned });
      if (isRecorded) return;
      isRecorded = true;
      if (query) this.queried.push(Object.assign(seen, { query }));
      else this.ranges.push(seen);
    };
  }

  /**
   * The comparisons that hold if all reads but the queries would have the same results now.
   * `counts` has the numbers of keys that the store has returned.
   */
  checks(counts: readonly (Span & { count: number })[]): Compare[] {
    const checks: Compare[] = [];
    for (const [name, modRevision] of this.keys) {
      checks.push({ key: keyOf(name), modRevision });
    }
    for (const [name, lease] of this.ttls) {
      checks.push({ key: keyOf(name), lease });
    }
    for (const span of [...this.ranges, ...counts]) {
      checks.push({ ...comparedKeys(span), count: span.count });
    }
    const modRevision = this.revision + 1;
    for (const span of this.ranges) {
      if (span.count === 0) continue;
      checks.push({ ...comparedKeys(span), relation: "less", modRevision });
    }
    return checks;
  }

  /**
   * Names the cause of this run's conflict, for the message of an error. A failed commit doesn't
   * tell which check has failed, so this looks for a key that has changed since the run before. If
   * there is no such key, as after a delete in a range, it names what the run has read.
   */
  describeConflict(previous: RecordedReads = this): string {
    for (const [name, modRevision] of this.keys) {
      const before = previous.keys.get(name) ?? modRevision;
      if (before !== modRevision) return describeKey(name);
    }
    const newest = this.#newestListed;
    if (
      newest && previous.revision > 0 &&
      newest.modRevision > previous.revision
    ) {
      return describeKey(toLatin1(newest.keyBytes));
    }
    const [first = "its keys", ...others] = [
      ...this.requested.map(({ start }) =>
        `the range from ${describeKey(start)}`
      ),
      ...[...this.keys.keys()].slice(0, 2).map(describeKey),
    ];
    return others.length > 0 ? `${first} or other keys that it read` : first;
  }
}

/**
 * Call at the record after a page. Notes the part that the page shows, and that record's key.
 *
 * @internal
 */
export function endPage<Part extends object>(
  seen: Seen<Part>,
  next: Entry,
): void {
  seen.page = { shown: { ...seen }, next: toLatin1(next.keyBytes) };
}

function comparedKeys({ start, end }: Span) {
  // No key is empty, and a comparison needs a key.
  return { key: fromLatin1(start || "\0"), end: fromLatin1(end) };
}

/**
 * The interface through which a live view answers the reads of its transaction. A live view runs
 * its function again after each relevant change, and each run is a transaction without writes
 * (`run.ts`). Without this interface, each run of each view would send all its reads, even if their
 * answers are known (`live/answer_finder.ts`).
 *
 * @module
 */

import type { FullTarget } from "../calls/keys.ts";
import type { Span } from "../calls/span.ts";
import type { Scan, ShareCall } from "../indexes/scan.ts";
import type { Requests } from "../keys/requests.ts";
import type { QueriedRange } from "../operations/index_query.ts";
import type { Operation } from "../operations/operation.ts";
import type { SnapshotResult } from "../operations/transact.ts";
import type { Match } from "./query.ts";
import { SeenScan } from "./scan.ts";

/**
 * How a run would choose its revision by itself.
 *
 * @internal
 */
export interface OwnChoice {
  /** The first key or range that the run has used. */
  readonly first: FullTarget;
  /** Chooses the current revision, and answers a read there. */
  send(read: Operation): Promise<SnapshotResult>;
}

/**
 * Stands in for the requests of one run. Other runs may get the same answers, so the run must copy
 * what it gives to the program.
 *
 * @internal
 */
export interface SharedReader
  extends Pick<Requests, "get" | "count" | "list" | "query"> {
  /**
   * Chooses the revision of the run. The reader may send `read` in the same request. `read` is the
   * run's first get or query, or a list of one key if the run begins with a list, a count or a
   * scan. The result has no answer to `read`: the run makes its first read afterwards.
   */
  chooseRevision(read: Operation, own: OwnChoice): Promise<SnapshotResult>;
  /** Makes one call of a scan without totals, unless another view has made the same call. */
  readonly shareCall: ShareCall;
  /**
   * Completes the _totals_ of a scan, the counts and sums that the scan's filter collects. If
   * another view or the last run has these totals, it adds them to the filter, and returns false.
   * Otherwise, it yields the `candidates`, the records that the scan returns, and then returns
   * true. The caller adds these records to the filter. `observe` gets the wait for the totals.
   */
  totals(
    scan: Scan,
    candidates: AsyncIterable<Match>,
    observe: <Result>(wait: Promise<Result>) => Promise<Result>,
  ): AsyncGenerator<Match, boolean>;
}

/**
 * The range or the query on which the totals of a scan depend. `count` and `revision` are 0,
 * because only a commit would need them, and a live view has no commit.
 */
export function readsOfTotals(scan: Scan): {
  listed?: (Span & { scan: SeenScan; count: number })[];
  queried?: (QueriedRange & { scan: SeenScan })[];
} {
  const { query } = scan, seen = { scan: new SeenScan(scan), count: 0 };
  return query
    ? { queried: [{ ...seen, query, revision: 0 }] }
    : { listed: [{ ...seen, ...seen.scan.keys }] };
}

/**
 * Reads the store for a run, without the run's own writes, and records each read for the commit.
 * The first read that needs the store lets the store choose the revision at which the run makes all
 * its reads. The store keeps no state for that.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";
import { hasCode } from "../../base/errors.ts";
import type { Range } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { type FullTarget, isKey, type Key, toKeys } from "../calls/keys.ts";
import { Entry } from "../calls/result.ts";
import { rangeOfSpan, type Span, spanOf } from "../calls/span.ts";
import { openScan, type Scan } from "../indexes/scan.ts";
import type { ScanOptions } from "../keys/list.ts";
import type { Requests } from "../keys/requests.ts";
import type { QueryChecks } from "../operations/index_checks.ts";
import type { QueryOperation, QueryResult } from "../operations/index_query.ts";
import type { Operation } from "../operations/operation.ts";
import type { Deadline } from "../transport/deadline.ts";
import { KeyCounts } from "./count.ts";
import type { Match } from "./query.ts";
import {
  endPage,
  type PageEnd,
  type RecordedReads,
  type Seen,
} from "./recorded_reads.ts";
import { SeenScan } from "./scan.ts";
import { readsOfTotals, type SharedReader } from "./shared_reader.ts";

/**
 * Gets each promise for which a transaction waits on the store, and returns the promise to await
 * instead. Live views learn of failed reads that way, and listeners of slow answers. @internal
 */
export type Observe = <Result>(call: Promise<Result>) => Promise<Result>;

/** @internal */
export type Listing =
  & Pick<ScanOptions, "expected" | "reverse" | "keysOnly">
  & PageEnd;

/** What the reader needs of its `TransactionRun`, which describes these fields. */
interface ReadingRun {
  readonly requests: Requests;
  readonly deadline: Deadline;
  readonly shared: SharedReader | undefined;
  readonly first: FullTarget | null;
  readonly isOver: boolean;
  isOvertaken: boolean;
}

/**
 * A run keeps the entries that it has read, to answer repeated gets. Beyond this size, it forgets
 * them, and reads them again if necessary.
 */
const CACHED_BYTES_MAX = 8 * 1024 * 1024;
/** About the memory of an entry besides its key and value. */
const ENTRY_BYTES = 200;

/** @internal */
export class RevisionReader {
  readonly keyCounts: KeyCounts = new KeyCounts({
    count: (span) => this.#count(rangeOfSpan(span)),
    exists: (name) => {
      if (this.#recorded.keys.has(name)) {
        return this.#recorded.keys.get(name) !== 0;
      }
      return this.cached.get(name) ? true : undefined;
    },
  });
  /** Stored entries that gets and queries have returned. The commit checks all of them. */
  readonly cached: Map<string, Entry | null> = new Map();
  #cachedBytes = 0;
  readonly #run: ReadingRun;
  readonly #recorded: RecordedReads;
  readonly #observe: Observe;
  /** The request that chooses the revision; null until the run needs the store. */
  #choosing: Promise<unknown> | null = null;
  /**
   * Set if that revision may have expired keys that aren't deleted yet. All reads of the run must
   * leave out the keys whose TTL had ended by this Unix time.
   */
  #hiddenUntilMs: number | undefined;

  constructor(
    run: ReadingRun,
    { recorded, observe }: { recorded: RecordedReads; observe: Observe },
  ) {
    this.#run = run;
    this.#recorded = recorded;
    // A late read of this run, such as the next page of a list, must not count for the next run.
    this.#observe = (call) => run.isOver ? call : observe(call);
  }

  async get(key: Key, name: string): Promise<Entry | null> {
    let entry = this.cached.get(name);
    if (entry === undefined) {
      const result = await this.#chooseRevision({ type: "get", key });
      entry = result?.type === "get"
        ? result.entry
        : await this.#readAtRevision((at) => this.#source.get(key, at));
      this.#cache(name, entry);
    }
    this.#recorded.keys.set(name, entry?.modRevision ?? 0);
    return entry;
  }

  /**
   * Lists stored entries. The commit checks only the part of the range that the caller has
   * consumed, so that part grows with each entry.
   */
  async *list(range: Range, options: Listing): AsyncGenerator<Entry> {
    await this.#chooseRevision({
      type: "list",
      ...toKeys(range),
      limit: 1,
      keysOnly: true,
    });
    const span = spanOf(range);
    const seen: Seen<Span & { count: number }> = { ...span, count: 0 };
    const scan = {
      ...options,
      ...this.#chosen,
      ...toKeys(range),
      run: this.#run,
    };
    const entries = this.#source.list(scan);
    try {
      while (true) {
        const { value: entry } = await this.#observe(entries.next());
        if (!entry) break;
        if (seen.count === options.pageEnd) endPage(seen, entry);
        if (seen.count++ === 0) this.#recorded.ranges.push(seen);
        if (options.reverse) seen.start = toLatin1(entry.keyBytes);
        else seen.end = `${toLatin1(entry.keyBytes)}\0`;
        this.#recorded.noteListed(entry);
        yield entry;
      }
    } catch (error) {
      this.#fail(error);
    } finally {
      await entries.return();
    }
    if (seen.count === 0) this.#recorded.ranges.push(seen);
    Object.assign(seen, span);
  }

  /** Like `list`, for several ranges, which must be sorted. */
  async *listAll(
    spans: readonly Span[],
    options: Listing,
  ): AsyncGenerator<Entry> {
    for (const span of options.reverse ? [...spans].reverse() : spans) {
      yield* this.list(rangeOfSpan(span), options);
    }
  }

  async #count(range: Range): Promise<number> {
    await this.#chooseRevision({
      type: "list",
      ...toKeys(range),
      limit: 1,
      keysOnly: true,
    });
    return await this.#readAtRevision((at) =>
      this.#source.count({ ...toKeys(range), ...at })
    );
  }

  /** Like `list`, for the stored records that match a query. */
  async *matches(
    query: QueryOperation & PageEnd,
    { expected, written }: { expected: number; written: number },
  ): AsyncGenerator<Match> {
    const isBounded = expected <= Number.MAX_SAFE_INTEGER;
    const limit = isBounded ? Math.ceil(expected) : undefined;
    let page = await this.#queryPage({ ...query, limit });
    const seen = {
      query,
      count: 0,
      last: "",
      revision: this.#recorded.revision,
    };
    this.#recorded.queried.push(seen);
    // The caller skips the records that the run has written, and may need that many more.
    let nextLimit = limit && written > 0 ? written : undefined;
    while (true) {
      for (const [at, entry] of page.entries.entries()) {
        if (seen.count === query.pageEnd) endPage(seen, entry);
        seen.count++;
        seen.last = page.positions[at]!;
        this.#recorded.noteListed(entry);
        // Copies the entry, because the program may change the bytes that it gets.
        const value = new Uint8Array(entry.value);
        const keyBytes = new Uint8Array(entry.keyBytes);
        this.#cache(
          toLatin1(keyBytes),
          new Entry({ ...entry, keyBytes, value }),
        );
        yield { entry, position: seen.last };
      }
      if (!page.more) break;
      page = await this.#queryPage(
        { ...query, after: seen.last, limit: nextLimit },
      );
      nextLimit = undefined;
    }
    seen.last = "";
  }

  async countMatches(filter: QueryOperation): Promise<number> {
    const query = { ...filter, countOnly: true };
    const { count } = await this.#queryPage(query);
    // The function has seen no record, so the commit accepts records of any revision.
    this.#recorded.queried.push({
      query,
      count,
      revision: Number.MAX_SAFE_INTEGER,
    });
    return count;
  }

  /** The stored records that may match the filter of a scan, outside the `ignored` ranges. */
  async *candidates(
    scan: Scan,
    ignored: readonly Range[],
  ): AsyncGenerator<Match> {
    await this.#chooseRevision({
      type: "list",
      ...scan.keys,
      limit: 1,
      keysOnly: true,
    });
    const candidates = this.#scan(scan, ignored);
    // Other views must not get totals that include the writes of this run.
    const sharesTotals = scan.filter.hasTotals && ignored.length === 0;
    if (!this.#run.shared || !sharesTotals) return yield* candidates;
    const hasScanned = yield* this.#run.shared.totals(
      scan,
      candidates,
      this.#observe,
    );
    if (hasScanned) return;
    const { listed = [], queried = [] } = readsOfTotals(scan);
    this.#recorded.ranges.push(...listed);
    this.#recorded.queried.push(...queried);
    await this.#verify(scan.query, this.#chosen);
  }

  async *#scan(
    scan: Scan,
    ignored: readonly Range[],
  ): AsyncGenerator<Match> {
    const seen = new SeenScan(scan);
    const { deadline } = this.#run,
      onResponse = this.#recorded.recorderOf(scan, seen);
    const share = scan.filter.hasTotals
      ? undefined
      : this.#run.shared?.shareCall;
    const read = { deadline, ignored, onResponse, share, run: this.#run };
    const candidates = await this.#readAtRevision((at) =>
      openScan(this.#run.requests, scan, { ...at, ...read })
    );
    try {
      while (true) {
        const { value } = await this.#readAtRevision(() => candidates.next());
        seen.latest = value
          ? { name: toLatin1(value.entry.keyBytes), position: value.position }
          : undefined;
        if (!value) return;
        this.#recorded.noteListed(value.entry);
        yield value;
      }
    } finally {
      await candidates.return();
    }
  }

  /** Reads one page of a query at the revision of the run. */
  async #queryPage(
    query: QueryOperation & QueryChecks,
  ): Promise<QueryResult> {
    const result = await this.#chooseRevision(query);
    const page = result?.type === "query"
      ? result
      : await this.#readAtRevision((at) =>
        this.#source.query({ ...query, ...at })
      );
    const check = this.#verify(query, page);
    if (check !== undefined) await check;
    return page;
  }

  /**
   * Checks that the index of a query isn't stale at the revision of the run
   * (`operations/index_checks.ts`).
   */
  #verify(
    query: QueryChecks | undefined,
    page: Parameters<NonNullable<QueryChecks["verify"]>>[0],
  ): Promise<void> | undefined {
    const check = query?.verify?.(page, this.#run.deadline);
    return check && this.#readAtRevision(() => check);
  }

  /**
   * Chooses the revision of all reads, once for each run. The same request runs `read`, whose
   * result is returned. Later calls only wait for the revision, and return undefined. Lists, counts
   * and scans pass a list of one key as `read`, and ignore its result.
   *
   * This doesn't keep the revision from being compacted. Only a long list or scan takes a hold
   * (`keys/history_hold.ts`).
   */
  async #chooseRevision(read: Operation) {
    if (this.#choosing !== null) return void await this.#choosing;
    const send = async (requests: Requests, then: Operation[]) =>
      await requests.transact(
        { then, isSnapshot: true },
        this.#run.deadline.left(),
      );
    // The other reads of the run must not fail because of `read`. So an empty request chooses the
    // revision, and the caller meets the error again when it repeats its read.
    const sendEmpty = (error: unknown) => {
      // `read` isn't the cause of an overload, and another request would add to the load.
      if (hasCode(error, "OVERLOADED")) throw error;
      const first = this.#run.first!;
      const inShard = this.#run.requests.beside(
        isKey(first) ? first : first.start,
      );
      return send(inShard, []).catch(() => Promise.reject(error));
    };
    const choose = (read: Operation) =>
      send(this.#run.requests, [read]).catch(sendEmpty);
    const start = async () => {
      const own = { first: this.#run.first!, send: choose };
      const { storeRevision, hiddenUntilMs, results } =
        await (this.#run.shared?.chooseRevision(read, own) ?? choose(read));
      this.#recorded.revision = storeRevision;
      this.#hiddenUntilMs = hiddenUntilMs;
      return results[0];
    };
    const choosing = this.#choosing = this.#observe(start());
    return await choosing;
  }

  get #source(): SharedReader | Requests {
    return this.#run.shared ?? this.#run.requests;
  }

  /** The options with which a read sees the state that `#chooseRevision` has chosen. */
  get #chosen() {
    return {
      revision: this.#recorded.revision,
      hiddenUntilMs: this.#hiddenUntilMs,
      ...this.#run.deadline.left(),
    };
  }

  /** Makes a request at the revision of the run. Await `#chooseRevision` first. */
  #readAtRevision<Result>(
    read: (at: CallOptions & { revision: number }) => Promise<Result>,
  ): Promise<Result> {
    return this.#observe(read(this.#chosen)).catch((error) =>
      this.#fail(error)
    );
  }

  /** Throws the error of a read. After a compaction, it also makes the transaction run again. */
  #fail(error: unknown): never {
    this.#run.isOvertaken ||= hasCode(error, "REVISION_COMPACTED");
    throw error;
  }

  #cache(name: string, entry: Entry | null): void {
    this.cached.set(name, entry);
    this.#cachedBytes += ENTRY_BYTES + name.length + (entry?.value.length ?? 0);
    if (this.#cachedBytes <= CACHED_BYTES_MAX) return;
    this.cached.clear();
    this.#cachedBytes = 0;
  }
}

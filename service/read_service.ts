/**
 * Runs the reads of one replica, for all client protocols. An ordinary read, such as `read`, has
 * four stages:
 *
 * 1. It waits at the _gate_ (`cluster/group/read_gate.ts`) until the replica is current enough.
 * 2. The gate checks `access`, the read's footprint, against the caller's permissions, and opens
 *    the _views_: what the read may see of the replica. Open views pin the rows of their revision.
 * 3. The node's `ReadQueue` runs the steps of the read, when the node has time and memory.
 * 4. This service counts the bytes of the result for `dkv top`, and closes the views.
 *
 * @module
 */

import type { Requester } from "./requester.ts";
import {
  allPieces,
  type Encoded,
  isByteStream,
  lengthOf,
  type Parts,
} from "../base/encoding/bytes.ts";
import { LIMITS } from "../base/limits.ts";
import {
  allSteps,
  type Priority,
  type Steps,
} from "../base/resources/scheduler.ts";
import { stepsOf } from "../base/resources/work.ts";
import {
  type Consistency,
  keyAccess,
  type ReadCaller,
  type ReadGate,
} from "../cluster/group/read_gate.ts";
import type { Views } from "../cluster/group/views.ts";
import type {
  Entry,
  QueryRequest,
  Range,
  ScanRequest,
  ScanResponse,
} from "../proto/generated/kvstore.ts";
import type { ListPage, WatchEvent } from "../store.ts";
import type { Caller } from "../store/users/caller.ts";
import type { Request, TransactRequest } from "../store/command.ts";
import {
  type Access,
  all,
  type Footprint,
  hasAccess,
  largestSum,
  type Scan,
} from "../store/users/footprint.ts";
import { checkIndexCheck } from "../store/operations/change_indexes.ts";
import { checkQuery } from "../store/operations/query.ts";
import { checkRangeOperation } from "../store/operations/range.ts";
import { commandOf } from "../store/operations/table.ts";
import { checkCount, checkKey, checkRevision } from "../store/validate.ts";
import {
  isOneKey,
  type Key,
  rangeAfter,
  type RangeOperation,
  type ReadPoint,
} from "../store/range.ts";
import { queryAccess, queryIndex } from "../store/reads/index_query.ts";
import { query } from "../store/operations/read_only_transaction.ts";
import type { RangeReader } from "../store/reads/range_read.ts";
import type { IsLate } from "../store/reads/late.ts";
import { checkScan, scanBytes, scanRecords } from "../store/reads/scan.ts";
import {
  entryBytes,
  hasDeferred,
  resultBytes,
  type ResultOf,
  sumBytes,
} from "../store/result.ts";
import type { CallOptions } from "./admission.ts";
import { waitAt } from "./gate.ts";
import { type ReadQueue, WAIT_MS_MAX } from "./read_queue.ts";
import type { DatabaseSampler } from "./top.ts";

export interface ReadOptions extends CallOptions, Consistency {}

export interface StepOptions<T> extends ReadOptions {
  /** The memory that the result takes, which also counts as read. Default: 0. */
  readonly bytesOf?: (result: T) => number;
  /** See `ReadQueue.runSteps`. */
  readonly priority?: Priority;
}

/** By default, a list has all entries of its range, with their values, in key order. */
export interface ListCallOptions
  extends ReadOptions, Partial<Omit<Scan, "type">> {
  readonly range: Range;
}

export interface ResponseOptions<From> extends ReadOptions {
  /** Lays out the response, with the entries that it selects through `ranges`. */
  readonly layout: (from: From, ranges: RangeReader) => Steps<Parts>;
}

export interface ReadServiceOptions {
  /** Shared by all groups of the node. */
  readonly queue: ReadQueue;
  readonly sampler: DatabaseSampler;
  /** Counts the records of a scan against the quota of the database. */
  readonly countScanned: (records: number) => void;
}

/** The memory to expect for an entry whose size isn't known yet. Most entries are smaller. */
export const ENTRY_BYTES = 64 * 1024;

/**
 * How many entries of an index a query may visit without asking the queue for time. Thousands of
 * such queries can run back to back.
 */
const ENTRIES_AT_ONCE = 40;
/** How many entries a query visits in each step. A full page takes a little fewer. */
const ENTRIES_PER_STEP = 1.2 * LIMITS.listPageEntries;

/**
 * The methods reject with the errors of `ReadGate.open` and `ReadQueue.run`. They differ in the
 * shape of the result:
 *
 * ```text
 *   get             one entry; it takes one step, and so needs no views
 *   queryIndex      one page of an index
 *   scan            one part of a filter or of totals
 *   count           the number of keys in a range
 *   query           the result of a transaction that only reads
 *   readNow         a small result, computed at once: it isn't queued, and its bytes aren't counted
 *   read            a result of bounded size, computed in steps
 *   readQueues      the same, for queues of messages
 *   list            any number of pages, at the pace of the client
 *   respond         one encoded response of any size, sent in pieces
 *   respondFrom     the same, for data other than ranges
 *   respondToQuery  the same, for a transaction that only reads
 * ```
 *
 * The last three take a `layout`, the function by which a protocol lays out its response. Their
 * views stay open until the response needs the store no longer, which can be after they resolve.
 */
export class ReadService {
  readonly #gate: ReadGate;
  readonly #queue: ReadQueue;
  readonly #sampler: DatabaseSampler;
  readonly #countScanned: ReadServiceOptions["countScanned"];

  constructor(gate: ReadGate, options: ReadServiceOptions) {
    this.#gate = gate;
    this.#queue = options.queue;
    this.#sampler = options.sampler;
    this.#countScanned = options.countScanned;
  }

  // ---------------------------------------------------------------- one key

  get(key: Key, options: ReadOptions): Promise<Entry | null> {
    return this.getAs(key, options, (entry) => entry);
  }

  /**
   * Like {@linkcode get}. It calls `convert` in the same step as it reads the entry, so the header
   * of a response can have the revision that was read.
   */
  async getAs<T>(
    key: Key,
    options: ReadOptions,
    convert: (entry: Entry | null) => T,
  ): Promise<T> {
    checkKey(key);
    checkRevision(options.revision ?? 0);
    const access = keyAccess(key);
    const end = this.#sampler.begin("get", access, options);
    await waitAt(this.#gate, access, options);
    let bytes = 0;
    const read = () => {
      const entry = this.#gate.get(access, options);
      if (entry !== null) bytes = entryBytes(entry);
      this.countSent(bytes, access, options);
      end?.();
      return convert(entry);
    };
    const { reader, timeoutMs } = options;
    return await this.#queue.run(read, {
      reader,
      timeoutMs,
      kind: "key",
      bytesOf: () => bytes,
    });
  }

  /**
   * The second half of {@linkcode get}, for a stream that has checked the key, has waited at the
   * gate, and limits its memory by itself. `arrivedMs` is when the request arrived, by
   * `performance.now()`.
   */
  getAfterWait(
    key: Key,
    options: ReadCaller & Requester & { readonly arrivedMs: number },
  ): Entry | null {
    const access = keyAccess(key);
    const entry = this.#gate.get(access, options);
    this.#sampler.begin("get", access, options)?.(options.arrivedMs);
    if (entry !== null) this.countSent(entryBytes(entry), access, options);
    return entry;
  }

  // ---------------------------------------------------------------- indexes

  /** Reads one page of a range of an index, or counts its entries. */
  async queryIndex(
    request: QueryRequest,
    options: CallOptions,
  ): Promise<ResultOf<"query">> {
    checkQuery(request);
    const { allowStale, revision } = request;
    const arrivedMs = performance.now();
    const access = queryAccess(request.range);
    await waitAt(this.#gate, access, { ...options, allowStale, revision });
    const views = this.#openForQuery(request, options.caller);
    return await this.#queryInSteps(request, views, { ...options, arrivedMs });
  }

  /**
   * Like {@linkcode getAfterWait}, for the query of an index. It returns the result at once if the
   * query visits few entries. Any other query continues in the queue, at the same revision.
   */
  queryIndexAfterWait(
    request: QueryRequest,
    options: CallOptions & { readonly arrivedMs: number },
  ): ResultOf<"query"> | Promise<ResultOf<"query">> {
    const views = this.#openForQuery(request, options.caller);
    let meter = stepsOf(ENTRIES_AT_ONCE, views.keys.timer);
    const steps = queryIndex(request, views.keys, (work) => meter(work));
    let first;
    try {
      first = steps.next();
    } catch (error) {
      views.close();
      throw error;
    }
    if (!first.done) {
      meter = stepsOf(ENTRIES_PER_STEP, views.keys.timer);
      return this.#queryInSteps(request, views, { ...options, begun: steps });
    }
    views.close();
    const access = queryAccess(request.range);
    this.#sampler.begin("query", access, options)?.(options.arrivedMs);
    this.countSent(resultBytes(first.value), access, options);
    return first.value;
  }

  #openForQuery(request: QueryRequest, caller: Caller): Views {
    const { range, revision, allowStale, hiddenUntilMs } = request;
    const reader = { caller, revision, allowStale, hiddenUntilMs };
    return this.#gate.open(queryAccess(range), reader);
  }

  /**
   * Runs a query in the queue, and closes the views afterwards. It goes on with the steps that have
   * `begun`, unless the queue makes it begin again.
   */
  async #queryInSteps(
    request: QueryRequest,
    views: Views,
    { begun, ...options }: CallOptions & {
      readonly arrivedMs: number;
      readonly begun?: Steps<ResultOf<"query">> | undefined;
    },
  ): Promise<ResultOf<"query">> {
    const access = queryAccess(request.range);
    const end = this.#sampler.begin("query", access, options);
    const begin = () => {
      const { keys } = views;
      const timed = request.inParts
        ? { ...request, isLate: this.#lateAfter(LIMITS.indexCountMsMax) }
        : request;
      const steps = begun ??
        queryIndex(timed, keys, stepsOf(ENTRIES_PER_STEP, keys.timer));
      begun = undefined;
      return steps;
    };
    const call = { ...options, check: () => views.check(access) };
    try {
      const result = await this.#queue.runSteps(begin, call, resultBytes);
      this.countSent(resultBytes(result), access, options);
      return result;
    } finally {
      views.close();
      end?.(options.arrivedMs);
    }
  }

  /** Tests some records of a range of keys or of an index. */
  async scan(
    request: ScanRequest,
    options: CallOptions,
  ): Promise<ScanResponse> {
    const access = checkScan(request);
    if (request.check !== undefined) checkIndexCheck(request.check);
    const { allowStale, revision, hiddenUntilMs } = request;
    const read = { ...options, allowStale, revision, hiddenUntilMs };
    const response = await this.read(
      access,
      { ...read, bytesOf: scanBytes, priority: "scan" },
      ({ keys }, isLate) => scanRecords(request, keys, { isLate }),
    );
    this.#countScanned(response.scanned);
    this.#sampler.countScanned(response.scanned, access, options);
    return response;
  }

  // ---------------------------------------------------------------- bounded results

  /** Runs a read that is too small to queue for time or memory. */
  async readNow<T>(
    access: Footprint,
    options: ReadOptions,
    read: (views: Views) => T,
  ): Promise<T> {
    using views = await this.#open(access, options);
    return read(views);
  }

  /**
   * Runs a read in steps, and checks the permission again before each step. The queue may drop
   * the steps of a long read and call `begin` again, up to three times in all: see
   * {@linkcode ReadQueue.runSteps}. All these calls get the same views. A read that can
   * return a cursor should end once it `isLate`, which counts from each call of `begin`.
   */
  async read<T>(
    access: Footprint,
    options: StepOptions<T>,
    begin: (views: Views, isLate: IsLate) => Steps<T>,
  ): Promise<T> {
    const end = this.#sampler.begin("read", access, options);
    using views = await this.#open(access, options);
    const call = { ...options, check: () => views.check(access) };
    const { bytesOf } = options;
    const beginNow = () => begin(views, this.#lateAfter(LIMITS.scanMsMax));
    const result = await this.#queue.runSteps(beginNow, call, bytesOf)
      .finally(end);
    this.countSent(bytesOf?.(result) ?? 0, access, options);
    return result;
  }

  #lateAfter(ms: number): IsLate {
    const { clock } = this.#queue.resources.scheduler;
    const endMs = clock.nowMs() + ms;
    return () => clock.nowMs() >= endMs;
  }

  /**
   * Like {@linkcode read}, but no step runs while a transaction has changed only a part of its
   * queues. The read then begins again at the gate, which waits for the end of that transaction.
   */
  async readQueues<T extends object>(
    access: Footprint,
    options: StepOptions<T>,
    begin: (views: Views) => Steps<T>,
  ): Promise<T> {
    const startMs = performance.now();
    const bytesOf = (result: T | null) =>
      (result && options.bytesOf?.(result)) ?? 0;
    for (let { timeoutMs } = options;;) {
      const call = { ...options, timeoutMs, bytesOf };
      const result = await this.read(
        access,
        call,
        (views) => outsideTransactions(begin(views), views),
      );
      if (result !== null) return result;
      timeoutMs = (options.timeoutMs ?? WAIT_MS_MAX) -
        (performance.now() - startMs);
    }
  }

  /** Runs a transaction that can't change anything. It needs no log entry and no write id. */
  query(
    request: TransactRequest,
    options: ReadOptions & { readonly footprint: Footprint },
  ): Promise<ResultOf<"transact">> {
    const { isSnapshot } = request;
    const { responseBytesMax } = LIMITS;
    return this.read(
      options.footprint,
      { ...options, isSnapshot, bytesOf: resultBytes },
      ({ keys: view }) =>
        query(request, { view, responseBytesMax, workMax: LIMITS.readWorkMax }),
    );
  }

  // ---------------------------------------------------------------- ranges of any size

  /**
   * Reads a range in pages, all at one revision, even if that revision is compacted meanwhile. Only
   * the last page can have `more`: if the range has more keys than the limit. If `hiddenUntilMs` is
   * set, the pages may leave out keys whose TTL had ended by that Unix time. A call that continues
   * the list must pass that time on, or it would return these keys.
   */
  async *list(
    options: ListCallOptions,
  ): AsyncGenerator<ListPage & { hiddenUntilMs: number | undefined }> {
    const { range, keysOnly = false, reverse = false } = options;
    checkRevision(options.revision ?? 0);
    checkCount("limit", options.limit ?? 0);
    const access = { type: "read", range } as const;
    const end = this.#sampler.begin("list", access, options);
    using views = await this.#open(access, options);
    const { hiddenUntilMs } = views.keys;
    let rest = range;
    let left = options.limit || Infinity;
    const bytesMax = LIMITS.listPageBytes;
    const check = () => views.check({ type: "read", range: rest });
    while (true) {
      const limit = Math.min(left, LIMITS.listPageEntries);
      const page = await this.#readPage(
        views.keys.page(rest, { limit, keysOnly, reverse, bytesMax }),
        { ...options, isFirst: rest === range, check },
      );
      this.countSent(sumBytes(page.entries), access, options);
      left -= page.entries.length;
      if (!page.more || left === 0) {
        end?.();
        return yield { ...page, hiddenUntilMs };
      }
      yield { ...page, more: false, hiddenUntilMs };
      rest = rangeAfter(rest, { entries: page.entries, reverse });
    }
  }

  /** Runs the steps of one page of a list in the queue, and calls `check` before each step. */
  async #readPage(
    steps: Steps<ListPage>,
    { reader, timeoutMs, isFirst, check }:
      & Pick<CallOptions, "reader" | "timeoutMs">
      & {
        isFirst: boolean;
        check: () => void;
      },
  ): Promise<ListPage> {
    const advance = () => (check(), steps.next());
    for (let isFirstStep = isFirst;; isFirstStep = false) {
      const step = await this.#queue.run(advance, {
        kind: isFirstStep ? "range" : "nextPage",
        reader,
        timeoutMs: isFirstStep ? timeoutMs ?? Infinity : Infinity,
        bytesOf: ({ value: page }) => page ? sumBytes(page.entries) : 0,
      });
      if (step.done) return step.value;
    }
  }

  /**
   * Reads ranges for a single response, all at the `revision` of the first. As in etcd, permissions
   * and compactions count only at the start.
   */
  async respond(
    operations: readonly RangeOperation[],
    options: ResponseOptions<ReadPoint>,
  ): Promise<Encoded> {
    operations.forEach(checkRangeOperation);
    const { reader, timeoutMs, caller, allowStale } = options;
    const access = all(
      { type: "look" },
      ...operations.map(({ range }): Access => ({ type: "read", range })),
    );
    const end = this.#sampler.begin("range", access, options);
    const revision = operations[0]?.revision;
    const read = { caller, timeoutMs, allowStale, revision };
    await waitAt(this.#gate, access, read);
    const views = this.#gate.open(access, read);
    const ranges = views.keys.newReader();
    const isSmall = operations.every(({ range, limit }) =>
      limit === 1 || isOneKey(range)
    );
    const steps = options.layout(views.keys.point, ranges);
    const response = await this.#queue.respond(steps, {
      reader,
      timeoutMs,
      kind: isSmall ? "key" : "range",
      ranges,
      onEnd() {
        views.close();
        end?.();
      },
    });
    return this.#counted(response, access, options);
  }

  /** Like {@linkcode respond}, for a response that `layout` reads from any of the views. */
  async respondFrom(
    access: Footprint,
    options: ReadOptions,
    layout: (views: Views) => Steps<Parts>,
  ): Promise<Encoded> {
    const end = this.#sampler.begin("read", access, options);
    const views = await this.#open(access, options);
    const response = await this.#queue.respond(layout(views), {
      ...options,
      kind: "range",
      ranges: views.keys.newReader(),
      onEnd() {
        views.close();
        end?.();
      },
    });
    return this.#counted(response, access, options);
  }

  /** Counts the keys of a range. For a past revision, it visits only the changes since. */
  async count(range: Range, options: ReadOptions): Promise<number> {
    checkRevision(options.revision ?? 0);
    const access = { type: "read", range } as const;
    return await this.read(access, options, ({ keys }) => keys.count(range));
  }

  /**
   * Like {@linkcode query}, with a response of any size. The result that `layout` gets has the
   * ranges of the transaction as `deferred` reads.
   */
  async respondToQuery(
    request: TransactRequest,
    options: ResponseOptions<ResultOf<"transact">> & { footprint: Footprint },
  ): Promise<Encoded> {
    const { footprint } = options;
    const end = this.#sampler.begin("read", footprint, options);
    const views = await this.#open(footprint, options);
    const { responseBytesMax } = LIMITS;

    const begin = () =>
      query(request, {
        view: views.keys,
        responseBytesMax,
        workMax: Infinity, // etcd has no limit on the work of a read.
        deferReads: true,
      });
    const call = { ...options, check: () => views.check(footprint) };
    let result;
    try {
      result = await this.#queue.runSteps(begin, call, resultBytes);
    } catch (error) {
      views.close();
      throw error;
    } finally {
      end?.();
    }
    return await this.respondWith(result, views, { request, options });
  }

  /**
   * Encodes the result of a transaction or a delete. A result may only say where its entries are,
   * instead of containing them. This method reads such `deferred` entries from `views`, and closes
   * the views afterwards.
   */
  respondWith<Result extends ResultOf<"transact" | "delete">>(
    result: Result,
    views: Views,
    { request, options }: {
      request: Request;
      options: ResponseOptions<Result>;
    },
  ): Encoded | Promise<Encoded> {
    const ranges = views.keys.newReader();
    const steps = options.layout(result, ranges);
    const footprint = commandOf(request).footprint(request);
    if (!hasDeferred(result)) {
      views.close();
      const response = allPieces(allSteps(steps));
      // A response without entries only acknowledges a write.
      return hasAccess(footprint, "return")
        ? this.#counted(response, footprint, options)
        : response;
    }
    const { reader, timeoutMs } = options;
    const isSmall = largestSum(footprint, returnedBytes) <= ENTRY_BYTES;
    const kind = isSmall ? "key" : "range";
    const call = { reader, timeoutMs, kind, ranges } as const;
    return this.#queue.respond(steps, { ...call, onEnd: views.close })
      .then((response) => this.#counted(response, footprint, options));
  }

  // ---------------------------------------------------------------- bytes for `dkv top`

  /** Counts bytes that a client gets from the keys of `access`. */
  countSent(bytes: number, access: Footprint, requester: Requester): void {
    this.#sampler.countRead(bytes, access, requester);
  }

  /** Counts the events that a client gets from a watch of the keys of `access`. */
  countEvents(
    events: readonly WatchEvent[],
    access: Footprint,
    requester: Requester,
  ): void {
    let bytes = sumBytes(events);
    for (const { previous } of events) {
      if (previous) bytes += entryBytes(previous);
    }
    this.countSent(bytes, access, requester);
  }

  #counted(
    response: Encoded,
    access: Footprint,
    requester: Requester,
  ): Encoded {
    const bytes = isByteStream(response) ? response.bytes : lengthOf(response);
    this.countSent(bytes, access, requester);
    return response;
  }

  async #open(access: Footprint, options: ReadOptions): Promise<Views> {
    await waitAt(this.#gate, access, options);
    return this.#gate.open(access, options);
  }
}

/** Runs the steps of a read of queues. Gives up, with null, if a transaction is changing queues. */
function* outsideTransactions<T>(
  steps: Steps<T>,
  views: Views,
): Steps<T | null> {
  while (!views.queues.isInTransaction) {
    const step = steps.next();
    if (step.done) return step.value;
    yield;
  }
  return null;
}

/** The memory to expect for the entries that an access puts into a result. */
export function returnedBytes(access: Access): number {
  if (access.type !== "return") return 0;
  const { range, limit, keysOnly } = access.selection;
  return keysOnly || isOneKey(range)
    ? ENTRY_BYTES
    : (limit || Infinity) * ENTRY_BYTES;
}

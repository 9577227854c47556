/**
 * The operations on one group, for all client protocols: keys, leases, watches and history. This
 * module checks requests, sets their deadlines and passes them to the group. The protocols only
 * translate between their messages and these types. `service/admin_service.ts` has what concerns
 * the whole cluster.
 *
 * @module
 */

import {
  allPieces,
  type Encoded,
  mapErrors,
  type Parts,
} from "../base/bytes.ts";
import { allSteps, type Steps } from "../base/scheduler.ts";
import {
  isOneKey,
  type Key,
  type KeyRange,
  rangeAfter,
  rangeOf,
  type RangeOperation,
  readOf,
  type ReadPoint,
  type StoredEntry,
} from "../store/range.ts";
import {
  type ExpiredKeys,
  KEYS_PER_STEP,
  RangeReader,
  withoutExpired,
} from "../store/reads/range_read.ts";
import { query } from "../store/reads/query.ts";
import type { ReadQueue } from "./read_queue.ts";
import type { Request, TransactRequest } from "../store/command.ts";
import {
  type Access,
  all,
  findIn,
  type Footprint,
  largestSum,
  type Scan,
} from "../store/footprint.ts";
import { checkRangeOperation } from "../store/operations/range.ts";
import {
  checkRequest,
  commandOf,
  onlyReads,
  type ResultFor,
} from "../store/operations/table.ts";
import {
  checkCount,
  checkKey,
  checkLease,
  checkRevision,
  checkWrite,
  printable,
} from "../store/operations/validate.ts";
import type { Settings } from "../base/config.ts";
import { type Caller, TRUSTED } from "../store/caller.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import {
  Admission,
  type AdmissionOptions,
  type CallOptions,
  type ReadOptions,
} from "./admission.ts";
import type { Audit } from "./audit.ts";
import type { Sample } from "./top.ts";
import type { Group } from "../cluster/group/group.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import { QuotaCheck, type QuotaCheckOptions } from "./quota.ts";
import type { WriteWaiter } from "../cluster/group/proposals.ts";
import {
  entryBytes,
  expectResult,
  hasDeferred,
  type Result,
  resultBytes,
  type ResultOf,
  sumBytes,
} from "../store/result.ts";
import type { LeaseInfo, ListPage } from "../store.ts";
import type { Watch, WatchOptions } from "../store/watch.ts";
import { changesCluster } from "../store/restore.ts";
import type { CompactRequest } from "../proto/generated/kvstore.ts";
import type { RestoreStep } from "../proto/generated/entry.ts";
import { deadlineOf, isDeadline } from "../proto/formats/deadline.ts";
import { Buffer } from "node:buffer";
import { shardOf } from "../proto/formats/shard_key.ts";
import { refuse } from "./membership.ts";

export interface KeyValueServiceOptions
  extends AdmissionOptions, Omit<QuotaCheckOptions, "store"> {
  /** True while the disk takes no more log entries. */
  readonly isDiskExhausted: () => boolean;
  /** Shared by all groups of the node. */
  readonly reads: ReadQueue;
  readonly audit: Audit;
  readonly sample: Sample;
}

/** `serializable` counts only for a transaction that only reads. */
export interface WriteOptions extends ReadOptions {
  /** See `defer_reads` in `proto/entry.proto`. */
  readonly deferReads?: boolean;
}

type Waiter = WriteWaiter & Pick<ReadOptions, "serializable">;

export interface GetOptions extends ReadOptions {
  /** Read the state at this revision. Default: 0, the latest revision. */
  readonly revision?: number;
}

/** By default, a list has all entries of its range, with their values, in key order. */
export interface ListOptions extends GetOptions, Partial<Scan> {
  readonly range: KeyRange;
}

export interface ResponseOptions<From> extends ReadOptions {
  /** Lays out the response, with the entries that it selects through `ranges`. */
  readonly layout: (from: From, ranges: RangeReader) => Steps<Parts>;
}

const PLAIN = {
  withPrevious: false,
  noPuts: false,
  noDeletes: false,
  hasRoom: () => true,
};

/** Serves the requests of clients from one replica. */
export class KeyValueService {
  readonly database: string;
  readonly isDiskExhausted: () => boolean;
  /** Shared by all groups of the node. */
  readonly reads: ReadQueue;
  /** Check the permission right before each read of its store. */
  readonly group: Group;
  readonly settings: Settings;
  /** Decides when a request may run, for the APIs that batch reads or need no data. */
  readonly admission: Admission;
  readonly quota: QuotaCheck;
  readonly #audit: Audit;
  readonly #sample: Sample;
  /** The number of this shard, from 0, and how many the database has. Null without shards. */
  readonly #shard: { number: number; count: number } | null;
  /**
   * The last write of each client that waits for memory. A write that overtook it would be
   * OUT_OF_ORDER.
   */
  readonly #waitingWrites = new Map<string, Promise<void>>();

  constructor(group: Group, options: KeyValueServiceOptions) {
    const { settings, database } = options;
    this.database = database;
    this.isDiskExhausted = options.isDiskExhausted;
    this.#audit = options.audit;
    this.#sample = options.sample;
    this.admission = new Admission(group, options);
    this.quota = new QuotaCheck({ ...options, store: () => group.store });
    group.isQuotaUsedUp = () => this.quota.isUsedUp;
    this.group = group;
    const { isSharded, groups = [] } = options.catalogue().database(database) ??
      {};
    this.#shard = isSharded
      ? { number: groups.indexOf(group.id), count: groups.length }
      : null;
    this.settings = settings;
    this.reads = options.reads;
  }

  /** The id of the leader's node; empty if this node doesn't know of a leader. */
  get leader(): string {
    const { leader } = this.group.core;
    return leader === null ? "" : nodeOfMember(leader);
  }

  get isLeader(): boolean {
    return this.group.core.role === "leader";
  }

  /** True if this replica is known to have wrong data, and so serves no requests. */
  get isDiverged(): boolean {
    return this.group.stateCheck.isDiverged;
  }

  /** False while a new replica copies the data. */
  get isVoter(): boolean {
    return this.group.configuration.voters.includes(this.group.member);
  }

  /** The latest revision that this node has applied. */
  get revision(): number {
    return this.group.store.revision;
  }

  // ---------------------------------------------------------------- writes

  /**
   * Makes any change. Rejects with the errors of the operation's module in `store/operations/`, and
   * with QUOTA_EXCEEDED, PERMISSION_DENIED, NO_LEADER, OUTCOME_UNKNOWN and others.
   */
  write<Some extends Request>(
    request: Some,
    options: WriteOptions,
  ): Promise<ResultFor<Some>> {
    const { promise, resolve, reject } = Promise.withResolvers<
      ResultFor<Some>
    >();
    const settle = (outcome: Result | Error) => {
      const result = expectResult(outcome, commandOf(request).result);
      if (result instanceof Error) reject(result);
      else resolve(result as ResultFor<Some>);
    };
    // A spread would take several times as long.
    const { caller, timeoutMs, reader, serializable, deferReads } = options;
    const writeId = options.writeId ?? null;
    try {
      this.startWrite(request, {
        caller,
        timeoutMs,
        reader,
        writeId,
        serializable,
        deferReads,
        settle,
      });
    } catch (error) {
      reject(error);
    }
    return promise;
  }

  /**
   * Like {@linkcode write}, with a callback: with thousands of writes in flight, promises cost
   * more. {@linkcode expectResult} turns the outcome into a result or an error.
   *
   * @throws {DkvError} if the request is invalid or cannot be accepted
   */
  startWrite(request: Request, waiter: Waiter): void {
    const footprint = checkRequest(request, this.settings);
    const settle = (outcome: Result | Error) => waiter.settle(outcome);
    // Only the log keeps the order of a read between two writes of its client.
    const isOrdered = waiter.writeId?.after !== undefined;
    if (request.type === "transact" && !isOrdered && onlyReads(request)) {
      const result = this.#query(request, footprint, waiter);
      return void result.then(settle, settle);
    }
    this.admission.timeoutOf(waiter);
    checkWrite(footprint, this.settings.requestBytesMax);
    const end = this.#sample(request.type, footprint);
    if (end !== null) {
      const timed = waiter;
      waiter = { ...timed, settle: (result) => (end(), timed.settle(result)) };
    }
    const { caller, timeoutMs } = waiter;
    // In `default`, every replica checks the permissions again.
    if (this.admission.refusalOf(footprint, caller) === null) {
      try {
        return this.#propose(request, footprint, waiter);
      } catch (error) {
        return settle(this.#earlierResult(waiter, error));
      }
    }
    // The state may be stale, and the user new.
    this.admission.checkNow(footprint, { caller, timeoutMs })
      .then(() => this.#propose(request, footprint, waiter))
      .catch((error) => settle(this.#earlierResult(waiter, error)))
      .catch(settle);
  }

  /**
   * The result of the first attempt of a write whose retry is refused: that attempt may itself have
   * filled the quota, or used a permission that has been revoked since.
   *
   * @throws the refusal, if there is no such result
   */
  #earlierResult({ writeId }: WriteWaiter, refusal: unknown): Result {
    const mayBeRetry = writeId !== null && this.group.divergence === null &&
      (hasCode(refusal, "QUOTA_EXCEEDED") ||
        hasCode(refusal, "PERMISSION_DENIED"));
    const result = mayBeRetry && this.group.store.sessions.resultOf(writeId);
    if (result) return result;
    throw refusal;
  }

  /**
   * Holds room in the quota until a write ends, and memory for the entries that it returns: results
   * are made when writes are applied, many at once. Without that memory, the write waits like a
   * read.
   */
  #propose(checked: Request, footprint: Footprint, waiter: Waiter): void {
    const { writeId, caller, timeoutMs, deferReads } = waiter;
    if (this.#shard !== null) findIn(footprint, this.#checkShard);
    const request = this.admission.withPermissions(checked, caller);
    const releaseQuota = this.quota.checkWrite(footprint);
    const bytes = deferReads ? 0 : Math.min(
      largestSum(footprint, this.#reservedBytes),
      LIMITS.responseBytesMax,
    );
    const ahead = writeId?.after && this.#waitingWrites.get(writeId.client);
    if (releaseQuota === null && bytes === 0 && !ahead) {
      return this.group.propose(request, waiter);
    }
    const startMs = performance.now();
    let heldBytes = 0;
    const settle = (outcome: Result | Error) => {
      releaseQuota?.();
      this.reads.resources.unsentRangeBytes.release(heldBytes);
      waiter.settle(outcome);
    };
    const propose = () => {
      heldBytes = bytes;
      const leftMs = timeoutMs && timeoutMs - (performance.now() - startMs);
      try {
        const own = { writeId, caller, timeoutMs: leftMs, deferReads, settle };
        this.group.propose(request, own);
      } catch (error) {
        settle(error as Error);
      }
    };
    const reserve = () => bytes > 0 ? this.reads.reserve(bytes, waiter) : null;
    const waiting = ahead ? ahead.then(reserve) : reserve();
    if (waiting === null) return propose();
    const client = writeId?.client ?? "";
    const proposed: Promise<void> = waiting.then(propose, settle).then(() => {
      const isLast = this.#waitingWrites.get(client) === proposed;
      if (isLast) this.#waitingWrites.delete(client);
    });
    this.#waitingWrites.set(client, proposed);
  }

  /** The memory for the entries that a write returns, and for the values that it copies. */
  readonly #reservedBytes = (access: Access): number => {
    const { store } = this.group;
    if (access.type === "store" && access.from !== undefined) {
      const isAppend = access.from === access.key;
      return store.valueBytesOf(access.from) + (isAppend ? KEY_BYTES : 0);
    }
    if (access.type !== "return") return 0;
    const { range, keysOnly } = access.selection;
    const knownBytes = !keysOnly && isOneKey(range)
      ? store.valueBytesOf(range.start)
      : 0;
    return Math.max(knownBytes, returnedBytes(access));
  };

  /**
   * A key in the wrong shard would be listed, but could be neither read nor deleted.
   *
   * @throws {DkvError} CROSS_SHARD, DATABASE_INVALID
   */
  readonly #checkShard = (access: Access): null => {
    if (access.type === "useDenoKv") {
      const text = `Deno KV can't use the sharded database ${this.database}`;
      throw new DkvError("DATABASE_INVALID", text);
    }
    if (access.type === "useQueue") this.#checkShardOf(access.queue);
    if (access.type !== "store") return null;
    this.#checkShardOf(access.key);
    if (access.from !== undefined) this.#checkShardOf(access.from);
    return null;
  };

  #checkShardOf(key: Key): void {
    const { number, count } = this.#shard!;
    const isAscii = !/[\x80-\xff]/.test(key);
    const shard = shardOf(isAscii ? key : Buffer.from(key, "latin1"), count);
    if (shard === number) return;
    const text = `belongs to shard ${shard}, not to shard ${number}`;
    throw new DkvError("CROSS_SHARD", `The key ${printable(key)} ${text}`);
  }

  /** A transaction that cannot change anything is a read: it needs no log entry and no write id. */
  #query(
    request: TransactRequest,
    footprint: Footprint,
    waiter: Waiter,
  ): Promise<ResultOf<"transact">> {
    const { caller, timeoutMs, reader, serializable } = waiter;
    const options = { caller, timeoutMs, reader, serializable };
    return this.inspect(
      footprint,
      { ...options, isSnapshot: request.isSnapshot, bytesOf: resultBytes },
      (group) =>
        query(request, {
          store: () => group.store,
          responseBytesMax: LIMITS.responseBytesMax,
          deferReads: waiter.deferReads ?? false,
          expired: this.expiredKeys(waiter)?.keys,
        }),
    );
  }

  /**
   * Like {@linkcode write}, with a response of any size. The result that `layout` gets may have
   * `deferred` reads.
   */
  async execute(
    request: Request & { type: "transact" | "delete" },
    options: ResponseOptions<ResultOf<"transact" | "delete">>,
  ): Promise<Encoded> {
    const unpin = this.#pin();
    let result, ranges;
    try {
      result = await this.write(request, { ...options, deferReads: true });
      const serializable = options.serializable && onlyReads(request);
      ranges = this.#newReader(this.expiredKeys({ serializable }));
    } catch (error) {
      unpin();
      throw error;
    }
    const steps = options.layout(result, ranges);
    if (!hasDeferred(result)) {
      unpin();
      return allPieces(allSteps(steps));
    }
    const bytes = largestSum(
      commandOf(request).footprint(request),
      returnedBytes,
    );
    const response = this.reads.respond(steps, {
      ...options,
      kind: bytes > KEY_BYTES ? "range" : "key",
      ranges,
      onEnd: unpin,
    });
    if (onlyReads(request)) return await response;
    return mapErrors(await response.catch(failAfterWrite), failAfterWrite);
  }

  /** Loads a part of a backup into a group other than `default`: see `store/restore.ts`. */
  async restore(step: RestoreStep, options: CallOptions): Promise<void> {
    const request = { type: "restore", step } as const;
    if (!("id" in step) || changesCluster(step)) {
      const text =
        "Only the database default has users and databases to restore";
      throw new DkvError("MALFORMED", text);
    }
    await this.admission.checkRestore(step.id, options);
    await this.write(request, options);
  }

  // ---------------------------------------------------------------- reads

  get(key: Key, options: GetOptions): Promise<StoredEntry | null> {
    return this.getAs(key, options, (entry) => entry);
  }

  /**
   * Like {@linkcode get}. When `convert` is called, the store still has the state that was read.
   */
  async getAs<T>(
    key: Key,
    options: GetOptions,
    convert: (entry: StoredEntry | null) => T,
  ): Promise<T> {
    checkKey(key);
    checkRevision(options.revision ?? 0);
    const access = { type: "read", range: rangeOf(key) } as const;
    const end = this.#sample("get", access);
    await this.admission.readyFor(access, options);
    let bytes = 0;
    const read = () => {
      const entry = this.getNow(key, options);
      if (entry !== null) bytes = entryBytes(entry);
      end?.();
      return convert(entry);
    };
    const { reader, timeoutMs } = options;
    return await this.reads.run(read, {
      reader,
      timeoutMs,
      kind: "key",
      bytesOf: () => bytes,
    });
  }

  /** Reads a key. Check the key and the revision, and await {@linkcode Admission.ready} first. */
  getNow(
    key: Key,
    options: Omit<GetOptions, "timeoutMs"> & {
      /** When the request arrived, by `performance.now()`. Without it, the read isn't sampled. */
      arrivedMs?: number;
    },
  ): StoredEntry | null {
    const { revision = 0, caller, arrivedMs } = options;
    const access = { type: "read", range: rangeOf(key) } as const;
    this.admission.check(access, caller);
    if (arrivedMs !== undefined) this.#sample("get", access)?.(arrivedMs);
    this.quota.checkRead();
    const entry = this.group.store.get(key, revision);
    return entry !== null && this.#isHidden(entry, options) ? null : entry;
  }

  /** A serializable read can't wait for the deletion of an expired key, which needs a majority. */
  #isHidden(
    { key }: StoredEntry,
    { revision, serializable }: Omit<GetOptions, "timeoutMs">,
  ): boolean {
    return serializable === true && !revision && this.group.hasExpired([key]);
  }

  /**
   * Like `#isHidden`, for a read that visits its keys twice, and so needs a fixed set. Null if it
   * is empty.
   *
   * @throws {DkvError} NO_LEADER if there are too many
   */
  expiredKeys({ serializable }: Partial<ReadOptions>): ExpiredKeys | null {
    if (!serializable || !this.group.hasExpired()) return null;
    const { store, wallMs } = this.group;
    const max = LIMITS.expiredKeysSkippedMax;
    const keys = new Set(store.expiredKeys(wallMs, max + 1));
    if (keys.size <= max) return { revision: store.revision, keys };
    const text =
      `More than ${max} expired keys wait for a leader to delete them`;
    throw new DkvError("NO_LEADER", text);
  }

  /**
   * Like `Admission.readyFor`. A serializable read also waits for a leader to delete more expired
   * keys than it can skip.
   */
  async #readyForRanges(access: Footprint, options: ReadOptions) {
    await this.admission.readyFor(access, options);
    const { group } = this;
    if (!options.serializable || !group.hasExpired()) return;
    const max = LIMITS.expiredKeysSkippedMax;
    const isFew = group.store.expiredKeys(group.wallMs, max + 1).length <= max;
    if (isFew || this.leader === "") return;
    await this.admission.ready({ ...options, serializable: false });
  }

  /**
   * Reads ranges for a single response of any size, all at the `revision` of the first. As in etcd,
   * permissions and compactions count only at the start.
   *
   * @throws {DkvError} REVISION_COMPACTED, OVERLOADED, CANCELLED and others
   */
  async read(
    operations: readonly RangeOperation[],
    options: ResponseOptions<ReadPoint>,
  ): Promise<Encoded> {
    operations.forEach(checkRangeOperation);
    const { reader, timeoutMs, caller } = options;
    const [first] = operations;
    const access = all(
      { type: "look" },
      ...operations.map(({ range }): Access => ({ type: "read", range })),
    );
    const end = this.#sample("range", access);
    await this.#readyForRanges(access, options);
    this.admission.check(access, caller);
    if (caller.type !== "trusted") this.quota.checkRead();
    const at = this.group.store.ranges.pointOf(first?.revision ?? 0);
    const ranges = this.#newReader(
      first?.revision ? null : this.expiredKeys(options),
    );
    const isSmall = operations.every(({ range, limit }) =>
      limit === 1 || isOneKey(range)
    );
    const unpin = this.#pin();
    return await this.reads.respond(options.layout(at, ranges), {
      reader,
      timeoutMs,
      kind: isSmall ? "key" : "range",
      ranges,
      onEnd() {
        unpin();
        end?.();
      },
    });
  }

  /** Runs a read of bounded size in steps. Rejects like {@linkcode read}. */
  async inspect<T>(
    access: Footprint,
    options: ReadOptions & {
      /** The memory that the result takes. Default: 0. */
      bytesOf?: (result: T) => number;
    },
    begin: (group: Group) => Steps<T>,
  ): Promise<T> {
    const end = this.#sample("read", access);
    await this.#readyForRanges(access, options);
    const check = () => this.admission.check(access, options.caller);
    check();
    this.quota.checkRead();
    const steps = () => begin(this.group);
    return await this.reads.runSteps(
      steps,
      { ...options, check },
      options.bytesOf,
    )
      .finally(this.#pin()).finally(end);
  }

  /** Counts the keys of a range. Rejects like {@linkcode read}. */
  async count(
    range: KeyRange,
    options: GetOptions & { isTextOnly?: boolean | undefined },
  ): Promise<number> {
    const { revision = 0 } = options;
    checkRevision(revision);
    const operation = readOf(range, {
      revision,
      countOnly: true,
      keysOnly: true,
    });
    let count = 0;
    const empty = await this.read([operation], {
      ...options,
      *layout(at, ranges) {
        if (!options.isTextOnly) {
          ({ count } = yield* ranges.select({ operation, at }));
          return [];
        }
        for (const page of ranges.pages({ operation, at })) {
          count += page.filter(({ key }) => !key.includes("\xff")).length;
          yield;
        }
        return [];
      },
    });
    if ("stop" in empty) empty.stop();
    return count;
  }

  #pin(): () => void {
    const { rowRemoval, store, logTimeMs } = this.group;
    return rowRemoval.pin(store.compactRevision, logTimeMs);
  }

  #newReader(expired: ExpiredKeys | null): RangeReader {
    return new RangeReader(() => {
      const { isClosed, divergence, store } = this.group;
      if (divergence !== null) throw divergence;
      if (isClosed) this.admission.check({ type: "look" }, TRUSTED);
      return withoutExpired(store.ranges, expired);
    });
  }

  /**
   * Reads a range in pages, all at one revision. Compactions count only at the start. Only the last
   * page can have `more`: if the range has more keys than the limit.
   */
  async *list(options: ListOptions): AsyncGenerator<ListPage> {
    const { range, caller, keysOnly = false, reverse = false } = options;
    let { revision = 0 } = options;
    checkRevision(revision);
    checkCount("limit", options.limit ?? 0);
    const access = { type: "read", range } as const;
    const end = this.#sample("list", access);
    await this.admission.readyFor(access, options);
    using _pin = { [Symbol.dispose]: this.#pin() };
    let rest = range;
    let left = options.limit || Infinity;
    const read = () => {
      this.admission.check({ type: "read", range: rest }, caller);
      if (caller.type !== "trusted") this.quota.checkRead();
      return this.group.store.ranges.list(rest, {
        revision,
        limit: Math.min(left, LIMITS.listPageEntries),
        keysOnly,
        reverse,
        bytesMax: LIMITS.listPageBytes,
        isPinned: rest !== range,
      });
    };
    while (true) {
      const page = await this.reads.run(read, {
        kind: rest === range ? "range" : "nextPage",
        reader: options.reader,
        timeoutMs: Infinity,
        bytesOf: ({ entries }) => sumBytes(entries),
      });
      revision = page.revision;
      const entries = page.entries.filter((one) =>
        !this.#isHidden(one, options)
      );
      left -= entries.length;
      const done = !page.more || left === 0 || page.entries.length === 0;
      if (done) end?.();
      yield { entries, revision, more: done && page.more };
      if (done) return;
      rest = rangeAfter(rest, { ...page, reverse });
    }
  }

  // ---------------------------------------------------------------- watches

  /**
   * By default, the watch gets all events without their previous entries, and always has room.
   * Await {@linkcode Admission.readyFor} first, so that a watch for new changes skips all
   * acknowledged writes.
   *
   * @throws {DkvError} OVERLOADED, PERMISSION_DENIED and others
   */
  watch(
    options: Omit<WatchOptions, keyof typeof PLAIN> & Partial<WatchOptions>,
  ): Watch {
    const { range, caller } = options;
    this.admission.check({ type: "read", range }, caller);
    return this.group.watchers.add({ ...PLAIN, ...options });
  }

  // ---------------------------------------------------------------- leases

  /**
   * `keys` lists the keys of the lease in order. It also throws LEASE_NOT_FOUND, and
   * PERMISSION_DENIED.
   */
  async timeToLive(
    lease: bigint,
    options: CallOptions,
  ): Promise<LeaseInfo & { keys: () => Steps<Key[]> }> {
    checkLease(lease);
    await this.admission.checkNow({ type: "inspectData" }, options);
    this.quota.checkRead();
    const keys = () => this.#leaseKeys(lease, options.caller);
    return { ...this.#existingLease(lease), keys };
  }

  #existingLease(lease: bigint): LeaseInfo {
    const info = this.#leaseInfo(lease);
    if (info !== null) return info;
    throw new DkvError("LEASE_NOT_FOUND", `Lease ${lease} does not exist`);
  }

  *#leaseKeys(lease: bigint, caller: Caller): Steps<Key[]> {
    // The keys of a lease have no older versions, which could hide the changes of a paused command.
    for (; this.group.store.isPaused; yield) {
      this.admission.check({ type: "inspectData" }, caller);
    }
    this.#existingLease(lease);
    const keys = this.group.store.leaseKeys(lease);
    yield* this.#checkLeased(keys, caller);
    return keys;
  }

  /** @throws {DkvError} PERMISSION_DENIED unless the caller may read all these keys of leases */
  *#checkLeased(rest: Iterable<Key>, caller: Caller): Steps<void> {
    this.admission.check({ type: "inspectData" }, caller);
    const range = { start: "", end: null };
    if (this.admission.isAllowed({ type: "read", range }, caller)) return;
    const keys: Key[] = [];
    for (const key of rest) {
      if (keys.push(key) < KEYS_PER_STEP) continue;
      this.admission.check(
        { type: "readLeased", keys: keys.splice(0) },
        caller,
      );
      yield;
    }
    this.admission.check({ type: "readLeased", keys }, caller);
  }

  /** The state of the lease that a key is attached to; lease 0n if the key doesn't expire. */
  async keyTimeToLive(key: Key, options: CallOptions): Promise<LeaseInfo> {
    checkKey(key);
    const range = rangeOf(key);
    await this.admission.checkNow({ type: "read", range }, options);
    this.quota.checkRead();
    const lease = this.group.store.leaseOfKey(key);
    if (lease === null) {
      throw new DkvError("KEY_NOT_FOUND", `Key not found: ${printable(key)}`);
    }
    return this.#leaseInfo(lease) ?? { lease, ttlMs: 0, remainingMs: 0 };
  }

  /** A deadline doesn't say how long the TTL was, so it counts as one that begins now. */
  #leaseInfo(lease: bigint): LeaseInfo | null {
    const { store, logTimeMs, wallMs } = this.group;
    if (!isDeadline(lease)) return store.leaseInfo(lease, logTimeMs);
    const remainingMs = Math.max(0, deadlineOf(lease) - wallMs);
    return { lease, ttlMs: Math.max(1, remainingMs), remainingMs };
  }

  /** Resolves with a function that lists all leases, the next one to expire first. */
  async leases(options: CallOptions): Promise<() => Steps<bigint[]>> {
    await this.admission.checkNow({ type: "inspectData" }, options);
    this.quota.checkRead();
    return () => this.#leaseIds(options.caller);
  }

  *#leaseIds(caller: Caller): Steps<bigint[]> {
    const { store } = this.group;
    const ids = store.leaseIds();
    const keys = ids.values().flatMap((lease) => store.leaseKeys(lease));
    yield* this.#checkLeased(keys, caller);
    return ids;
  }

  // ---------------------------------------------------------------- history

  /** Drops all versions that are older than the versions at `revision`. */
  async compact(
    request: { revision: number } & Partial<CompactRequest>,
    options: CallOptions,
  ): Promise<void> {
    const write = () =>
      this.write({ type: "compact", raise: false, ...request }, options);
    await this.#audit.run("compact the history", options, write);
  }

  /** Resolves when this node has deleted the rows of all compacted versions. */
  async waitForCompaction(options: CallOptions): Promise<void> {
    const isDone = () => {
      const { physicalRevision, physicalPosition, compactRevision } =
        this.group.store.state;
      return physicalPosition === 0 && physicalRevision === compactRevision;
    };
    this.group.rowRemoval.force();
    // As in etcd, only the client's deadline ends the wait: a large history can take minutes.
    const timeoutMs = options.timeoutMs ?? Infinity;
    if (await this.#waitFor(isDone, { ...options, timeoutMs })) return;
    const text =
      "The history was compacted, but its rows were not deleted before the deadline";
    throw new DkvError("DEADLINE_EXCEEDED", text);
  }

  /** Checks a condition on every tick. False if the call or the replica ends first. */
  async #waitFor(isMet: () => boolean, options: CallOptions): Promise<boolean> {
    const { tickMs } = this.settings;
    const endMs = performance.now() + this.admission.timeoutOf(options);
    while (!isMet() && performance.now() < endMs) {
      if (options.reader?.cancelled || this.group.isClosed) break;
      await new Promise((resolve) => setTimeout(resolve, tickMs));
    }
    return isMet();
  }

  // ---------------------------------------------------------------- leadership

  /** Transfers leadership to a node, or to any if `nodeId` is empty. Returns the new leader. */
  transferLeadership(nodeId: string, options: CallOptions): Promise<string> {
    const to = nodeId === "" ? "any node" : printable(nodeId);
    const run = () => this.#transfer(nodeId, options);
    return this.#audit.run(`transfer the leadership to ${to}`, options, run);
  }

  async #transfer(nodeId: string, options: CallOptions): Promise<string> {
    const action = "transfer the leadership";
    const access = { type: "administer", action } as const;
    // Not with a read: without a majority, the error should come from the transfer.
    await this.admission.authorize(access, options);
    const { configuration, term: before } = this.group.core;
    const target = nodeId === ""
      ? null
      : configuration.voters.find((member) => nodeOfMember(member) === nodeId);
    if (target === undefined) {
      refuse(`${printable(nodeId)} cannot lead: it is not a voter`);
    }
    if (target === null && configuration.voters.length < 2) {
      refuse("Leadership cannot be transferred: there is no other voter");
    }
    if (target !== null && this.group.core.leader === target) return nodeId;
    this.group.transferLeadership(target);
    const hasMoved = () => {
      const { leader, term } = this.group.core;
      return leader !== null && term > before &&
        (target === null || leader === target);
    };
    if (await this.#waitFor(hasMoved, options)) return this.leader;
    throw new DkvError(
      "OUTCOME_UNKNOWN",
      "Leadership was not transferred before the deadline, but may still be",
    );
  }
}

/** The errors of reads promise that a request had no effect, which is wrong after a write. */
function failAfterWrite(cause: unknown): never {
  if (!(cause instanceof DkvError) || cause.code === "DATA_CORRUPT") {
    throw cause;
  }
  const text =
    `The write was applied, but its response is lost: ${cause.message}`;
  throw new DkvError("OUTCOME_UNKNOWN", text, { cause });
}

/** Reserved for the entry of one key, which the writes in flight may enlarge. Most are smaller. */
const KEY_BYTES = 64 * 1024;

function returnedBytes(access: Access): number {
  if (access.type !== "return") return 0;
  const { range, limit, keysOnly } = access.selection;
  return keysOnly || isOneKey(range)
    ? KEY_BYTES
    : (limit || Infinity) * KEY_BYTES;
}

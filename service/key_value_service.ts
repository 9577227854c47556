/**
 * The entry point for all client protocols: checks requests, sets their deadlines and passes them
 * to the group. The protocols only translate between their messages and these types.
 *
 * @module
 */

import type {
  AtomicWriteRequest,
  DeleteOperation,
  Key,
  KeyRange,
  PutOperation,
  RangeOperation,
  Request,
  StoredEntry,
  TransactRequest,
} from "../store/command.ts";
import {
  checkCount,
  checkKey,
  checkLease,
  checkOperation,
  checkRange,
  checkRangeOperation,
  checkRevision,
  checkTransaction,
} from "../group/validate.ts";
import { onlyReads } from "../store/transaction_apply.ts";
import type { Settings } from "../base/config.ts";
import type { Access } from "../store/authorization.ts";
import type { Caller } from "../store/caller.ts";
import { DEFAULT } from "../store/catalogue.ts";
import { LIMITS } from "../base/limits.ts";
import { assert, DkvError } from "../base/errors.ts";
import { Admission } from "./admission.ts";
import { Audit, describeChange } from "./audit.ts";
import { Authentication, type Credentials } from "./authentication.ts";
import { ClusterService } from "./cluster_service.ts";
import { DatabaseService } from "./admin_service.ts";
import type { Group } from "../group/group.ts";
import { HistoryService } from "./history_service.ts";
import { LeaseService } from "./lease_service.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { PasswordHasher, withSecrets } from "./passwords.ts";
import type {
  CallLimits,
  CallOptions,
  ListOptions,
  Page,
  ReadOptions,
  ReplicaState,
  ServiceOptions,
  WriteOptions,
} from "./service_types.ts";
import { QuotaCheck } from "./quota.ts";
import { ReturningWrites } from "./returning_writes.ts";
import { type RangeCall, RangeReads } from "./range_reads.ts";
import { ReadQueue, type ReadQueueOptions } from "./read_queue.ts";
import { checkShard, type Shard } from "./written_entries.ts";
import type { WriteWaiter } from "../group/proposals.ts";
import {
  entryBytes,
  expectResult,
  type Result,
  resultBytes,
  type ResultOf,
  sumBytes,
} from "../store/result.ts";
import type { ListOptions as StoreListOptions, ListPage } from "../store.ts";
import type { PlainUserChange } from "../store/user_change.ts";
import type { UserDirectory } from "../store/users.ts";
import type { Watch, WatchOptions } from "../store/watch.ts";

/** The smallest key after `key`: the end of a range that contains only `key`. */
export function keyAfter(key: Key): Key {
  return key + "\0";
}

const CHANGE_USERS = {
  type: "administer",
  action: "change users and roles",
} as const;

function oneKey(key: Key): KeyRange {
  return { start: key, end: keyAfter(key) };
}

/** Serves the requests that clients send to this node. */
export class Service {
  readonly load: ReadQueueOptions["load"];
  readonly #group: Group;
  /** Of the group `default`. */
  readonly #users: () => UserDirectory;
  readonly #settings: Settings;
  readonly #admission: Admission;
  readonly quota: QuotaCheck;
  readonly #audit: Audit;
  readonly cluster: ClusterService;
  readonly databases: DatabaseService;
  readonly history: HistoryService;
  readonly leases: LeaseService;
  readonly #passwords = new PasswordHasher();
  readonly authentication = new Authentication({
    users: () => this.#users(),
    passwords: this.#passwords,
  });
  /** Reads of one key. They have more room, so that reads of ranges don't delay them. */
  readonly #keyReads: ReadQueue;
  readonly #rangeReads: ReadQueue;
  readonly #ranges: RangeReads;
  readonly #shard: Shard | null;
  readonly #writes: ReturningWrites;

  constructor(
    group: Group,
    settings: Settings,
    {
      database = DEFAULT,
      shard = null,
      users = null,
      catalogue = null,
      bytes = () => 0,
      clusterState = () => ({ timeMs: 0, nodes: [], groups: [] }),
      load = { unsentBytes: 0 },
      isExposed = false,
      auditLog = () => {},
      denoKvDatabases = [],
    }: ServiceOptions = {},
  ) {
    this.#audit = new Audit(auditLog);
    const { requestTimeoutMs } = settings;
    this.#admission = new Admission(group, {
      requestTimeoutMs,
      isExposed,
      users,
      database,
    });
    this.quota = new QuotaCheck({
      database,
      catalogue: catalogue ?? (() => group.store.catalogue),
      store: () => group.store,
      bytes,
    });
    this.#users = () => users?.directory ?? group.store.users;
    const shared = { admission: this.#admission, audit: this.#audit };
    const write = (request: Request, options: CallOptions) =>
      this.#write(request, { ...options, writeId: null, expect: "done" });
    this.cluster = new ClusterService(group, {
      ...settings,
      ...shared,
      drain: (node, { isDraining, ...options }) => {
        const change = { type: "drainNode", node, isDraining } as const;
        return write({ type: "changeCatalogue", change }, options);
      },
    });
    this.history = new HistoryService(group, { ...shared, ...settings, write });
    this.leases = new LeaseService(group, this.#admission);
    this.databases = new DatabaseService({
      ...shared,
      catalogue: () => group.store.catalogue,
      denoKvDatabases,
      state: clusterState,
      change: (change, options) =>
        write({ type: "changeCatalogue", change }, options),
    });
    this.#group = group;
    this.#shard = shard;
    this.#settings = settings;
    this.load = load;
    const queue = (bytesMax: number) => new ReadQueue({ load, bytesMax });
    this.#keyReads = queue(LIMITS.unsentBytesMax);
    this.#rangeReads = queue(LIMITS.unsentBytesMax / 2);
    this.#ranges = new RangeReads(() => group.store);
    this.#writes = new ReturningWrites(group, this.#rangeReads);
  }

  /** The id of the leader's node; empty if this node doesn't know of a leader. */
  get leader(): string {
    const { leader } = this.#group.core;
    return leader === null ? "" : nodeOfMember(leader);
  }

  get isLeader(): boolean {
    return this.#group.core.role === "leader";
  }

  /** False while a new replica copies the data. */
  get isVoter(): boolean {
    return this.#group.configuration.voters.includes(this.#group.member);
  }

  /** The latest revision that this node has applied. */
  get revision(): number {
    return this.#group.store.revision;
  }

  get term(): number {
    return this.#group.core.term;
  }

  get replica(): ReplicaState {
    const { core, store, member, configuration } = this.#group;
    return {
      group: this.#group.id,
      clusterId: store.state.clusterId,
      commitIndex: core.commit,
      appliedIndex: store.state.appliedIndex,
      compactRevision: store.state.compactRevision,
      stateHash: store.state.hash,
      isLearner: configuration.learners.includes(member),
    };
  }

  // ---------------------------------------------------------------- writes

  /**
   * Starts a write that ends with a callback: with thousands in flight, promises cost more.
   * {@linkcode expectResult} turns the outcome into a result or an error.
   *
   * @throws {DkvError} if the request is invalid or cannot be accepted
   */
  startWrite(
    request: PutOperation | DeleteOperation | TransactRequest,
    waiter: WriteWaiter,
  ): void {
    if (request.type !== "transact") checkOperation(request);
    else if (this.#changesNothing(request)) {
      const settle = (outcome: Result | Error) => waiter.settle(outcome);
      return void this.#query(request, waiter).then(settle, settle);
    }
    this.#admission.timeoutOf(waiter);
    this.#propose(request, waiter);
  }

  /** Proposes a write. In `default`, every replica checks the permissions again. */
  #propose(request: Request, waiter: WriteWaiter): void {
    const { caller, timeoutMs } = waiter;
    const propose = () => {
      if (this.#shard !== null) checkShard(request, this.#shard);
      const write = this.#admission.withPermissions(request, caller);
      this.quota.propose(write, { waiter, writes: this.#writes });
    };
    if (this.#admission.refusalOf(request, caller) === null) return propose();
    // The state may be stale, and the user new.
    this.#admission.checkNow(request, { caller, timeoutMs })
      .then(propose)
      .catch((error) => waiter.settle(error));
  }

  put(request: PutOperation, options: WriteOptions): Promise<ResultOf<"put">> {
    checkOperation(request);
    return this.#write(request, { ...options, expect: "put" });
  }

  delete(
    request: DeleteOperation,
    options: WriteOptions,
  ): Promise<ResultOf<"delete">> {
    checkOperation(request);
    return this.#write(request, { ...options, expect: "delete" });
  }

  transact(
    request: TransactRequest,
    options: WriteOptions & { serializable?: boolean },
  ): Promise<ResultOf<"transact">> {
    if (this.#changesNothing(request)) return this.#query(request, options);
    return this.#write(request, { ...options, expect: "transact" });
  }

  #changesNothing(request: TransactRequest): boolean {
    const operationsMax = this.#settings.transactionOperationsMax;
    checkTransaction(request, { operationsMax });
    return onlyReads(request);
  }

  /** An atomic write of Deno KV, which `denokv/` has checked. */
  atomicWrite(
    request: AtomicWriteRequest,
    options: CallOptions,
  ): Promise<ResultOf<"atomicWrite">> {
    return this.#write(request, {
      ...options,
      writeId: null,
      expect: "atomicWrite",
    });
  }

  grant(
    { lease, ttlMs }: { lease: bigint; ttlMs: number },
    options: CallOptions,
  ): Promise<ResultOf<"lease">> {
    if (ttlMs < LIMITS.leaseTtlMsMin || ttlMs > LIMITS.leaseTtlMsMax) {
      throw new DkvError(
        "LEASE_INVALID",
        `The TTL of a lease must be ${LIMITS.leaseTtlMsMin} to ${LIMITS.leaseTtlMsMax} ms, not ${ttlMs}`,
      );
    }
    const { leases } = this.#group.store.metrics;
    if (leases >= LIMITS.leasesMax) {
      throw new DkvError(
        "OVERLOADED",
        `Too many leases: ${leases}, at most ${LIMITS.leasesMax}`,
      );
    }
    return this.#write({ type: "grant", lease, ttlMs }, {
      ...options,
      writeId: null,
      expect: "lease",
    });
  }

  revoke(lease: bigint, options: CallOptions): Promise<ResultOf<"revoked">> {
    checkLease(lease);
    return this.#write({ type: "revoke", lease }, {
      ...options,
      writeId: null,
      expect: "revoked",
    });
  }

  /** Renews a lease. A write, so that success proves that it hadn't expired. */
  keepAlive(lease: bigint, options: CallOptions): Promise<ResultOf<"lease">> {
    checkLease(lease);
    return this.#write({ type: "keepAlive", lease }, {
      ...options,
      writeId: null,
      expect: "lease",
    });
  }

  /** Ends the session of a client that has closed. `client` is the one of its `WriteId`s. */
  endSession(client: string): void {
    this.#group.endSession(client);
  }

  #write<Type extends Result["type"]>(
    request: Request,
    options: WriteOptions & { expect: Type },
  ): Promise<ResultOf<Type>> {
    const { promise, resolve, reject } = Promise.withResolvers<
      ResultOf<Type>
    >();
    const settle = (outcome: Result | Error) => {
      const result = expectResult(outcome, options.expect);
      if (result instanceof Error) reject(result);
      else resolve(result);
    };
    this.#admission.timeoutOf(options);
    this.#propose(request, { ...options, settle });
    return promise;
  }

  // ---------------------------------------------------------------- reads

  async get(key: Key, options: ReadOptions): Promise<StoredEntry | null> {
    this.checkGet(key, options.revision);
    await this.#admission.readyFor(
      { type: "read", range: oneKey(key) },
      options,
    );
    return this.#keyReads.run(() => this.getNow(key, options), {
      ...options,
      bytesOf: (entry) => entry === null ? 0 : entryBytes(entry),
    });
  }

  /** Checks the arguments of {@linkcode getNow}. */
  checkGet(key: Key, revision: number): void {
    checkKey(key);
    checkRevision(revision);
  }

  /** False if the caller may not do this, or if this node doesn't know about its permission yet. */
  isAllowed(access: Access, caller: Caller): boolean {
    return this.#admission.refusalOf(access, caller) === null;
  }

  /** See {@linkcode Admission.refusalOfUnauthenticated}. */
  refusalOfUnauthenticated(caller: Caller): DkvError | null {
    const refusal = this.#admission.refusalOfUnauthenticated(caller);
    return refusal && new DkvError(refusal.code, refusal.message);
  }

  /** True for a client that hasn't logged in, or has an invalid token. */
  isUnauthenticated(credentials: Credentials): boolean {
    try {
      const caller = this.authentication.callerOf(credentials);
      return this.refusalOfUnauthenticated(caller) !== null;
    } catch (error) {
      if (error instanceof DkvError) return true;
      throw error;
    }
  }

  /**
   * Throws unless the caller may do something that this class doesn't do itself, such as read a
   * snapshot. `action` completes "has no permission to".
   */
  async administer(action: string, options: CallOptions): Promise<void> {
    const access = { type: "administer", action } as const;
    await this.#audit.run(action, options, async () => {
      // Some of these must work without a majority.
      await this.#admission.readyFor(access, {
        ...options,
        serializable: true,
      });
      this.#admission.check(access, options.caller);
    });
  }

  /** Reads a key. Await {@linkcode ready} first. */
  getNow(
    key: Key,
    { revision, caller }: { revision: number; caller: Caller },
  ): StoredEntry | null {
    this.#admission.check({ type: "read", range: oneKey(key) }, caller);
    this.quota.checkRead();
    return this.#group.store.get(key, revision);
  }

  /** Reads a page of a range. Await {@linkcode ready} first. */
  listNow(
    range: KeyRange,
    options: StoreListOptions & { caller: Caller },
  ): ListPage {
    this.#admission.check({ type: "read", range }, options.caller);
    if (options.caller.type !== "trusted") this.quota.checkRead();
    return this.#group.store.list(range, options);
  }

  /** A transaction that cannot change anything is a read: it needs no log entry and no write id. */
  async #query(
    request: TransactRequest,
    options: CallOptions & { serializable?: boolean },
  ): Promise<ResultOf<"transact">> {
    await this.#admission.readyFor(request, {
      serializable: false,
      ...options,
    });
    const query = () => {
      this.#admission.check(request, options.caller);
      this.quota.checkRead();
      return this.#group.store.query(request);
    };
    const result = await this.#rangeReads.run(query, {
      ...options,
      bytesOf: resultBytes,
    });
    if (result.type === "error") {
      throw new DkvError(result.code, result.message);
    }
    assert(result.type === "transact", `A query made a ${result.type}`);
    return result;
  }

  /**
   * Reads a range with filters and sorting, for a single response, which `use` makes. See
   * {@linkcode RangeReads}.
   */
  async range<T>(
    operation: RangeOperation,
    options: RangeCall<T> & { serializable: boolean },
  ): Promise<T> {
    checkRangeOperation(operation);
    const { range } = operation;
    const access = { type: "read", range } as const;
    await this.#admission.readyFor(access, options);
    const isOneKey = range.end === keyAfter(range.start);
    const queue = isOneKey ? this.#keyReads : this.#rangeReads;
    const check = () => this.#admission.check(access, options.caller);
    check();
    this.quota.checkRead();
    return await this.#ranges.run(operation, { ...options, queue, check });
  }

  /** Reads a range in pages, in key order and all at one revision. */
  async *list(options: ListOptions): AsyncGenerator<Page> {
    checkRange(options.range);
    checkRevision(options.revision);
    checkCount("limit", options.limit);
    const { range, caller } = options;
    await this.#admission.readyFor({ type: "read", range }, options);
    let { start, end } = range;
    let revision = options.revision;
    let left = options.limit === 0 ? Infinity : options.limit;
    while (true) {
      const limit = Math.min(left, LIMITS.listPageEntries);
      const read = () =>
        this.listNow({ start, end }, {
          caller,
          revision,
          limit,
          keysOnly: options.keysOnly,
          reverse: options.reverse,
          bytesMax: LIMITS.listPageBytes,
        });
      const page = await this.#rangeReads.run(read, {
        reader: options.reader,
        timeoutMs: Infinity,
        bytesOf: ({ entries }) => sumBytes(entries),
      });
      revision = page.revision;
      left -= page.entries.length;
      const last = page.entries.at(-1);
      const done = !page.more || left === 0 || last === undefined;
      yield { entries: page.entries, revision, more: done && page.more };
      if (done) return;
      if (options.reverse) end = last.key;
      else start = keyAfter(last.key);
    }
  }

  /** See {@linkcode Admission.readyFor}. */
  readyFor(
    access: Access,
    options: CallOptions & { serializable: boolean },
  ): Promise<void> | void {
    return this.#admission.readyFor(access, options);
  }

  /** See {@linkcode Admission.ready}. */
  ready(options: CallLimits & { serializable: boolean }): Promise<void> | void {
    return this.#admission.ready(options);
  }

  // ---------------------------------------------------------------- watches

  /**
   * Resolves when a watch can be opened. By then, this node has applied all writes acknowledged
   * before the call, so a watch for new changes skips them.
   *
   * @throws {DkvError} if the range or the revision is invalid; NO_LEADER
   */
  watchable(
    options: Pick<WatchOptions, "range" | "fromRevision"> & CallOptions & {
      /** Don't wait: open it at the revision that this node has applied. */
      serializable?: boolean;
    },
  ): Promise<void> | void {
    const { range, fromRevision } = options;
    checkRange(range);
    checkRevision(fromRevision);
    const access = { type: "read", range } as const;
    return this.#admission.readyFor(access, {
      serializable: false,
      ...options,
    });
  }

  /** @throws {DkvError} OVERLOADED, PERMISSION_DENIED and others */
  watch(options: WatchOptions): Watch {
    const { range, caller } = options;
    this.#admission.check({ type: "read", range }, caller);
    return this.#group.watchers.add(options);
  }

  /** Call when a watcher that refused events can take more. */
  resumeWatches(): void {
    this.#group.resumeWatches();
  }

  // ---------------------------------------------------------------- users and roles

  /** Changes users and roles. Hashes the password before it is logged, stored or sent. */
  async changeUsers(
    change: PlainUserChange,
    options: CallOptions,
  ): Promise<void> {
    const endMs = performance.now() + this.#admission.timeoutOf(options);
    await this.#audit.run(describeChange(change), options, async () => {
      // Hashing takes long, and logins wait for it. So it isn't done for strangers.
      if ("password" in change) {
        await this.#admission.checkNow(CHANGE_USERS, options);
      }
      const complete = await withSecrets(change, this.#passwords);
      await this.#write({ type: "changeUsers", change: complete }, {
        caller: options.caller,
        timeoutMs: endMs - performance.now(),
        writeId: null,
        expect: "done",
      });
    });
  }

  /** Users and roles, including every change that was acknowledged before this call. */
  async users(
    access: Access & { type: "readUser" | "readRole" | "look" | "administer" },
    options: CallOptions,
  ): Promise<UserDirectory> {
    await this.#admission.checkNow(access, options);
    return this.#group.store.users;
  }
}

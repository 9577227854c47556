/**
 * The replicated state: keys with all their versions, leases, client sessions, users and roles, and
 * the catalogue of databases. {@linkcode Store.apply} is deterministic, so that all replicas end up
 * with the same state.
 *
 * @module
 */
import { type ErrorResult, errorResult, type Result } from "./store/result.ts";
import {
  type Command,
  type CommandBatch,
  type DeleteOperation,
  type Key,
  type KeyRange,
  keysToPut,
  type PutOperation,
  type Request,
  type StoredEntry,
} from "./store/command.ts";
import {
  type DatabaseUsers,
  type UserDirectory,
  type UserLimits,
  Users,
} from "./store/users.ts";
import type {
  CatalogueChange,
  UserChange,
  UserRow,
} from "./proto/generated/entry.ts";
import {
  Catalogue,
  type CatalogueLimits,
  type CatalogueReader,
  type CatalogueRow,
  DEFAULT,
  unknownDatabase,
} from "./store/catalogue.ts";
import {
  type HistoryOptions,
  type HistoryPage,
  type ListOptions,
  type ListPage,
  Mvcc,
  type WatchEvent,
} from "./store/mvcc.ts";
import { KeyLoader } from "./store/index/key_loader.ts";
import { type Access, refusalOf, usesData } from "./store/authorization.ts";
import type { Caller } from "./store/caller.ts";
import { Digest, RecentHashes } from "./store/digest.ts";
import { assert, unreachable } from "./base/errors.ts";
import type { KeyRecord } from "./store/index/key_index.ts";
import { type LeaseRow, Leases, unknownLease } from "./store/leases.ts";
import { applyAtomicWrite } from "./store/operations/denokv_atomic_write_apply.ts";
import {
  deadlineOf,
  isDeadline,
  isLease,
  leaseOfDeadline,
} from "./proto/formats/deadline.ts";
import { Renewals } from "./store/renewals.ts";
import { readOf } from "./store/range.ts";
import type { RangeSource } from "./store/range_read.ts";
import { Restore, restoringError } from "./store/restore.ts";
import type { Rows, StoreState } from "./store/rows.ts";
import {
  type LogPosition,
  type SessionLimits,
  type SessionRow,
  Sessions,
} from "./store/sessions.ts";
import {
  applyTransaction,
  responseBytes,
  responseTooLarge,
  type TransactionLimits,
  type TransactionStore,
} from "./store/operations/transaction_apply.ts";

export type {
  CatalogueRow,
  HistoryOptions,
  HistoryPage,
  LeaseRow,
  ListOptions,
  ListPage,
  SessionRow,
  UserRow,
  WatchEvent,
};
export type { OperationResult, Result } from "./store/result.ts";
export { EMPTY_STATE } from "./store/rows.ts";
export type { Rows, StoreState } from "./store/rows.ts";

/** How many leases can expire with one log entry; the others expire with the next entries. */
const LEASE_EXPIRIES_PER_ENTRY_MAX = 2000;
/**
 * How many expired keys an entry without commands deletes. No command may see one, so an entry with
 * commands deletes all of them, and the leader holds it back while there are more.
 */
export const KEY_EXPIRIES_PER_ENTRY_MAX = 4000;
const EXPIRED_KEYS_SEARCHED_MAX = 256;
/** The records of more keys would push each other out of the processor's first caches. */
const PREFETCH_COMMANDS = 32;

/** `apply` depends on these limits: they must be the same on all replicas. */
export interface StoreLimits
  extends SessionLimits, UserLimits, CatalogueLimits, TransactionLimits {
  readonly leasesMax: number;
}

/** A decoded log entry; `batch` is null for an empty or a configuration entry. */
export interface AppliedEntry {
  readonly index: number;
  readonly term: number;
  readonly batch: CommandBatch | null;
  /** For a configuration entry: the members that aren't leaving. */
  readonly members?: readonly string[];
}

/** The result of one command, with the `origin` and `id` of its command. */
export interface AppliedResult {
  readonly origin: number;
  readonly id: number;
  readonly result: Result;
}

/** The effects of one log entry. */
export interface Applied {
  /** One per command, in order. */
  readonly results: readonly AppliedResult[];
  /** All changes, in order. Pass them to `Watchers.publish` before the next `apply`. */
  readonly events: readonly WatchEvent[];
}

export interface LeaseInfo {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Log time until the lease expires; 0 if it expires with the next entry. */
  readonly remainingMs: number;
}

export interface StoreMetrics {
  /** Without deleted keys. */
  readonly keys: number;
  readonly sessions: number;
  readonly leases: number;
}

/**
 * Marks changes other than those of keys in the digest. `store/leases.ts` uses 1 to 3, and
 * `store/users.ts` and `store/catalogue.ts` the higher numbers.
 */
const DIGEST_KIND = { compact: 4, identify: 5 } as const;
const EMPTY_VALUE: Uint8Array = new Uint8Array(0);

export class Store {
  readonly #limits: StoreLimits;
  readonly #mvcc: Mvcc;
  readonly #leases: Leases;
  readonly #renewals: Renewals;
  readonly #sessions: Sessions;
  readonly #administration: Administration;
  readonly #restore: Restore;
  readonly #digest: Digest;
  readonly #transactionStore: TransactionStore;
  #appliedIndex: number;
  #appliedTerm: number;
  #timeMs: number;
  #clusterVersion: number;
  #wallTimeMs: number;
  #hash: number;
  readonly #recentHashes: RecentHashes;
  #clusterId: string;
  /** The changes made by the log entry that is being applied. */
  #events: WatchEvent[] = [];

  /** Loads the store from its rows and the state that was committed with them. */
  static load(rows: Rows, state: StoreState, limits: StoreLimits): Store {
    return new Store(rows, { state, limits });
  }

  /** Like {@linkcode Store.load}, with a `loader` that may have read some of the rows already. */
  constructor(
    rows: Rows,
    options: {
      state: StoreState;
      limits: StoreLimits;
      loader?: KeyLoader | undefined;
    },
  ) {
    const { state, limits, loader = new KeyLoader() } = options;
    this.#limits = limits;
    this.#digest = new Digest(state.hash);
    while (loader.step(rows));
    this.#leases = new Leases(rows, {
      index: loader.leases,
      digest: this.#digest,
      limits,
    });
    this.#renewals = new Renewals(rows, {
      index: loader.renewals,
      digest: this.#digest,
    });
    this.#sessions = new Sessions(rows, { limits, digest: this.#digest });
    const shared = { limits, digest: this.#digest, state };
    this.#administration = {
      users: new Users(rows, shared),
      catalogue: new Catalogue(rows, shared),
    };
    this.#mvcc = new Mvcc(rows, { state, loader });
    this.#restore = new Restore({
      ...this.#administration,
      rows,
      mvcc: this.#mvcc,
      leases: this.#leases,
      renewals: this.#renewals,
      digest: this.#digest,
    }, state.restore);
    assert(
      this.isRestoring || this.#leases.missing === 0,
      "Keys are attached to unknown leases",
    );
    this.#transactionStore = this.#makeTransactionStore();
    this.#appliedIndex = state.appliedIndex;
    this.#appliedTerm = state.appliedTerm;
    this.#timeMs = state.timeMs;
    this.#clusterVersion = state.clusterVersion;
    this.#wallTimeMs = state.wallTimeMs;
    this.#hash = state.hash;
    const { appliedIndex: index, hash } = state;
    this.#recentHashes = new RecentHashes({ index, hash });
    this.#clusterId = state.clusterId;
  }

  #makeTransactionStore(): TransactionStore {
    return {
      mvcc: this.#mvcc,
      limits: this.#limits,
      checkPut: (put) => this.#checkPut(put),
      put: (put, revision) => this.#applyPut(put, revision),
      renew: (put) => this.#renew(put),
      delete: (operation, revision) => this.#applyDelete(operation, revision),
    };
  }

  /** Must be committed together with the rows, after each `apply` and each `removeCompacted`. */
  get state(): StoreState {
    // Without spreads, which would cost as much as a put.
    const mvcc = this.#mvcc.state;
    const { users, catalogue: { state: catalogue } } = this.#administration;
    const state = {
      revision: mvcc.revision,
      position: mvcc.position,
      compactRevision: mvcc.compactRevision,
      physicalRevision: mvcc.physicalRevision,
      physicalPosition: mvcc.physicalPosition,
      appliedIndex: this.#appliedIndex,
      appliedTerm: this.#appliedTerm,
      timeMs: this.#timeMs,
      clusterVersion: this.#clusterVersion,
      wallTimeMs: this.#wallTimeMs,
      hash: this.#hash,
      clusterId: this.#clusterId,
      userRevision: users.revision,
      tokenSecret: users.tokenSecret,
      catalogueEpoch: catalogue.catalogueEpoch,
      lastGroup: catalogue.lastGroup,
      hosts: catalogue.hosts,
    };
    const restore = this.#restore.state;
    return restore === undefined ? state : Object.assign(state, { restore });
  }

  /** True while a restore loads keys. Clients can't use them, and leases don't expire. */
  get isRestoring(): boolean {
    return this.#restore.isLoading;
  }

  /** The databases that an unfinished restore hides. Only the store of the group `default` knows them. */
  get restoring(): string[] {
    return [
      ...this.isRestoring ? [DEFAULT] : [],
      ...this.catalogue.restoring(),
    ];
  }

  /** The id of the restore that has loaded all keys of this store; undefined if none has. */
  get restoredBy(): string | undefined {
    return this.isRestoring ? undefined : this.#restore.state?.id;
  }

  get revision(): number {
    return this.#mvcc.revision;
  }

  get compactRevision(): number {
    return this.#mvcc.compactRevision;
  }

  /** See {@linkcode StoreState.clusterVersion}. During `apply`, it includes the current entry. */
  get clusterVersion(): number {
    return this.#clusterVersion;
  }

  /** See {@linkcode StoreState.wallTimeMs}. During `apply`, it includes the current entry. */
  get wallTimeMs(): number {
    return this.#wallTimeMs;
  }

  /** See {@linkcode StoreState.timeMs}. */
  get timeMs(): number {
    return this.#timeMs;
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  /**
   * The {@linkcode StoreState.hash} after an entry; null if it isn't one of the last that this store
   * has applied.
   */
  hashAt(index: number): number | null {
    return this.#recentHashes.after(index);
  }

  get users(): UserDirectory {
    return this.#administration.users;
  }

  get catalogue(): CatalogueReader {
    return this.#administration.catalogue;
  }

  get metrics(): StoreMetrics {
    return {
      keys: this.#mvcc.size,
      sessions: this.#sessions.size,
      leases: this.#leases.size,
    };
  }

  /** About how much memory the keys and their history take. It differs between replicas. */
  get indexBytes(): number {
    return this.#mvcc.indexBytes;
  }

  /**
   * Applies the next log entry: advances the clocks, ends expired leases, keys and sessions, then runs
   * the commands in order. The result must depend only on the state and the entry, or the replicas
   * would diverge. An exception is fatal to the node, because part of the entry may have been
   * applied.
   */
  apply({ index, term, batch, members }: AppliedEntry): Applied {
    assert(
      index === this.#appliedIndex + 1,
      () => `Entry ${index} applied after entry ${this.#appliedIndex}`,
    );
    this.#digest.number(index);
    this.#digest.number(term);
    const events: WatchEvent[] = [];
    this.#events = events;
    if (members !== undefined) this.#administration.catalogue.setHosts(members);
    if (batch !== null) this.#advance(batch);
    this.#digest.number(this.#timeMs);
    if (!this.isRestoring) this.#expireLeases();
    this.#sessions.expire(this.#timeMs);
    if (batch?.commands.length === 0) {
      this.#expireKeys(KEY_EXPIRIES_PER_ENTRY_MAX);
    }
    const results: AppliedResult[] = [];
    const commands = batch?.commands ?? [];
    for (const command of commands) {
      const offset = results.length;
      if (offset % PREFETCH_COMMANDS === 0 && offset + 1 < commands.length) {
        const next = commands.slice(offset, offset + PREFETCH_COMMANDS);
        this.#mvcc.prefetch(keysToPut(next));
      }
      this.#expireKeys(Infinity);
      const at = { index, offset, timeMs: this.#timeMs };
      results.push({
        origin: command.origin,
        id: command.id,
        result: this.#applyCommand(command, at),
      });
    }
    this.#sessions.flush();
    this.#appliedIndex = index;
    this.#appliedTerm = term;
    this.#hash = this.#digest.seal();
    this.#recentHashes.add(this.#hash);
    return { results, events };
  }

  /**
   * Follows the clocks and the cluster version of an entry. Only the wall-clock time can go back: otherwise,
   * clocks that were once years ahead would stop it for years.
   */
  #advance({ timeMs, clusterVersion = 0, wallTimeMs = 0 }: CommandBatch): void {
    if (timeMs > this.#timeMs) this.#timeMs = timeMs;
    if (wallTimeMs > 0) this.#wallTimeMs = wallTimeMs;
    if (clusterVersion <= this.#clusterVersion) return;
    this.#clusterVersion = clusterVersion;
    this.#digest.number(clusterVersion);
  }

  /** Ends expired leases in the order of their deadlines, each in its own revision. */
  #expireLeases(): void {
    for (let count = 0; count < LEASE_EXPIRIES_PER_ENTRY_MAX; count++) {
      const next = this.#leases.next;
      if (next === undefined || next.deadlineMs > this.#timeMs) return;
      this.#endLease(next.lease);
    }
  }

  /** Deletes expired keys in the order of their deadlines, in one revision. */
  #expireKeys(countMax: number): void {
    const revision = this.#mvcc.revision + 1;
    for (let count = 0; count < countMax; count++) {
      if (this.nextKeyDeadlineMs > this.#wallTimeMs) return;
      const record = this.#mvcc.nextToExpire;
      this.#detach(record);
      this.#deleteKey(record, revision);
    }
  }

  /** Applies a command. A retry with a write id returns the result of the first attempt. */
  #applyCommand(command: Command, at: LogPosition): Result {
    const { writeId } = command;
    if (writeId === null) return this.#applyRequest(command, at);
    const earlier = this.#sessions.admit(writeId, at);
    if (earlier !== null) return earlier;
    const result = this.#applyRequest(command, at);
    this.#sessions.remember(writeId, { result, at });
    return result;
  }

  /**
   * The error if the caller may not do this, otherwise null. For a read, call it right before, in the
   * same step. `default` has the users of all databases.
   */
  refusalOf(
    access: Access,
    caller: Caller,
    of?: DatabaseUsers,
  ): ErrorResult | null {
    const grant = (of?.users ?? this.users).grantOf(caller);
    if ("type" in grant) return grant;
    const database = of?.database ?? DEFAULT;
    return refusalOf(access, grant.in(database), this.#leases) ??
      (this.isRestoring && usesData(access) ? restoringError(database) : null);
  }

  #applyRequest(
    { request, caller }: Pick<Command, "request" | "caller">,
    at: LogPosition,
  ): Result {
    const refusal = this.refusalOf(request, caller);
    if (refusal !== null) return refusal;
    switch (request.type) {
      case "put":
        return this.#put(request);
      case "delete":
        return this.#delete(request);
      case "transact":
        return applyTransaction(request, this.#transactionStore);
      case "atomicWrite":
        return applyAtomicWrite(request, this.#transactionStore);
      case "changeUsers":
        return changeUsers(request.change, this.#administration);
      case "changeCatalogue":
        return changeCatalogue(request.change, this.#administration);
      case "restore":
        return this.#restore.apply(request.step, at.timeMs);
      case "grant": {
        // A restored group has a new log. The ids of the old group's leases must not recur.
        const index = at.index + (this.#restore.state?.revision ?? 0);
        return this.#leases.grant(request, { ...at, index });
      }
      case "revoke": {
        if (this.#leases.get(request.lease) === undefined) {
          return unknownLease(request.lease);
        }
        const deleted = this.#endLease(request.lease);
        return { type: "revoked", revision: this.#mvcc.revision, deleted };
      }
      case "keepAlive":
        return this.#leases.keepAlive(request.lease, this.#timeMs);
      case "compact":
        return this.#compact(request);
      case "identify":
        return this.#identify(request.clusterId);
      case "endSessions":
        for (const client of request.clients) this.#sessions.end(client);
        return { type: "done" };
      default:
        return unreachable(request);
    }
  }

  #put(put: PutOperation): Result {
    const error = this.#checkPut(put);
    if (error !== null) return error;
    const revision = this.#mvcc.revision + 1;
    const { event, previous } = this.#applyPut(put, revision);
    return { type: "put", revision, version: event.version, previous };
  }

  #delete(operation: DeleteOperation): Result {
    if (operation.deferReads && operation.returnPrevious) {
      const at = { revision: this.#mvcc.revision };
      const deferred = { operation: readOf(operation.range), at };
      const plain = { ...operation, returnPrevious: false };
      const done = this.#applyDelete(plain, at.revision + 1);
      return { type: "delete", revision: this.revision, ...done, deferred };
    }
    const bytes = responseBytes(operation, {
      mvcc: this.#mvcc,
      bytesMax: this.#limits.responseBytesMax,
    });
    if (typeof bytes !== "number") return bytes;
    if (bytes > this.#limits.responseBytesMax) {
      return responseTooLarge(this.#limits);
    }
    const { deleted, previous } = this.#applyDelete(
      operation,
      this.#mvcc.revision + 1,
    );
    return {
      type: "delete",
      revision: this.#mvcc.revision,
      deleted,
      previous,
    };
  }

  #checkPut(put: PutOperation): ErrorResult | null {
    if (put.key === "") return errorResult("KEY_EMPTY", "Key is empty");
    if (isDeadline(put.lease)) return null;
    return this.#leases.checkPut(put, this.#timeMs);
  }

  /** The lease or the deadline that a key has after a put. */
  #leaseAfter({ lease, ttlMs }: PutOperation): bigint {
    return ttlMs === undefined
      ? lease
      : leaseOfDeadline(this.#wallTimeMs + ttlMs);
  }

  #renew(put: PutOperation): StoredEntry {
    const record = this.#mvcc.record(put.key)!;
    const lease = this.#leaseAfter(put);
    this.#mvcc.renew(record, lease);
    this.#renewals.add(record, lease);
    const { key, createRevision, revision: modRevision, version } = record;
    const { value } = put;
    return { key, value, createRevision, modRevision, version, lease };
  }

  /** Separates the newest version of a key from its lease or its renewal. */
  #detach(record: KeyRecord): void {
    const { key, lease } = record;
    if (isLease(lease)) this.#leases.detach(key, lease);
    else if (lease !== 0n) this.#renewals.end(record);
  }

  #applyPut(
    put: PutOperation,
    revision: number,
  ): { event: WatchEvent; previous: StoredEntry | null } {
    const { key, value } = put;
    const record = this.#mvcc.record(key);
    const previous =
      put.returnPrevious && record !== undefined && record.version !== 0
        ? this.#mvcc.read(record.position)
        : null;
    const lease = this.#leaseAfter(put);
    const event = this.#mvcc.change({
      type: "put",
      key,
      record,
      value,
      lease,
      revision,
    });
    const isAttached = isLease(lease);
    if (!isAttached || lease !== record?.lease) {
      if (record !== undefined) this.#detach(record);
      if (isAttached) this.#leases.attach(key, lease);
    }
    this.#recordEvent(event);
    return { event, previous };
  }

  #applyDelete(
    operation: DeleteOperation,
    revision: number,
  ): { deleted: number; previous: StoredEntry[] } {
    let deleted = 0;
    const previous: StoredEntry[] = [];
    this.#mvcc.visit(operation.range, (record) => {
      this.#detach(record);
      if (operation.returnPrevious) {
        previous.push(this.#mvcc.read(record.position));
      }
      this.#deleteKey(record, revision);
      deleted++;
      return true;
    });
    return { deleted, previous };
  }

  /** The key must not be attached to a lease anymore. */
  #deleteKey(record: KeyRecord, revision: number): void {
    const { key } = record;
    const change = {
      type: "delete",
      key,
      record,
      value: EMPTY_VALUE,
      lease: 0n,
      revision,
    } as const;
    this.#recordEvent(this.#mvcc.change(change));
  }

  /** Adds a change to the digest and to the entry's events. Every change must go through it. */
  #recordEvent(event: WatchEvent): void {
    const digest = this.#digest;
    digest.number(event.modRevision);
    digest.text(event.key);
    digest.number(event.version);
    if (event.lease !== 0n) digest.bigint(event.lease);
    digest.bytes(event.value);
    this.#events.push(event);
  }

  /** Deletes a lease and, in one revision, its keys. Returns the number of keys. */
  #endLease(lease: bigint): number {
    const keys = this.#leases.end(lease);
    const revision = this.#mvcc.revision + 1;
    for (const key of keys) this.#deleteKey(this.#mvcc.record(key)!, revision);
    return keys.length;
  }

  #compact(request: Request & { type: "compact" }): Result {
    const error = compactionError(request, this.#mvcc);
    if (error !== null) return error;
    const { revision } = request;
    this.#mvcc.compact(revision);
    this.#digest.number(DIGEST_KIND.compact);
    this.#digest.number(revision);
    return { type: "done" };
  }

  #identify(clusterId: string): Result {
    if (clusterId === "") {
      return errorResult("IDENTITY_MISMATCH", "Cluster id is empty");
    }
    if (this.#clusterId !== "" && this.#clusterId !== clusterId) {
      return errorResult(
        "IDENTITY_MISMATCH",
        `Cluster id is ${this.#clusterId} and cannot change to ${clusterId}`,
      );
    }
    this.#clusterId = clusterId;
    this.#digest.number(DIGEST_KIND.identify);
    this.#digest.text(clusterId);
    return { type: "done" };
  }

  /**
   * Reads one key at a revision, 0 for the current one. Throws `DkvError` REVISION_INVALID,
   * REVISION_FUTURE or REVISION_COMPACTED, and DATA_CORRUPT if the row is damaged.
   */
  get(key: Key, revision: number): StoredEntry | null {
    return this.#mvcc.get(key, revision);
  }

  /** Whether a key exists now. Doesn't read the disk. */
  has(key: Key): boolean {
    return (this.#mvcc.record(key)?.version ?? 0) > 0;
  }

  /** Reads one page of a range. Throws like {@linkcode Store.get}. */
  list(range: KeyRange, options: ListOptions): ListPage {
    return this.#mvcc.list(range, options);
  }

  /** For a `RangeReader`, `store/browse.ts` and `store/history.ts`. */
  get ranges():
    & RangeSource
    & Pick<
      Mvcc,
      "find" | "revisionAt" | "changedKeys" | "lastChange" | "visitLeased"
    > {
    return this.#mvcc;
  }

  /** Counts the keys in a range at a revision. Throws like {@linkcode Store.get}. */
  count(range: KeyRange, revision: number): number {
    return this.#mvcc.count(range, revision);
  }

  /** Reads changes from the history. Throws like {@linkcode Store.get}. */
  history(options: HistoryOptions): HistoryPage {
    return this.#mvcc.history(options);
  }

  /** The entry that a change replaced or deleted. Valid until the next `removeCompacted`. */
  previousOf(event: WatchEvent): StoredEntry | null {
    return event.previousPosition === 0
      ? null
      : this.#mvcc.read(event.previousPosition);
  }

  /** `timeMs` is the current log time, if it is known to be later than in the last entry. */
  leaseInfo(lease: bigint, timeMs = 0): LeaseInfo | null {
    const row = this.#leases.get(lease);
    if (row === undefined) return null;
    const nowMs = Math.max(timeMs, this.#timeMs);
    const remainingMs = Math.max(0, row.deadlineMs - nowMs);
    return { lease, ttlMs: row.ttlMs, remainingMs };
  }

  /** The lease or the deadline of a key, 0n for none; null if the key doesn't exist. */
  leaseOfKey(key: Key): bigint | null {
    return this.#mvcc.find(key)?.lease ?? null;
  }

  /** The current rows of leases and renewals. Later changes don't affect the result. */
  leaseRows(): Iterable<LeaseRow> {
    return [this.#leases.rows(), this.#renewals.rows()].values()
      .flatMap((rows) => rows);
  }

  /** The Unix time at which the next key expires; Infinity if none does. */
  get nextKeyDeadlineMs(): number {
    return this.isRestoring ? Infinity : this.#mvcc.deadlines.firstDeadlineMs;
  }

  /** The number of keys that have expired at a Unix time and aren't deleted yet, but at most `countMax`. */
  countExpired(wallMs: number, countMax: number): number {
    if (this.nextKeyDeadlineMs > wallMs) return 0;
    return this.#mvcc.deadlines.due(wallMs, countMax).length;
  }

  /**
   * True if one of these keys has expired at a Unix time, and isn't deleted yet. For ranges, it is also true
   * if too many other keys have.
   */
  hasExpired(targets: readonly (Key | KeyRange)[], wallMs: number): boolean {
    let due: Key[] | undefined;
    return targets.some((target) => {
      if (typeof target === "string") {
        return deadlineOf(this.leaseOfKey(target) ?? 0n) <= wallMs;
      }
      const { start, end } = target;
      due ??= this.#mvcc.keysDue(wallMs, EXPIRED_KEYS_SEARCHED_MAX);
      return due.length === EXPIRED_KEYS_SEARCHED_MAX ||
        due.some((key) => key >= start && (end === null || key < end));
    });
  }

  /** All lease ids, in the order of their deadlines. */
  leaseIds(): bigint[] {
    return this.#leases.ids();
  }

  /** The keys attached to a lease, sorted. */
  leaseKeys(lease: bigint): Key[] {
    return this.#leases.keys(lease);
  }

  /** The log time at which the next lease expires; null if there are no leases. */
  get nextLeaseDeadlineMs(): number | null {
    return this.isRestoring ? null : this.#leases.next?.deadlineMs ?? null;
  }

  /** Removes compacted rows from the disk. Returns true if there are more to remove. */
  removeCompacted(rowsMax: number, pinnedRevision?: number): boolean {
    return this.#mvcc.removeCompacted(rowsMax, pinnedRevision);
  }

  /** Throws if an invariant is violated. For tests, since it checks everything in memory. */
  assertInvariants(): void {
    this.#mvcc.assertInvariants();
  }
}

/** Users and databases depend on each other: permissions are for databases that exist, and end with them. */
interface Administration {
  readonly users: Users;
  readonly catalogue: Catalogue;
}

function changeUsers(
  change: UserChange,
  { users, catalogue }: Administration,
): Result {
  const { database } = change.type === "grantPermission"
    ? change.permission
    : change.type === "addUser"
    ? change
    : change.type === "addTokenUser" && change.access.isInCatalogue
    ? change.access
    : {};
  const isKnown = database === undefined ||
    catalogue.database(database) !== null;
  return isKnown ? users.apply(change) : unknownDatabase(database);
}

function changeCatalogue(
  change: CatalogueChange,
  { users, catalogue }: Administration,
): Result {
  const result = catalogue.apply(change);
  if (change.type === "deleteDatabase" && result.type === "done") {
    users.databaseDeleted(change.name);
  }
  return result;
}

/**
 * Leaves enough revisions for later changes. Some encodings double revisions, so the store can't go
 * beyond 2^52.
 */
const RAISED_REVISION_MAX = 2 ** 50;

/** The error if the store can't be compacted to this revision, otherwise null. */
function compactionError(
  { revision, raise = false }: Request & { type: "compact" },
  { revision: current, compactRevision }: {
    readonly revision: number;
    readonly compactRevision: number;
  },
): ErrorResult | null {
  if (!Number.isSafeInteger(revision) || revision <= 0) {
    return errorResult(
      "REVISION_INVALID",
      `Revision is not a positive integer: ${revision}`,
    );
  }
  if (raise && revision > RAISED_REVISION_MAX) {
    return errorResult(
      "REVISION_INVALID",
      `Revision is too high: ${revision}`,
    );
  }
  if (revision > current && !raise) {
    return errorResult(
      "REVISION_FUTURE",
      `Cannot compact to revision ${revision}: the store is at revision ${current}`,
    );
  }
  if (revision <= compactRevision) {
    return errorResult(
      "REVISION_COMPACTED",
      `Cannot compact to revision ${revision}: already compacted to revision ${compactRevision}`,
    );
  }
  return null;
}

/**
 * The replicated state: keys with all their versions, leases, client sessions, users and roles, and
 * the catalogue of databases. {@linkcode Store.applyInSteps} is deterministic, so that all replicas
 * end up with the same state.
 *
 * @module
 */
import { assert } from "./base/errors.ts";
import { allSteps, type Steps } from "./base/scheduler.ts";
import type { StepTimer } from "./base/step_timer.ts";
import { WORK } from "./base/work.ts";
import { deadlineOf } from "./proto/formats/deadline.ts";
import type { WriteId } from "./proto/generated/kvstore.ts";
import { refusalOf, usesData } from "./store/authorization.ts";
import type { Caller } from "./store/caller.ts";
import { Catalogue, type CatalogueReader, DEFAULT } from "./store/catalogue.ts";
import type { Command, CommandBatch } from "./proto/generated/entry.ts";
import {
  CommandBudget,
  isProvisional,
  POSTPONED,
} from "./store/command_budget.ts";
import { Compactor } from "./store/compactor.ts";
import { Digest } from "./store/digest.ts";
import { stepBefore } from "./store/eras.ts";
import { EventHistory } from "./store/event_history.ts";
import { ExpiredKeys } from "./store/expired_keys.ts";
import { Expiry } from "./store/expiry.ts";
import type { Footprint } from "./store/footprint.ts";
import type { Contents } from "./store/key_index/key_census.ts";
import type { KeyIndex } from "./store/key_index/key_index.ts";
import { fillSlots, sumSlots } from "./store/key_slots.ts";
import { StoreLoader } from "./store/store_loader.ts";
import { KeyHistory } from "./store/key_history.ts";
import { Keys } from "./store/keys.ts";
import { kindsOf } from "./store/kinds.ts";
import { Leases } from "./store/leases.ts";
import { Mvcc, type WatchEvent } from "./store/mvcc.ts";
import type { CommandContext } from "./store/operations/definition.ts";
import { commandOf } from "./store/operations/table.ts";
import { advanceCensus, contentsOf } from "./store/own_contents.ts";
import { type InitialShard, Ownership } from "./store/ownership.ts";
import { andThen, isSteps, type MaybeSteps } from "./store/maybe_steps.ts";
import { StepBudget } from "./store/step_budget.ts";
import type { StoreParts } from "./store/parts.ts";
import type { StoreLimits } from "./store/limits.ts";
import {
  allTimers,
  type CronTimer,
  unplannedTimers,
} from "./store/queues/schedules.ts";
import { QueueReader } from "./store/queues/reader.ts";
import { MessageIndex } from "./store/queues/message_index.ts";
import type { MessageObserver } from "./store/queues/changes.ts";
import { Queues } from "./store/queues/queues.ts";
import {
  isWithin,
  type Key,
  type KeyRange,
  type StoredEntry,
} from "./store/range.ts";
import { RecentHashes } from "./store/recent_hashes.ts";
import { Renewals } from "./store/renewals.ts";
import { replacedError, Restore, restoringError } from "./store/restore.ts";
import { type ErrorResult, type Result, resultBytes } from "./store/result.ts";
import type { Rows, StoreState } from "./store/rows.ts";
import { predictGrowth, type Prediction } from "./store/indexes/growth.ts";
import { IndexReader } from "./store/indexes/index_reader.ts";
import { loadIndexes } from "./store/indexes/indexes.ts";
import type { IndexWork } from "./store/indexes/lifecycle.ts";
import { Sessions } from "./store/sessions.ts";
import {
  type LargestShardKey,
  ShardKeySizes,
} from "./store/shard_key_sizes.ts";
import { Splitting } from "./store/splitting.ts";
import { Trimming } from "./store/trimming.ts";
import type { LogPosition, Request } from "./store/command.ts";
import {
  type DatabaseUsers,
  type UserDirectory,
  Users,
} from "./store/users.ts";
import { type KeyReader, VisibleKeys } from "./store/reads/visible_keys.ts";

export type { StoreLimits, WatchEvent };
export type { HistoryOptions } from "./store/event_history.ts";
export type { ListOptions, ListPage } from "./store/mvcc.ts";
export type { OperationResult, Result } from "./store/result.ts";
export { EMPTY_STATE } from "./store/rows.ts";
export type { Rows, StoreState } from "./store/rows.ts";

/**
 * How many expired keys `hasExpired` examines at most, so that it stays cheap during a mass expiry.
 */
const EXPIRED_KEYS_SEARCHED_MAX = 256;

/** The units of work (`base/work.ts`) that one step of a merge takes. */
const MERGE_STEP_WORK = 250;

/** A decoded log entry; `batch` is null for an empty or a configuration entry. */
export interface AppliedEntry {
  readonly index: number;
  readonly term: number;
  readonly batch: CommandBatch | null;
  /** Set for an entry that changes the members of the group: the members that aren't leaving. */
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
  /** The result of each command, in order. */
  readonly results: readonly AppliedResult[];
  /** All changes of keys, in order. */
  readonly events: readonly WatchEvent[];
}

export interface LeaseInfo {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Log time until the lease expires; 0 if it expires with the next entry. */
  readonly remainingMs: number;
}

export interface StoreMetrics {
  /** The number of keys that exist now, including the bookkeeping keys of queues and locks. */
  readonly keys: number;
  readonly sessions: number;
  readonly leases: number;
}

export interface StoreOptions {
  /** The state that was committed with the rows. */
  readonly state: StoreState;
  readonly limits: StoreLimits;
  readonly loader?: StoreLoader | undefined;
  /** Absent in a database without shards. Ignored once the state has a `shard`. */
  readonly initialShard?: InitialShard | undefined;
  readonly messageObserver?: MessageObserver;
}

/** The users by which a request is checked. Only the store itself sets `isApplying`. */
type CheckOptions = DatabaseUsers & { readonly isApplying?: boolean };

export class Store {
  /** Tells when keys have changed. */
  readonly keyHistory: KeyHistory;
  /** Reads past changes for watchers. */
  readonly eventHistory: EventHistory;
  /** Finds the definitions of secondary indexes. */
  readonly indexes: IndexReader;
  /** Reads the queues. */
  readonly queues: QueueReader;
  /** Tells which keys belong to this shard. */
  readonly ownership: Ownership;
  readonly users: UserDirectory;
  readonly catalogue: CatalogueReader;
  readonly sessions: Pick<
    Sessions,
    "isOver" | "resultOf" | "hasRefused" | "expiryLagMs"
  >;
  /** Tells the leader whether indexes need more steps. */
  readonly indexWork: IndexWork;
  readonly leases: Pick<
    Leases,
    "rows" | "keys" | "next" | "ending" | "causeOfEnd"
  >;
  /** Tells reads which keys to hide, and the leader whether expired keys await their delete. */
  readonly expiry: Pick<Expiry, "untilMs" | "isBehind">;
  readonly renewals: Pick<Renewals, "rowsAfter">;
  readonly schedules: Pick<Queues["schedules"], "overdueRevision">;
  readonly compactor: Pick<Compactor, "removeCompacted">;
  /** Merges the key index in spare time. Without that, the writes do all merges themselves. */
  readonly merges: Pick<
    KeyIndex,
    | "isMerging"
    | "mergeAhead"
    | "flushMemtables"
    | "reclaim"
    | "purge"
    | "consolidate"
    | "writtenVersions"
  >;
  /** Checks that the key index returns the keys that were written. */
  readonly keyCheck: Pick<KeyIndex, "check" | "fault">;
  /** The {@linkcode StoreState.hash} after each of the latest log entries, to compare replicas. */
  readonly recentHashes: Pick<RecentHashes, "after">;
  /**
   * Sets how many keys {@linkcode applyInSteps} may delete or compare before it pauses. All log
   * entries share that allowance until the next step begins.
   */
  readonly stepBudget: Pick<StepBudget, "beginStep">;
  /** Tells whether the reads of the current step have taken too long. */
  readonly timer: StepTimer;
  readonly #parts: StoreParts;
  readonly #index: KeyIndex;
  readonly #mvcc: Mvcc;
  readonly #visible: VisibleKeys;
  readonly #leases: Leases;
  readonly #state: StoreParts["state"];
  readonly #recentHashes: RecentHashes;
  readonly #shardKeySizes: ShardKeySizes;
  #isCounted = true;
  /** The totals of work and written bytes at which the current log entry runs no more commands. */
  readonly #entryEnd = { work: 0, bytes: 0 };

  /** Loads the store from its rows and the state that was committed with them. */
  static load(rows: Rows, state: StoreState, limits: StoreLimits): Store {
    return new Store(rows, { state, limits });
  }

  /** Like {@linkcode Store.load}, with a `loader` that may have read some of the rows already. */
  constructor(rows: Rows, options: StoreOptions) {
    const { limits, initialShard, loader = new StoreLoader() } = options;
    const state = this.#state = { ...options.state };
    const timer = this.timer = rows.pages.timer;
    const stepBudget = this.stepBudget = new StepBudget(timer);
    const base = {
      rows,
      limits,
      state,
      stepBudget,
      digest: new Digest(state.hash),
    };
    const budget = new CommandBudget(base);
    while (loader.step(rows));
    const shardBase = (state.shard ?? initialShard)?.range.base;
    const index = this.#index = loader.keys;
    this.merges = this.keyCheck = index;
    index.attach(rows.pages);
    const leases = new Leases({ ...base, index, shardBase }, loader.leases);
    this.leases = this.#leases = leases;
    const renewals = this.renewals = new Renewals({ ...base, index });
    const versions = { rows, state, index, timer };
    const mvcc = this.#mvcc = new Mvcc(versions);
    const visible = this.#visible = new VisibleKeys(mvcc);
    const forReaders = { ...versions, mvcc: visible };
    const ownership = new Ownership({ state, leases }, initialShard);
    this.ownership = ownership;
    const keyHistory = this.keyHistory = new KeyHistory(forReaders);
    this.eventHistory = new EventHistory({ ...forReaders, keyHistory });
    this.indexes = new IndexReader(mvcc);
    const messageIndex = new MessageIndex(base, loader.messages);
    const queueSources = { keys: visible, index: messageIndex, ownership };
    this.queues = new QueueReader(queueSources);
    const users = this.users = new Users(base);
    const catalogue = this.catalogue = new Catalogue(base);
    const expired = new ExpiredKeys({ mvcc, state });
    const core = { ...base, mvcc, budget, expired, ownership };
    const parts = {
      ...core,
      ...loadIndexes(core),
      leases,
      renewals,
      compactor: new Compactor({ ...versions, ownership }),
      users,
      catalogue,
      messageIndex,
    };
    const keys = new Keys(parts);
    const queues = new Queues({ ...parts, keys }, options.messageObserver);
    const kinds = kindsOf({ ...parts, keys, queues, visible });
    this.#parts = {
      ...parts,
      keys,
      keyHistory,
      indexReader: this.indexes,
      sessions: new Sessions(parts),
      queues,
      kinds,
      expiry: this.expiry = new Expiry({ ...parts, keys, queues, visible }),
      restore: new Restore({ ...parts, kinds }),
      splitting: new Splitting(parts),
      trimming: new Trimming({ ...parts, kinds }),
    };
    this.sessions = this.#parts.sessions;
    this.schedules = queues.schedules;
    this.compactor = parts.compactor;
    this.indexWork = parts.indexLifecycle;
    this.#shardKeySizes = new ShardKeySizes({ ...parts, index });
    const last = { index: state.appliedIndex, hash: state.hash };
    this.recentHashes = this.#recentHashes = new RecentHashes(last);
  }

  /**
   * The state that the disk must commit together with the rows, after each `apply` and each
   * `removeCompacted`. Between two steps of a log entry, its revision and position leave out the
   * unfinished command.
   */
  get state(): StoreState {
    // Copies first and assigns afterwards. In V8, a spread with further properties in the same
    // literal takes as long as a whole put.
    const state = { ...this.#state };
    state.revision = this.#visible.revision;
    state.position = this.#visible.nextPosition - 1;
    return state;
  }

  /** True while a restore loads keys. Clients can't use them, and leases don't expire. */
  get isRestoring(): boolean {
    return this.#parts.restore.isLoading;
  }

  /**
   * The databases that an unfinished restore hides. Only the store of the group `default` knows
   * them.
   */
  get restoring(): string[] {
    return [
      ...this.isRestoring ? [DEFAULT] : [],
      ...this.catalogue.restoring(),
    ];
  }

  /** The last restore that loaded keys into this store; undefined if there was none. */
  get restore(): StoreState["restore"] {
    return this.#state.restore;
  }

  /** The id of the restore that has loaded all keys of this store; undefined if none has. */
  get restoredBy(): string | undefined {
    return this.isRestoring ? undefined : this.#parts.restore.state?.id;
  }

  get revision(): number {
    return this.#visible.revision;
  }

  get compactRevision(): number {
    return this.#mvcc.compactRevision;
  }

  /**
   * The highest cluster version (`base/version.ts`) in the applied log entries. During `apply`, it
   * includes the current entry.
   */
  get clusterVersion(): number {
    return this.#state.clusterVersion;
  }

  /**
   * The Unix time of the last applied log entry that has one. During `apply`, it includes the
   * current entry.
   */
  get wallTimeMs(): number {
    return this.#state.wallTimeMs;
  }

  /** The log time of the last applied log entry. Leases and sessions expire by this clock. */
  get timeMs(): number {
    return this.#state.timeMs;
  }

  /** See {@linkcode StoreState.work}. */
  get work(): number {
    return this.#state.work;
  }

  get appliedIndex(): number {
    return this.#state.appliedIndex;
  }

  get metrics(): StoreMetrics {
    return {
      keys: this.#visible.size,
      sessions: this.#state.openSessions,
      leases: this.#leases.size,
    };
  }

  /** The counts that users see. They include the finished steps of a paused command. */
  get contents(): Contents {
    return contentsOf({ ...this.#parts, index: this.#index });
  }

  /**
   * Call on every tick, so that {@linkcode contents} is soon exact after a split, and readers find
   * the queues of declarations added up.
   */
  advanceCensus(): void {
    advanceCensus({ index: this.#index, ownership: this.ownership });
    this.#isCounted = this.queues.advanceGroups() && this.#index.census.isExact;
  }

  /** False if the last {@linkcode advanceCensus} has left something to count. */
  get isCounted(): boolean {
    return this.#isCounted;
  }

  /** Estimates from a sample which shard key has the most data; undefined if it can't tell. */
  largestShardKey(): LargestShardKey | undefined {
    return this.#shardKeySizes.largest();
  }

  /** What a quota of keys counts: all keys, and the messages of queues as the keys they equal. */
  get quotaKeys(): number {
    return this.#parts.kinds.reduce((sum, kind) => sum + kind.quotaKeys(), 0);
  }

  /** The size of the results of jobs that a quota of bytes doesn't count. */
  get exemptBytes(): number {
    return this.#parts.messageIndex.heads.exemptResults.bytes;
  }

  /** The size of the entries of indexes, with their history, for a quota of bytes. */
  get entryBytes(): number {
    return this.#index.entryBytes;
  }

  /** About how much disk space the replaced and deleted versions take. Differs between replicas. */
  get historyBytes(): number {
    return this.#mvcc.historyBytes;
  }

  /** About how much memory the heads of messages take. */
  get headBytes(): number {
    return this.#parts.messageIndex.heads.totals.bytes;
  }

  /**
   * True between two steps of a long log entry. Reads then see the state after its last complete
   * command.
   */
  get isPaused(): boolean {
    return this.#visible.isPaused;
  }

  /**
   * Like {@linkcode applyInSteps}, but applies the whole log entry without pausing, and also
   * returns its events. Nodes never call it: it is for tests and their models.
   */
  apply(entry: AppliedEntry): Applied {
    this.stepBudget.beginStep(Infinity);
    const results = allSteps(this.applyInSteps(entry));
    this.takeQueueSignals();
    return { results, events: this.takeEvents() };
  }

  /**
   * Applies the next log entry: advances the clocks, ends expired leases, keys and sessions, runs
   * the timers of queues, then runs the commands in order, and returns one result for each. The
   * results must depend only on the state and the entry, or the replicas would diverge. An
   * exception is fatal to the node, because part of the entry may have been applied. For the same
   * reason, the rows must not be committed between two steps.
   */
  *applyInSteps(entry: AppliedEntry): Steps<AppliedResult[]> {
    const { stepBudget } = this.#parts.keys;
    const steps = this.#entrySteps(entry);
    this.#visible.markComplete();
    while (true) {
      while (this.#index.mergeIfBehind()) {
        stepBudget.beginCommand(); // A short merge shouldn't pause the entry either.
        if (stepBudget.meter(MERGE_STEP_WORK)) yield* this.#pause();
      }
      const step = steps.next();
      if (step.done) return step.value;
      yield* this.#pause();
    }
  }

  *#pause(): Steps<void> {
    this.#visible.pause();
    yield;
    this.timer.restart();
    this.#visible.resume();
  }

  /**
   * Returns the changes of keys since the last call, in order, including the changes of an
   * unfinished command. Pass them to `Watchers.publish` after each step.
   */
  takeEvents(): WatchEvent[] {
    return this.#parts.keys.takeEvents();
  }

  /**
   * Returns the topics (`store/queues/topics.ts`) of the changes of queues since the last call.
   * Pass them to `QueueSignals.publish` after each log entry.
   */
  takeQueueSignals(): Iterable<string> {
    return this.#parts.queues.topics.take();
  }

  *#entrySteps(
    { index, term, batch, members }: AppliedEntry,
  ): Steps<AppliedResult[]> {
    assert(
      index === this.#state.appliedIndex + 1,
      () => `Entry ${index} applied after entry ${this.#state.appliedIndex}`,
    );
    this.#parts.digest.number(index);
    this.#parts.digest.number(term);
    const { keys, queues, sessions, budget, expiry, limits } = this.#parts;
    const lastTimeMs = this.#state.timeMs;
    this.#entryEnd.work = this.#state.work + limits.transactionWorkMax;
    budget.deleteBytesMax = batch?.deleteBytesMax || Infinity;
    this.#entryEnd.bytes = this.#writtenBytes +
      Math.min(limits.entryWrittenBytesMax, budget.deleteBytesMax);
    if (members !== undefined) this.#state.hosts = members;
    queues.writer.isFull = sessions.isFull = batch?.isFull ?? false;
    expiry.isPaused = batch?.isExpiryPaused ?? false;
    if (batch !== null) this.#advance(batch);
    this.#parts.digest.number(this.#state.timeMs);
    if (batch !== null) yield* expiry.beginEntry(lastTimeMs);
    sessions.expire(this.#state.timeMs);
    if (batch !== null && !this.isRestoring && queues.isTimerDue) {
      this.#visible.markComplete();
      yield* queues.runTimers();
    }
    if (batch !== null && expiry.isBatchDue) yield* expiry.deleteOldest();
    const results: AppliedResult[] = [];
    for (const command of batch?.commands ?? []) {
      // The previous command may have put a key whose deadline has passed.
      if (expiry.isBatchDue) yield* expiry.deleteOldest();
      this.#visible.markComplete();
      keys.stepBudget.beginCommand();
      if (keys.stepBudget.meter(0)) yield;
      const { origin, id, writeId } = command;
      const at = { index, offset: results.length, timeMs: this.#state.timeMs };
      budget.begin(command);
      // A retry with a write id gets the result of the first attempt.
      const earlier = this.#mustPostpone(command.request)
        ? POSTPONED
        : writeId && this.#earlierResult(writeId, at);
      const work = earlier ?? this.#applyRequest(command, at);
      const result = isSteps(work) ? yield* work : work;
      if (keys.hasUpkeep) yield* keys.finishUpkeep();
      budget.end();
      if (writeId !== null && earlier === null && !isProvisional(result)) {
        sessions.remember(writeId, { result, at });
      }
      if (keys.hasEndedBookkeeping) yield* queues.followExpiries();
      results.push({ origin, id, result });
    }
    if (queues.hasChanged) {
      keys.stepBudget.beginCommand();
      this.#visible.markComplete();
      yield* queues.endEntry({ index, term, isRestoring: this.isRestoring });
    }
    sessions.flush();
    this.#parts.splitting.endEntry(index);
    this.#state.appliedIndex = index;
    this.#state.appliedTerm = term;
    this.#parts.digest.number(this.#state.work);
    this.#state.hash = this.#parts.digest.seal();
    this.#recentHashes.add(this.#state.hash);
    return results;
  }

  /**
   * Advances the log time, the time of day and the cluster version to the values in a log entry,
   * and records a jump of the clocks if the entry shows one.
   */
  #advance(batch: CommandBatch): void {
    const { timeMs, clusterVersion = 0, wallTimeMs = 0 } = batch;
    const elapsedMs = Math.max(0, timeMs - this.#state.timeMs);
    this.#state.timeMs += elapsedMs;
    if (wallTimeMs > 0) {
      const stepMs = stepBefore(batch, {
        lastMs: this.#state.wallTimeMs,
        elapsedMs,
      });
      if (stepMs !== 0) {
        this.#state.era++;
        this.#parts.queues.clocksJumped();
      }
      this.#state.shiftMs += stepMs;
      this.#state.wallTimeMs = wallTimeMs;
    }
    if (clusterVersion <= this.#state.clusterVersion) return;
    this.#state.clusterVersion = clusterVersion;
    this.#parts.digest.number(clusterVersion);
  }

  /**
   * True if the current log entry must run no further command. The changes of an entry stay in
   * memory until it ends, and thousands of commands could each use a whole budget.
   */
  #mustPostpone({ type }: Request): boolean {
    // A renewal is cheap, and its lease might end before a later entry.
    if (type === "keepAlive") return false;
    return this.#state.work >= this.#entryEnd.work ||
      this.#writtenBytes >= this.#entryEnd.bytes;
  }

  get #writtenBytes(): number {
    return this.#parts.mvcc.writtenBytes + this.#parts.budget.copiedBytes;
  }

  /**
   * Returns the error if a caller may not make a request with this footprint, or if a restore hides
   * the data; otherwise null. For a read, call it right before reading, with no pause in between,
   * since permissions may change. A group other than `default` stores no users, and must pass the
   * users of `default`.
   */
  refusalOf(
    footprint: Footprint,
    caller: Caller,
    options: CheckOptions = { users: this.users, database: DEFAULT },
  ): MaybeSteps<ErrorResult | null> {
    const { users, database, isApplying = false } = options;
    const privileges = users.privilegesOf(caller);
    if ("type" in privileges) return privileges;
    const check = refusalOf(footprint, {
      privileges: privileges.in(database),
      leases: this.#leases,
      keys: this.#visible,
      isApplying,
      timer: this.timer,
    });
    return this.isRestoring && usesData(footprint)
      ? andThen(check, (refusal) => refusal ?? restoringError(database))
      : check;
  }

  /** See `Sessions.admit`. The entries of a result are read from the history, which is work. */
  #earlierResult(writeId: WriteId, at: LogPosition): Result | null {
    const { sessions, budget } = this.#parts;
    const earlier = sessions.admit(writeId, at);
    if (earlier === null) return null;
    budget.meter(resultBytes(earlier) * WORK.writtenByte);
    return budget.refusal ?? earlier;
  }

  #applyRequest(command: Command, at: LogPosition): MaybeSteps<Result> {
    const { request, caller, deferReads = false } = command;
    const footprint = commandOf(request).footprint(request);
    const { users } = this;
    const access = { users, database: DEFAULT, isApplying: true };
    // A node that is behind, perhaps because it was frozen, doesn't know of a restore, and still
    // passes on the writes that were meant for the data before it.
    const isOutdated = (command.writeId?.since ?? Infinity) <
      (this.#state.restore?.replacedIndex ?? 0);
    if (isOutdated && usesData(footprint)) return replacedError(DEFAULT);
    const misplaced = this.ownership.refusalOfWrite(request, footprint, caller);
    if (misplaced !== null) return misplaced;
    const context = { store: this.#parts, at, footprint, deferReads };
    const check = this.refusalOf(footprint, caller, access);
    return andThen(check, (refusal) => refusal ?? this.#run(request, context));
  }

  #run(request: Request, context: CommandContext): MaybeSteps<Result> {
    return this.#parts.expired.exist
      ? this.#runAmongExpired(request, context)
      : commandOf(request).apply(request, context);
  }

  /** Runs a command during a backlog of the expiry, as if all expired keys were deleted already. */
  *#runAmongExpired(request: Request, context: CommandContext): Steps<Result> {
    const { expiry, keys, mvcc, budget } = this.#parts;
    const delay = yield* expiry.clear(context.footprint);
    if (delay !== null || this.#mustPostpone(request)) {
      return delay ?? POSTPONED;
    }
    const [ttlPuts, bytes] = [keys.ttlPuts, mvcc.writtenBytes];
    const work = commandOf(request).apply(request, context);
    const result = isSteps(work) ? yield* work : work;
    if (keys.ttlPuts > ttlPuts) {
      expiry.addDebt(
        budget.work + (mvcc.writtenBytes - bytes) * WORK.writtenByte,
      );
    }
    const obstacle = yield* expiry.clearTheWay();
    if (result === POSTPONED) return obstacle ?? result;
    const isSnapshot = request.type === "transact" && request.isSnapshot;
    return isSnapshot && result.type === "transact"
      ? { ...result, hiddenUntilMs: expiry.untilMs }
      : result;
  }

  /**
   * Reads one key at a revision, 0 for the current one. Throws `DkvError` REVISION_INVALID,
   * REVISION_FUTURE or REVISION_COMPACTED, and DATA_CORRUPT if the row is damaged.
   */
  get(key: Key, revision: number): StoredEntry | null {
    return this.#visible.get(key, revision);
  }

  /** Whether a key exists now. Doesn't read its value. */
  has(key: Key): boolean {
    return this.#visible.find(key) !== undefined;
  }

  /** The size of a key's current value; 0 if the key doesn't exist. Doesn't read its value. */
  valueBytesOf(key: Key): number {
    return this.#visible.find(key)?.valueBytes ?? 0;
  }

  /** Predicts what a request would add to the indexes; null if it changes no index. */
  indexGrowth(footprint: Footprint): Prediction | null {
    const definitions = this.#parts.indexDefinitions;
    return predictGrowth(footprint, { keys: this.#visible, definitions });
  }

  /** Reads ranges, counts, and keys without their values. */
  get ranges(): KeyReader {
    return this.#visible;
  }

  /**
   * Reads the entry that a change has replaced or deleted; null if there was none. Call it before
   * the next `removeCompacted`, which may remove the entry's row.
   */
  previousOf(event: WatchEvent): StoredEntry | null {
    return event.previousPosition === 0
      ? null
      : this.#visible.read(event.previousPosition);
  }

  /**
   * The TTL and the remaining time of a lease; null if the lease doesn't exist. Pass the current
   * log time as `timeMs` if it is known. Otherwise, the time counts from the last applied log
   * entry.
   */
  leaseInfo(lease: bigint, timeMs = 0): LeaseInfo | null {
    const row = this.#leases.get(lease);
    if (row === undefined) return null;
    const nowMs = Math.max(timeMs, this.#state.timeMs);
    const remainingMs = Math.max(0, row.deadlineMs - nowMs);
    return { lease, ttlMs: row.ttlMs, remainingMs };
  }

  /** The lease or the deadline of a key, 0n for none; null if the key doesn't exist. */
  leaseOfKey(key: Key): bigint | null {
    return this.#visible.find(key)?.lease ?? null;
  }

  /** The cron schedules whose next occurrence the leader must compute, the oldest first. */
  unplannedSchedules(): IteratorObject<CronTimer> {
    if (this.isRestoring) return [].values();
    return unplannedTimers(this.#visible, this.#parts.queues.schedules);
  }

  /** The timers of all schedules, with null after each queue. The store may change in between. */
  cronTimers(): Iterator<CronTimer | null> {
    return allTimers(() => this.#visible);
  }

  /** The Unix time at which the next key expires or a queue's timer is due; Infinity if never. */
  get dueWallMs(): number {
    if (this.isRestoring) return Infinity;
    let dueMs = Infinity;
    for (const kind of this.#parts.kinds) {
      dueMs = Math.min(dueMs, kind.dueWallMs());
    }
    return dueMs;
  }

  /** The log time at which the next lease expires or a delivery times out; Infinity if never. */
  get dueLogMs(): number {
    if (this.isRestoring) return Infinity;
    let dueMs = Infinity;
    for (const kind of this.#parts.kinds) {
      dueMs = Math.min(dueMs, kind.dueLogMs());
    }
    return dueMs;
  }

  /**
   * True if one of these keys, or a key in one of these ranges, has expired by the Unix time
   * `wallMs`, but not yet by the log's time. If that would take a long search, it returns true.
   */
  hasExpired(targets: readonly (Key | KeyRange)[], wallMs: number): boolean {
    const period = { afterMs: this.expiry.untilMs, untilMs: wallMs };
    let due: Key[] | undefined;
    return targets.some((target) => {
      if (typeof target === "string") {
        const deadlineMs = deadlineOf(this.leaseOfKey(target) ?? 0n);
        return deadlineMs > period.afterMs && deadlineMs <= wallMs;
      }
      // The paused command may have replaced such a key, which reads still see.
      if (this.isPaused) return true;
      due ??= fillSlots(
        this.#visible.deadlines.due(period),
        EXPIRED_KEYS_SEARCHED_MAX,
      );
      return sumSlots(due) >= EXPIRED_KEYS_SEARCHED_MAX ||
        due.some((key) => isWithin(target, key));
    });
  }

  /** The log time at which the next lease expires, apart from a backlog; null if none does. */
  get nextLeaseDeadlineMs(): number | null {
    if (this.isRestoring) return null;
    // A paused entry may be about to end the leases of its time.
    const next = this.isPaused
      ? this.#leases.next
      : this.#leases.firstAfter(this.timeMs);
    return next?.deadlineMs ?? null;
  }

  /** Throws if an invariant of the key index is violated. For tests: it checks every version. */
  assertInvariants(): void {
    this.#index.assertInvariants();
  }
}

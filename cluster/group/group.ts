/**
 * This node's part in one Raft group: connects the Raft core (`Replica` in `replicate.ts`) to the
 * store, the watchers and the disk. It is synchronous, so that it can be simulated.
 *
 * It works in Ready cycles. A slow fsync runs in the background, as with `AsyncStorageWrites` in
 * etcd-io/raft, so reads and heartbeats go on. Writes that arrive meanwhile share the next log
 * entry:
 *
 * ```text
 *   messages ──▶ core ──▶ the leader's appends are sent
 *                 │
 *   proposals ──▶ entry ──▶ fsync ──▶ votes and acknowledgements are sent
 *                 │           │
 *   reads ──▶ read round      └──▶ core ──▶ committed entries ──▶ store ──▶ responses, watch events
 * ```
 *
 * @module
 */

import type { Point } from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";
import { GroupBudgets } from "../../base/resources.ts";
import type { Step, Steps } from "../../base/scheduler.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";
import { TRUSTED } from "../../store/caller.ts";
import { encodeCommandBatch, type Request } from "../../store/command.ts";
import type { Key, KeyRange } from "../../store/range.ts";
import { offsetText } from "../../base/text.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { LIMITS } from "../../base/limits.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import { nextOccurrence } from "../../base/cron.ts";
import { assert, DkvError, unreachable } from "../../base/errors.ts";
import { ForwardedProposals, refusalError } from "./forwarded_proposals.ts";
import { placesReplicas, toAppliedEntry } from "../disk/applied_entry.ts";
import { CLOCK_ERROR_MS_MAX } from "../../store/eras.ts";
import { CompactionPolicy, hasHistory, RowRemoval } from "./compaction.ts";
import { EndedSessions } from "./ended_sessions.ts";
import {
  type GroupInput,
  type GroupOptions,
  type GroupOutputs,
  replicaOptions,
} from "./group_options.ts";
import {
  type ChangeRefusal,
  joinChange,
  type JoinRequest,
  promotableLearners,
} from "./join.ts";
import { LogClock, newestTimeMs } from "./log_clock.ts";
import { LogRetention } from "./log_retention.ts";
import { RequestTimer } from "./request_timer.ts";
import { Quiescence } from "./quiescence.ts";
import { describeConfiguration, membersOf } from "../../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  Entry,
  HardState,
  Index,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "../../replicate/message.ts";
import { impossibleReason } from "../../replicate/message_check.ts";
import { Pacing } from "./pacing.ts";
import { Proposals, type WriteWaiter } from "./proposals.ts";
import { PendingReads, type ReadCallback } from "./pending_reads.ts";
import { Replica } from "../../replicate.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Result } from "../../store/result.ts";
import { StateCheck } from "./state_check.ts";
import { Leadership } from "./leadership.ts";
import { type AppliedResult, Store } from "../../store.ts";
import { STEP_LIMITS, type StepLimits } from "../../store/pace.ts";
import {
  type LeaderClocks,
  majorityWallMs,
  stepBetween,
} from "./wall_clock.ts";
import { Watchers } from "../../store/watch.ts";

/** Read rounds and forwarded proposals are sent again after this many ticks without a response. */
const RETRY_TICKS = 8;
/** How often old log entries and old versions are dropped. */
const HOUSEKEEPING_TICKS = 10;
/** An occurrence in a time zone takes up to a millisecond to compute. */
const PLANS_PER_TICK_MAX = 20;
/** After its start, a replica of a small group waits this long for the clocks of the cluster. */
const CLOCK_WAIT_TICKS = 60;
/**
 * The most syncs, and the most messages, that may wait for a stalled disk. Beyond it, the group
 * drops the oldest message.
 */
const WAITING_FOR_DISK_MAX = 2 * LIMITS.inflightMessagesMax;
/** Entries that are applied in one step, unless they delete or compare many keys. */
const APPLY_STEP_BYTES = 64 * 1024;

/**
 * The work of a group that may take longer than a time slice. "resume" continues a paused entry.
 */
type Job = "apply" | "resume" | "deliverHistory" | "removeRows";
const DIVERGED = "The replica on this node has other data than the others";

/** The messages and the log position that wait for one fsync. */
interface PendingSync {
  readonly messages: readonly Message[];
  /** The last entry and the hard state that it makes durable. */
  readonly written: { term: Term; index: Index };
  readonly hardState: HardState;
  readonly beganTick: number;
  isDone: boolean;
  error: unknown;
}

/** This node's part in one Raft group. Each member has one such object. */
export class Group {
  readonly id: string;
  readonly member: MemberId;
  /** Shared with the other shards of the database. */
  readonly budgets: GroupBudgets;
  readonly rowRemoval: RowRemoval;
  readonly stateCheck: StateCheck;
  readonly #options: GroupOptions;
  readonly #out: GroupOutputs;
  readonly #disk: ReplicaStorage;
  readonly #core: Replica;
  readonly #proposals: Proposals;
  readonly #reads: PendingReads;
  /** The last reading as the leader. The log has all steps of the clocks before it. */
  #clocks: LeaderClocks | null = null;
  readonly #now = () => this.#out.now?.() ?? { nowMs: 0, diskMs: 0 };
  readonly #writeTimer = new RequestTimer(this.#now);
  readonly #readTimer = new RequestTimer(this.#now);
  readonly watchers: Watchers;
  readonly #endedSessions = new EndedSessions();
  /**
   * The last membership change that this replica has sent to the leader. Only it can get a refusal.
   */
  #lastChange: { id: number; refused?: (refusal: ChangeRefusal) => void };
  #store: Store;

  /** The number of commands since the start. */
  commandsApplied = 0;
  /** The inputs of the next cycle. */
  #inbox: GroupInput[] = [];
  #ticks = 0;
  #givenTicks = 0;
  #leaderlessMs = 0;
  /** See {@linkcode Group.lacksLeader}. */
  #leaderDueTick: number;
  #hasUrgentMessages = false;
  #isFilled = false;
  isClosed = false;
  /** Messages to send after the next fsync. */
  readonly #afterSync: Message[] = [];
  /** True if the core has returned entries or a hard state that must be synced. */
  #mustSync = false;
  /** The last entry written to the disk, which the next fsync makes durable. */
  #written: { term: Term; index: Index };
  /** The fsyncs in progress, the oldest first. */
  readonly #syncs: PendingSync[] = [];
  /** Committed entries that the store has not applied yet. */
  #committed: Entry[] = [];
  #appliedTerm: Term;
  /** The remaining steps of the first committed entry, if it has paused. */
  #paused: Steps<AppliedResult[]> | null = null;
  /** Snapshots that wait for the end of the paused entry. */
  #postponed: Effect[] = [];
  readonly #stepLimits: StepLimits;
  /** The jobs that wait for their next time slice. */
  readonly #jobs = new Set<Job>();

  readonly #pacing: Pacing;
  readonly #clock: LogClock;
  readonly quiescence: Quiescence;

  // ---- leader only; reset when the role changes
  readonly #forwarded: ForwardedProposals;
  /** True if the quota has no room for another message. The service of the group replaces it. */
  isQuotaUsedUp = (): boolean => false;
  /** True if this leader has proposed the id of the cluster. */
  #hasIdentified = false;
  /** The cluster version in the last entry of this leader; 0 before its first one. */
  #writtenVersion = 0;
  readonly leadership: Leadership;
  readonly #compaction: CompactionPolicy;
  readonly #logRetention = new LogRetention();

  // The options stay, but not the keys in `loader`, which a snapshot replaces.
  constructor({ loader, ...options }: GroupOptions) {
    const { disk, settings, origin, budgets = new GroupBudgets() } = options;
    this.id = options.id;
    this.member = options.member;
    this.budgets = budgets;
    this.#options = options;
    this.#out = options.outputs;
    this.#disk = disk;
    this.#leaderDueTick = settings.requestTimeoutMs / settings.tickMs;
    this.#stepLimits = options.stepLimits ?? STEP_LIMITS;
    this.stateCheck = new StateCheck(() => this.#onVerdict(), disk);
    this.#compaction = new CompactionPolicy(
      settings,
      (isReached) => this.timeline(isReached),
    );
    this.rowRemoval = new RowRemoval(settings.historyMs);
    this.#clock = new LogClock({
      tickMs: settings.tickMs,
      sinceTickMs: options.outputs.sinceTickMs ?? null,
      timeMs: newestTimeMs(disk, disk.storeState),
    });
    this.#proposals = new Proposals({
      origin,
      budgets,
      commandBytesMax: settings.requestBytesMax,
    });
    this.#forwarded = new ForwardedProposals(budgets.forwardedBytes);
    this.leadership = new Leadership(this, options.outputs);
    // Responses to an earlier process must not confirm reads of this process, or refuse its
    // changes.
    const firstId = (origin % 2 ** 20) * 2 ** 32;
    this.#reads = new PendingReads({ budget: budgets.reads, firstId });
    this.#lastChange = { id: firstId };
    const { rows, storeState: state } = disk;
    this.#store = new Store(rows, { state, limits: LIMITS, loader });
    this.watchers = new Watchers(
      this.#store,
      { ...LIMITS, ...settings },
      budgets.watches,
    );
    this.#appliedTerm = disk.storeState.appliedTerm;
    this.#written = this.#diskEnd();
    this.#core = new Replica(replicaOptions(options));
    this.#pacing = new Pacing({
      core: this.#core,
      outputs: options.outputs,
      announcesCommits: options.announcesCommits ?? true,
      step: (input) => this.#step(input),
    });
    this.quiescence = new Quiescence(this, options.outputs);
  }

  // ---------------------------------------------------------------- state

  get core(): ReplicaStatus {
    return this.#core;
  }

  /** The state that this replica has applied; up to date in the callback of {@linkcode read}. */
  get store(): Store {
    return this.#store;
  }

  /** A command that is proposed now is applied under this cluster version or a later one. */
  get clusterVersion(): number {
    const known = this.#out.clusterVersion?.() ?? CLUSTER_VERSION_MAX;
    return Math.max(known, this.#store.clusterVersion);
  }

  /** The current log time; on a follower, an estimate. */
  get logTimeMs(): number {
    return this.#clock.timeMs;
  }

  /**
   * The Unix time by which keys expire. Without readings of a majority, this node's clock decides.
   */
  get wallMs(): number {
    return this.#majorityWallMs() ?? this.#out.wallMsOf?.(this.member) ?? 0;
  }

  /** True while the only node of a cluster ignores a jump of its clock. */
  get isClockHeld(): boolean {
    const { wallMsOf, clusterConfiguration } = this.#out;
    if (clusterConfiguration?.().voters.length !== 1) return false;
    const aheadMs = (wallMsOf?.(this.member) ?? 0) - this.wallMs;
    return Math.abs(aheadMs) > CLOCK_ERROR_MS_MAX;
  }

  /**
   * The Unix time by the clocks of a majority. Null if it is unknown; 0 if the group has no time of
   * day.
   */
  #majorityWallMs(): number | null {
    const { wallMsOf, clusterConfiguration } = this.#out;
    if (wallMsOf === undefined) return 0;
    const { wallTimeMs, timeMs } = this.#store;
    const reachedMs = wallTimeMs + this.#clock.timeMs - timeMs;
    const readings = { own: this.member, wallMsOf, reachedMs };
    const { configuration } = this.#core;
    // Fewer than three replicas can't outvote a wrong clock, so they ask the cluster if they reach
    // it.
    if (configuration.voters.length < 3 && clusterConfiguration) {
      const wallMs = majorityWallMs(clusterConfiguration(), readings);
      if (wallMs !== null || this.#ticks < CLOCK_WAIT_TICKS) return wallMs;
    }
    return majorityWallMs(configuration, readings);
  }

  /**
   * Finds the first applied entry for which a condition holds. The condition must also hold for all
   * later entries.
   */
  timeline(isReached: (point: Point) => boolean): Boundary {
    return this.#disk.rows.searchTimeline(isReached);
  }

  /** True if keys have expired and aren't deleted yet: any keys, or only among `keys`. */
  hasExpired(keys?: readonly (Key | KeyRange)[]): boolean {
    const store = this.#store;
    if (store.nextKeyDeadlineMs === Infinity) return false;
    const { wallMs } = this;
    return store.nextKeyDeadlineMs <= wallMs &&
      (keys === undefined || store.hasExpired(keys, wallMs));
  }

  /** Like {@linkcode hasExpired}, for leases. A range may have keys of any lease. */
  hasExpiredLease(keys?: readonly (Key | KeyRange)[]): boolean {
    const store = this.#store;
    const deadlineMs = store.nextLeaseDeadlineMs;
    if (deadlineMs === null) return false;
    const timeMs = this.#clock.nextEntryMs;
    const isOver = (key: Key | KeyRange) =>
      typeof key !== "string" ||
      store.leaseInfo(store.leaseOfKey(key) ?? 0n, timeMs)?.remainingMs === 0;
    return deadlineMs <= timeMs && (keys?.some(isOver) ?? true);
  }

  /** The number of ticks since the start, including the ticks that wait for the next cycle. */
  get ticks(): number {
    return this.#givenTicks;
  }

  /**
   * True if this replica has had no leader for the longest election timeout, or for
   * `requestTimeoutMs` since its start. etcd's client for Go ends a watch at "no leader", and
   * doesn't expect that error earlier: a member of etcd notices a dead leader only by the timeout,
   * and accepts no connections before its first leader.
   */
  get lacksLeader(): boolean {
    return this.#core.leader === null && this.#ticks > this.#leaderDueTick;
  }

  /** The number of writes and reads without a result. */
  get pending() {
    const { size: proposals, bytes: proposalBytes } = this.#proposals;
    return { proposals, proposalBytes, reads: this.#reads.size };
  }

  /** The number of writes that have failed for other reasons than their content. */
  get failedProposals(): number {
    return this.#proposals.failed;
  }

  /** True if this replica counts toward a majority, whichever way a membership change ends. */
  get isVoting(): boolean {
    const { voters, votersOutgoing } = this.configuration;
    return voters.includes(this.member) && !this.stateCheck.isDiverged &&
      (votersOutgoing.length === 0 || votersOutgoing.includes(this.member));
  }

  /** False until this replica has received the log up to the entry that made it a member. */
  get isFilled(): boolean {
    return this.#isFilled ||= this.#store.appliedIndex > 0 &&
      membersOf(this.configuration).includes(this.member);
  }

  /** The error for all requests if this replica is known to have wrong data; otherwise null. */
  get divergence(): DkvError | null {
    if (!this.stateCheck.isDiverged) return null;
    // With this code, clients of all APIs try another node.
    return new DkvError("NO_LEADER", `${DIVERGED}. Use another node`);
  }

  // ---------------------------------------------------------------- inputs

  /** Call every `settings.tickMs`. */
  tick(): void {
    if (this.quiescence.tick()) return this.#onQuiescentTick();
    this.#givenTicks++;
    this.#inbox.push({ type: "tick" });
    this.#out.wake();
  }

  /** Takes a message from another replica. */
  receive(message: Message): void {
    if (message.to !== this.member || message.type === "load") return;
    this.quiescence.received(message);
    this.leadership.received(message);
    const isRequest = message.type === "forward" ||
      message.type === "readIndex";
    // The follower may not know yet that its data is wrong.
    if (isRequest && this.stateCheck.isOutvoted(message.from)) return;
    const clientsWait = isRequest ||
      message.type === "appendReply" && message.awaitsCommit;
    if (clientsWait) this.#pacing.clientsWait();
    switch (message.type) {
      case "forward":
        return this.#input({ type: "forward", message });
      case "forwardRefused":
        if (message.origin !== this.#options.origin) return;
        return this.#proposals.refused(message, refusalError(message.code));
      case "configure": {
        const { type, change, from: to, to: from, term, id } = message;
        const head = { type: "configureRefused", from, to, term, id } as const;
        const refused = (why: ChangeRefusal) =>
          this.#out.send({ ...head, ...why });
        return this.#input({ type, change, refused });
      }
      case "configureRefused":
        if (message.id !== this.#lastChange.id) return;
        return this.#lastChange.refused?.({
          reason: message.reason,
          isBusy: message.isBusy,
        });
      case "sleep":
        return this.quiescence.requested(message);
      case "stateHash":
        return this.stateCheck.receive(message, this);
      case "append":
        // This replica could not store the entries, so it treats the message as lost.
        if (message.entries.length > 0 && this.#out.diskExhausted()) return;
        break;
      case "appendReply":
        if (clientsWait || !this.#core.canDeferAck(message.index)) break;
        this.#inbox.push({ type: "message", message }); // This message doesn't need its own cycle.
        return;
    }
    this.#inbox.push({ type: "message", message });
    this.#out.wake();
  }

  /** Call when messages to a member may be lost: its connection broke or its queue was full. */
  unreachable(member: MemberId): void {
    this.#input({ type: "unreachable", member });
  }

  /** Call when the connection from a member has ended, as it does when its process dies. */
  disconnected(member: MemberId): void {
    if (member !== this.#core.leader) return;
    this.#input({ type: "disconnected", member });
  }

  /**
   * The message to send with a snapshot that was requested in `term`. Null if this replica has lost
   * leadership or the term has changed while the snapshot was made.
   */
  snapshotMessage(
    to: MemberId,
    { term, meta }: { term: Term; meta: SnapshotMeta },
  ): (Message & { type: "snapshot" }) | null {
    if (this.#core.role !== "leader" || this.#core.term !== term) return null;
    if (this.stateCheck.isDiverged) return null; // A snapshot would spread the wrong data.
    return { type: "snapshot", from: this.member, to, term, meta };
  }

  /** Call when `sendSnapshot` is done. */
  snapshotSent(
    member: MemberId,
    { ok, index }: { ok: boolean; index: Index },
  ): void {
    this.#input({ type: "snapshotSent", member, ok, index });
  }

  /** Lets a connected node join, if this replica leads and the node is expected. */
  join(request: JoinRequest): void {
    const change = joinChange(this.#core.configuration, request);
    if (change !== null && this.#core.role === "leader") this.configure(change);
  }

  /**
   * Sends a membership change to the leader. The message may get lost. `refused` is called if the
   * leader refuses the change, and this replica hasn't requested another one since.
   */
  configure(
    change: ConfigurationChange,
    refused: (refusal: ChangeRefusal) => void = () => {},
  ): void {
    const { role, leader, term } = this.#core;
    if (role === "leader") {
      return this.#input({ type: "configure", change, refused });
    }
    if (leader === null) return;
    const id = this.#lastChange.id + 1;
    this.#lastChange = { id, refused };
    const from = this.member;
    this.#out.send({ type: "configure", from, to: leader, term, change, id });
  }

  /** The latest configuration that this replica has committed and applied. */
  get configuration(): Configuration {
    return this.#disk.configuration.configuration;
  }

  /** Transfers leadership to a voter; null for the one with the longest log. */
  transferLeadership(target: MemberId | null): void {
    this.#input({ type: "transfer", target });
  }

  /**
   * Proposes a write. `waiter` gets the result when a majority has stored it and this replica has
   * applied it.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, OVERLOADED, SHUTTING_DOWN
   */
  propose(request: Request, waiter: WriteWaiter): void {
    this.#admit();
    const { requestTimeoutMs } = this.#options.settings;
    const proposal = this.#proposals.add(request, {
      waiter,
      deadlineTick: this.#deadline(waiter.timeoutMs ?? requestTimeoutMs),
    });
    const stop = this.#writeTimer.start();
    const { type } = request;
    if (stop !== null) proposal.onEnd = () => this.#out.timed?.(type, stop());
    this.#out.wake();
  }

  /**
   * Calls `done(null)` when this replica has applied every write that any node acknowledged before
   * this call. Read the store inside the callback. A probe of the node itself doesn't count as a
   * slow request.
   *
   * @throws {DkvError} OVERLOADED, SHUTTING_DOWN
   */
  read(done: ReadCallback, timeoutMs: number, { isProbe = false } = {}): void {
    this.#admit();
    const read = this.#reads.add(done, this.#deadline(timeoutMs));
    const stop = isProbe ? null : this.#readTimer.start();
    if (stop !== null) read.onEnd = () => this.#out.timed?.("read", stop());
    this.#out.wake();
  }

  /**
   * Calls `done(null)` when this replica has deleted the keys that have expired by now. Only the
   * log deletes keys, so a key that one read has missed never comes back, whatever the clocks show.
   *
   * @throws {DkvError} OVERLOADED, SHUTTING_DOWN
   */
  deleteExpired(done: ReadCallback, timeoutMs: number): void {
    const settle = (outcome: Result | Error) => {
      if (!(outcome instanceof DkvError)) return done(null);
      const text =
        "The read has waited in vain for the deletion of expired keys";
      done(new DkvError("NO_LEADER", text, { cause: outcome }));
    };
    // The store deletes expired keys before any command, so propose a command that has no effect of
    // its own.
    const options = { caller: TRUSTED, writeId: null, timeoutMs, settle };
    this.propose({ type: "endSessions", clients: [] }, options);
  }

  /** Ends the session of a client that has closed: soon, with other writes. */
  endSession(client: string): void {
    this.#endedSessions.add(client, this.#ticks);
  }

  /** Call when a watcher that refused events can take more. */
  resumeWatches(): void {
    this.#out.wake();
  }

  // ---------------------------------------------------------------- the cycle

  /**
   * Handles the inputs of a cycle. Returns true if it has sent entries or their acknowledgements.
   * Other nodes wait for these messages, so they should leave before {@linkcode endCycle}.
   */
  beginCycle(): boolean {
    this.#hasUrgentMessages = false;
    this.#finishSyncs();
    const inbox = this.#inbox;
    this.#inbox = [];
    for (const input of inbox) {
      if (input.type === "forward") this.#onForward(input.message);
      else if (input.type === "configure") this.#onConfigure(input);
      else {
        if (input.type === "tick") this.#onTick();
        if (this.#isPossible(input)) this.#step(input);
      }
    }
    this.#submit();
    this.#startReadRound();
    if (this.#proposals.queued === 0) this.#writeTimer.submitted();
    if (this.#pacing.willApply(this.#committed)) this.#hasUrgentMessages = true;
    this.#pacing.flush();
    return this.#hasUrgentMessages;
  }

  /**
   * Starts the fsync, and applies committed entries while it runs. Inputs that have arrived since
   * {@linkcode beginCycle} are handled in the next cycle.
   */
  endCycle(): void {
    this.#persist();
    this.#apply();
    const isMore = this.#hasToPersist ||
      this.#committed.length > 0 && !this.#jobs.has(this.#applyJob) ||
      this.#inbox.length > 0;
    if (isMore) this.#out.wake();
  }

  /**
   * Ends all pending writes, reads and watches, and refuses new ones. The store stays readable
   * until the disk is closed, which makes everything durable.
   */
  close(): void {
    this.isClosed = true;
    this.#proposals.close();
    this.#forwarded.clear();
    this.#reads.close();
    this.watchers.close();
    this.#disk.saveStoreState(this.#store.state);
  }

  /** Call for each request. */
  #admit(): void {
    this.quiescence.disturb();
    if (this.stateCheck.isDiverged) throw this.divergence;
    if (!this.isClosed) return;
    const text = "The node is stopping. Nothing was changed";
    throw new DkvError("SHUTTING_DOWN", text);
  }

  #input(input: GroupInput): void {
    this.quiescence.disturb();
    this.#inbox.push(input);
    this.#out.wake();
  }

  /** Gives a membership change to the core, or tells the requester why it is refused. */
  #onConfigure(input: GroupInput & { type: "configure" }): void {
    const veto = this.#vetoOf(input.change);
    if (veto !== null) return input.refused(veto);
    for (const effect of this.#step(input)) {
      if (effect.type !== "configureRefused") continue;
      const { code, message: reason } = effect;
      input.refused({ reason, isBusy: code !== "MEMBERSHIP_REFUSED" });
    }
  }

  /** Null unless other groups need a member that the change removes. */
  #vetoOf({ remove = [] }: ConfigurationChange): ChangeRefusal | null {
    const { role, term } = this.#core;
    if (this.id !== DEFAULT || role !== "leader") return null;
    if (remove.length === 0) return null;
    return this.#appliedTerm < term
      ? { reason: "the new leader is still applying its log", isBusy: true }
      : this.#out.refusalToRemove?.(remove) ?? this.#pendingPlacement();
  }

  /**
   * A removal follows every entry in the log, so the catalogue that permits it must include them
   * all.
   */
  #pendingPlacement(): ChangeRefusal | null {
    const reason = "a change of the databases is in progress";
    const first = this.#store.appliedIndex + 1;
    for (let index = first; index <= this.#core.lastIndex; index++) {
      const entries = this.#disk.entries(index, index + 1, Infinity);
      if (entries.some(placesReplicas)) return { reason, isBusy: true };
    }
    return null;
  }

  /** Logs a new result of the state check, and ends the requests that would get wrong data. */
  #onVerdict(): void {
    const { verdict } = this.stateCheck;
    this.quiescence.disturb();
    this.#disk.saveOutvoted(verdict === "minority");
    if (verdict === "same") {
      const text = "the replica has the same data as the majority";
      return this.#out.log("info", text);
    }
    const others = verdict === "minority" ? "the majority" : "another one";
    const text = `the data differs: this replica has other data than ${others}`;
    this.#out.log("warn", text);
    const { divergence } = this;
    if (divergence === null) return;
    this.#proposals.close(divergence);
    this.#reads.close(divergence);
    this.watchers.cancelAll(divergence);
  }

  #send(message: Message): void {
    this.#out.send(this.leadership.report(message));
  }

  /** False for a message that no correct replica sends. */
  #isPossible(input: Input): boolean {
    if (input.type !== "message") return true;
    const reason = impossibleReason(input.message, this.#core);
    if (reason !== null) this.#out.refused(input.message, reason);
    return reason === null;
  }

  #step(input: Input): Effect[] {
    const effects = this.#core.step(input);
    for (const effect of effects) this.#perform(effect);
    return effects;
  }

  #perform(effect: Effect): void {
    switch (effect.type) {
      case "persist": {
        this.#disk.appendEntries(effect.entries, effect.truncateFrom);
        if (effect.hardState !== null) {
          this.#disk.saveHardState(effect.hardState);
        }
        const last = effect.entries.at(-1);
        if (last !== undefined) {
          this.#written = { term: last.term, index: last.index };
        } else if (effect.truncateFrom !== null) {
          this.#written = this.#diskEnd();
        }
        if (this.#core.role !== "leader") this.#clock.received(effect.entries);
        this.#mustSync = true;
        return;
      }
      case "send": {
        const { message } = effect;
        if (message.type === "append" && message.entries.length > 0) {
          this.#hasUrgentMessages = true;
        }
        return this.#send(message);
      }
      case "sendAfterPersist":
        this.#afterSync.push(this.#requestCommit(effect.message));
        if (this.#afterSync.length > WAITING_FOR_DISK_MAX) {
          this.#afterSync.shift();
        }
        return;
      case "apply":
        this.#committed = [...this.#committed, ...effect.entries];
        return;
      case "refused":
        return; // `#proposeBatch` looks for this effect itself.
      case "readReady":
        return this.#reads.confirm(effect.id, effect.index);
      case "readLost":
        return this.#reads.lose(effect.id);
      case "sendSnapshot":
        if (this.#paused !== null) return void this.#postponed.push(effect);
        this.#disk.commit(); // The snapshot is a copy of the last committed state.
        this.#logRetention.hold(effect.member, {
          index: this.#disk.storeState.appliedIndex,
          tick: this.#ticks,
        });
        return this.#out.sendSnapshot(effect.member, this.#core.term);
      case "configureRefused":
        return this.#out.log("info", effect.message);
      case "installSnapshot":
        return this.#install(effect.meta);
      case "role":
        return this.#onRole(effect);
      case "configuration": {
        const fields = describeConfiguration(effect.configuration);
        return this.#out.log("info", "configuration in effect", fields);
      }
      default:
        unreachable(effect);
    }
  }

  get #hasToPersist(): boolean {
    return (this.#mustSync || this.#afterSync.length > 0) &&
      this.#syncs.length < WAITING_FOR_DISK_MAX;
  }

  /** Starts to sync what the cycle has written. */
  #persist(): void {
    while (this.#hasToPersist) {
      this.#mustSync = false;
      const sync: PendingSync = {
        messages: this.#afterSync.splice(0),
        written: this.#written,
        hardState: this.#disk.hardState,
        beganTick: this.#ticks,
        isDone: false,
        error: null,
      };
      this.#disk.afterSync((error) => {
        sync.isDone = true;
        sync.error = error;
        if (this.#syncs.includes(sync)) this.#out.wake();
      });
      this.#syncs.push(sync);
      if (this.#finishSyncs()) this.#pacing.flush();
    }
    if (this.#disk.isCommitOverdue) this.#disk.commit({ inBackground: true });
  }

  /**
   * Sends the messages that have waited for the disk, and tells the core. False if no sync has
   * ended.
   */
  #finishSyncs(): boolean {
    const before = this.#syncs.length;
    while (this.#syncs[0]?.isDone) {
      const { messages, written, hardState, error } = this.#syncs.shift()!;
      if (error !== null) throw error;
      for (const message of messages) {
        if (this.#isOutdatedAck(message)) continue;
        this.#hasUrgentMessages = true;
        this.#send(message);
      }
      // The core would count a newer vote as durable. The sync of that vote covers these entries,
      // too.
      const { term, vote } = this.#disk.hardState;
      if (term !== hardState.term || vote !== hardState.vote) continue;
      this.#step({ type: "persisted", ...written });
    }
    return this.#syncs.length < before;
  }

  /** If this follower has watchers, its acknowledgements also request the next commit index. */
  #requestCommit(message: Message): Message {
    return message.type === "appendReply" && this.watchers.size > 0
      ? { ...message, awaitsCommit: true }
      : message;
  }

  /**
   * True for an acknowledgement to the leader of an earlier term: the term has changed during the
   * sync, and the acknowledged entries may have been truncated.
   */
  #isOutdatedAck(message: Message): boolean {
    return message.type === "appendReply" && message.term < this.#core.term;
  }

  #diskEnd(): { term: Term; index: Index } {
    const index = this.#disk.lastIndex;
    return { term: this.#disk.term(index), index };
  }

  // ---------------------------------------------------------------- writes

  /** Appends the queued proposals to the log or forwards them to the leader. */
  #submit(): void {
    const { role, leader, term } = this.#core;
    if (leader === null) return;
    this.#endSessions();
    if (role === "leader") return this.#proposeBatches();
    while (this.#proposals.queued > 0) {
      const next = this.#proposals.next(LIMITS.batchBytesMax);
      this.#proposals.submitted(next, { term, tick: this.#ticks });
      this.#forward(leader, next);
    }
  }

  #endSessions(): void {
    const hasWrites = this.#proposals.queued + this.#forwarded.size > 0;
    const clients = this.#endedSessions.take({ tick: this.#ticks, hasWrites });
    if (clients.length > 0) this.proposeOwn({ type: "endSessions", clients });
  }

  #forward(
    leader: MemberId,
    commands: readonly { id: number; data: Uint8Array }[],
  ): void {
    this.#out.send({
      type: "forward",
      from: this.member,
      to: leader,
      term: this.#core.term,
      origin: this.#options.origin,
      settledBelow: this.#proposals.settledBelow,
      commands,
    });
  }

  #proposeBatches(): void {
    // Fewer, larger entries cost less. But if this disk hangs, the disks of the followers are
    // enough.
    const isSyncing = this.#ticks <= (this.#syncs[0]?.beganTick ?? -1);
    if (!this.#core.canPropose || isSyncing) return;
    this.#refuseGrowth();
    if (this.#proposals.queued + this.#forwarded.size === 0) return;
    // With a wrong time, a write could see an expired key, or get a wrong deadline.
    const wallMs = this.#majorityWallMs();
    if (wallMs === null) return;
    while (this.#proposals.queued > 0 || this.#forwarded.size > 0) {
      const { own, forwarded } = this.#forwarded.nextWith(this.#proposals);
      const commands = [...own, ...forwarded].map(({ data }) => data);
      if (!this.#proposeBatch(commands, wallMs)) return;
      const { term } = this.#core;
      this.#proposals.submitted(own, { term, tick: this.#ticks });
      this.#forwarded.remove(forwarded);
    }
  }

  /**
   * Proposes an entry that deletes expired keys, unless an entry that isn't applied yet may do
   * that.
   */
  #proposeExpiry(): void {
    const { applied, lastIndex } = this.#core;
    if (applied === lastIndex && this.#majorityWallMs()) this.#proposeBatch([]);
  }

  /** False if the core refused: too much is uncommitted, or leadership is being transferred. */
  #proposeBatch(
    commands: readonly Uint8Array[],
    wallTimeMs = this.#majorityWallMs() ?? 0,
  ): boolean {
    const timeMs = this.#clock.nextEntryMs;
    const { clusterVersion } = this;
    const clocks = wallTimeMs === 0 ? null : this.#clocksAt(wallTimeMs);
    const clockStepMs = clocks ? stepBetween(this.#clocks, clocks) : 0;
    // Only an entry in which a timer expires enqueues occurrences.
    const isFull = this.#store.nextKeyDeadlineMs <= wallTimeMs &&
      (this.leadership.lacksSpace ||
        this.isQuotaUsedUp());
    const stamp = { clusterVersion, wallTimeMs, clockStepMs, isFull };
    const data = encodeCommandBatch(timeMs, commands, stamp);
    const effects = this.#step({ type: "propose", data });
    if (effects.some(({ type }) => type === "refused")) return false;
    this.#clock.wrote(timeMs);
    this.#writtenVersion = clusterVersion;
    this.#clocks = clocks ?? this.#clocks;
    if (clockStepMs !== 0 && this.id === DEFAULT) {
      const text = `the clocks have jumped, and are ${
        offsetText(clockStepMs)
      } now`;
      this.#out.log("warn", text);
    }
    return true;
  }

  #clocksAt(wallMs: number): LeaderClocks {
    const { term } = this.#core;
    const logMs = this.#clock.nextEntryMs;
    return { term, wallMs, logMs, nowMs: this.#now().nowMs };
  }

  /**
   * True if the clocks have jumped. That needs an entry at once, which says when the new era began.
   */
  #hasClockStep(): boolean {
    const wallMs = this.#majorityWallMs();
    if (!wallMs) return false;
    const clocks = this.#clocksAt(wallMs);
    if (stepBetween(this.#clocks, clocks) !== 0) return true;
    this.#clocks = clocks;
    return false;
  }

  /** Accepts forwarded proposals if this replica leads in the term that the sender named. */
  #onForward(message: Message & { type: "forward" }): void {
    const { role, term, canPropose } = this.#core;
    if (role !== "leader" || message.term !== term || !canPropose) return;
    const isFull = this.leadership.lacksSpace;
    const { from: to, origin } = message;
    const head = { type: "forwardRefused", from: this.member, to } as const;
    for (const refusal of this.#forwarded.accept(message, { isFull })) {
      this.#out.send({ ...head, term, origin, ...refusal });
    }
  }

  /** If the disk is full, refuses the proposals that need space, but not deletes, for example. */
  #refuseGrowth(): void {
    if (!this.leadership.lacksSpace) return;
    for (const { id, grows } of this.#proposals.next(Infinity)) {
      if (grows) this.#proposals.settle(id, refusalError("diskFull"));
    }
  }

  // ---------------------------------------------------------------- reads

  /** Requests one read index for all waiting reads. */
  #startReadRound(): void {
    if (this.#reads.waiting === 0 || this.#core.leader === null) return;
    this.#readTimer.submitted();
    this.#step({ type: "read", id: this.#reads.start(this.#ticks) });
  }

  // ---------------------------------------------------------------- apply

  /** Applies committed entries, responds to this node's clients and feeds the watchers. */
  #apply(): void {
    if (this.#committed.length > 0) {
      const job = this.#applyJob;
      this.#runJob(job, () => this.#applyStep(job));
    }
    this.#reads.applied(this.#store.appliedIndex);
    if (this.watchers.metrics.late === 0) return;
    this.#runJob("deliverHistory", () => this.watchers.deliverHistory());
  }

  /** A paused entry gets shorter time slices, so that it doesn't delay the other groups. */
  get #applyJob(): Job {
    return this.#paused === null ? "apply" : "resume";
  }

  #applyStep(job: Job): boolean {
    // Outside a Ready cycle, request one: it sends the messages, serves the reads and starts the
    // next job.
    if (this.#jobs.has(job)) this.#out.wake();
    if (job !== this.#applyJob) return false; // A snapshot has replaced the paused entry.
    this.#store.beginStep(this.#stepLimits.keysPerStep);
    let count = 0;
    let bytes = 0;
    for (const entry of this.#committed) {
      if (!this.#applyEntry(entry)) break;
      count++;
      if (entry.type === "batch") bytes += entry.data.length;
      if (bytes >= APPLY_STEP_BYTES || job === "resume") break;
    }
    if (count > 0) {
      this.#committed.splice(0, count);
      this.#disk.saveStoreState(this.#store.state);
      this.#step({ type: "applied", index: this.#store.appliedIndex });
      this.#pacing.flush();
      if (job === "resume") this.#afterPause();
    }
    return this.#committed.length > 0 && job === this.#applyJob;
  }

  /** Does what has waited for the end of an entry, since the next entry may pause, too. */
  #afterPause(): void {
    if (this.#disk.isCommitDue) this.#disk.commit({ inBackground: true });
    for (const effect of this.#postponed.splice(0)) this.#perform(effect);
  }

  /** Runs the steps of a job, unless it is running already. */
  #runJob(job: Job, step: Step): void {
    if (this.#jobs.has(job)) return;
    const next = () => {
      const hasMore = !this.isClosed && step();
      if (!hasMore) this.#jobs.delete(job);
      return hasMore;
    };
    const priority = job === "apply" ? "apply" : "bulk";
    if (this.#out.runJob === undefined) { while (next()); }
    else if (!this.#out.runJob(next, priority)) this.#jobs.add(job);
  }

  /** Begins or continues an entry. False if it has paused. */
  #applyEntry(entry: Entry): boolean {
    const { index, term } = entry;
    const store = this.#store;
    if (term > this.#appliedTerm) {
      this.#appliedTerm = term;
      this.#proposals.requeueBefore(term);
    }
    const { revision } = store.users;
    const steps = this.#paused ?? store.applyInSteps(toAppliedEntry(entry));
    const { done, value: results } = steps.next();
    this.#paused = done ? null : steps;
    this.#disk.isInEntry = !done;
    if (done && entry.type === "configuration") {
      this.#disk.saveConfiguration(entry.configuration, index);
    }
    if (done) this.#disk.rows.endEntry(store.state);
    if (store.users.revision !== revision) {
      this.watchers.checkPermissions();
      this.#out.usersChanged?.();
    }
    this.watchers.publish(store.takeEvents(), this.#stepLimits.eventsKeptMax);
    if (!done) return false;
    this.commandsApplied += results.length;
    for (const { origin, id, result } of results) {
      if (origin === this.#options.origin) this.#proposals.settle(id, result);
    }
    return true;
  }

  /** Replaces the whole state with a snapshot from the leader. */
  #install(meta: SnapshotMeta): void {
    const { index, term } = meta;
    this.#out.log("info", "installing a snapshot", { index, term });
    const loader = this.#out.installSnapshot(meta);
    const { rows, storeState: state } = this.#disk;
    this.#store = new Store(rows, { state, limits: LIMITS, loader });
    const { appliedIndex } = state;
    assert(appliedIndex === index, `Snapshot at ${appliedIndex}, not ${index}`);
    this.#committed = [];
    this.#paused = null;
    this.#disk.isInEntry = false;
    this.#appliedTerm = term;
    this.#written = { term, index };
    this.#clock.set(this.#store.state.timeMs);
    this.watchers.replaceStore(this.#store);
    this.#out.usersChanged?.();
    this.#proposals.settleSubmittedUnknown();
    this.#step({ type: "snapshotInstalled", meta });
  }

  // ---------------------------------------------------------------- time

  #deadline(timeoutMs: number): number {
    // Rounded down, so that the response arrives before the client stops waiting for it.
    const { tickMs } = this.#options.settings;
    // An idle node is some ticks behind its clock.
    const lateTicks = Math.floor((this.#out.sinceTickMs?.() ?? 0) / tickMs);
    return this.ticks + lateTicks + Math.max(1, Math.floor(timeoutMs / tickMs));
  }

  /**
   * Ends the requests whose deadline has passed. After each `requestTimeoutMs` without a leader, it
   * ends all other requests, too: their clients can then try a node that has a leader.
   */
  #expire(hasLeader: boolean): void {
    const { tickMs, requestTimeoutMs } = this.#options.settings;
    this.#leaderlessMs = hasLeader ? 0 : this.#leaderlessMs + tickMs;
    const endsAll = this.#leaderlessMs > requestTimeoutMs;
    if (endsAll) this.#leaderlessMs = 0;
    this.#proposals.expire(endsAll ? Infinity : this.#ticks);
    this.#reads.expire(endsAll ? Infinity : this.#ticks);
  }

  #onTick(): void {
    this.#ticks++;
    this.#pacing.tick();
    const hasLeader = this.#core.leader !== null;
    const { electionTicksMin } = this.#options.settings;
    if (hasLeader) this.#leaderDueTick = this.#ticks + 2 * electionTicksMin;
    // During a long entry, no renewal of a lease gets its response, just as without a leader.
    this.#clock.tick({ hasLeader: hasLeader && this.#paused === null });
    // With a full disk, a follower receives no changes either.
    const isStale = this.#core.role !== "leader" && this.#out.diskExhausted();
    this.watchers.tick(hasLeader && !isStale);
    this.#expire(hasLeader);
    if (this.#ticks % RETRY_TICKS === 0) this.#retry();
    this.stateCheck.tick(this, (message) => this.#out.send(message));
    if (this.#core.role === "leader") this.#onLeaderTick();
    const isDue = this.#ticks % HOUSEKEEPING_TICKS === 0;
    if (isDue) this.#doHousekeeping();
    if (isDue || this.rowRemoval.isRunning) this.#removeRows();
  }

  /** The history ages during quiescence, too. A compaction wakes the group. */
  #onQuiescentTick(): void {
    this.#clock.tick({ hasLeader: true });
    if (this.watchers.size > 0) this.watchers.tick(true);
    const isLeader = this.#core.role === "leader";
    if (isLeader && (this.hasExpired() || this.#isTimeEntryDue)) {
      this.quiescence.disturb();
    }
    if (!this.quiescence.isHousekeepingDue && !this.rowRemoval.isRunning) {
      return;
    }
    this.#removeRows();
    this.#disk.commitSoon();
    if (isLeader && this.#hasClockStep()) this.quiescence.disturb();
    if (isLeader) this.#compactHistory();
  }

  /** True if the leader must write an entry only for the log time in it. */
  get #isTimeEntryDue(): boolean {
    const { historyMs } = this.#options.settings;
    return this.#clock.isEntryDue(this.#store.nextLeaseDeadlineMs) ||
      this.#clock.isEntryDueForHistory(historyMs) && hasHistory(this.#store);
  }

  #removeRows(): void {
    this.#disk.rows.pruneTimeline({
      revision: this.#store.state.physicalRevision,
      timeMs: this.#clock.timeMs - this.#options.settings.historyMs,
    });
    this.rowRemoval.timeMs = this.#clock.timeMs;
    if (!this.rowRemoval.isDue(this.#store)) return;
    let stepsLeft = this.rowRemoval.stepsInTick(this.#store);
    this.#runJob("removeRows", () => {
      if (this.#disk.rows.isCommitOverdue) return false; // A later tick continues.
      const isDiskFull = this.#out.writeRefusal() !== null;
      const hasMore = this.rowRemoval.step(this.#store, { isDiskFull });
      this.#disk.saveStoreState(this.#store.state);
      return hasMore && (--stepsLeft > 0 || isDiskFull);
    });
  }

  #doHousekeeping(): void {
    this.#dropLog();
    if (this.#core.role !== "leader") return;
    this.leadership.stepDownIfUnfit();
    const promote = promotableLearners(this.#core);
    if (promote.length > 0) this.configure({ promote });
    this.#compactHistory();
  }

  /** Repeats read rounds and forwarded proposals without a response. */
  #retry(): void {
    const before = this.#ticks - RETRY_TICKS + 1;
    this.#reads.loseBefore(before);
    const { role, leader, term } = this.#core;
    if (role === "leader" || leader === null) return;
    const again = this.#proposals.overdue(term, {
      before,
      bytesMax: LIMITS.batchBytesMax,
    });
    if (again.length === 0) return;
    for (const proposal of again) proposal.sentTick = this.#ticks;
    this.#forward(leader, again);
  }

  /**
   * Proposes the id of a new cluster, a new cluster version, and the times at which leases and keys
   * expire.
   */
  #onLeaderTick(): void {
    if (!this.#core.canPropose || !this.#core.hasCommittedInTerm) return;
    if (!this.#hasIdentified && this.#store.state.clusterId === "") {
      this.#hasIdentified = true;
      const { clusterId, tokenSecret: secret } = this.#options;
      this.proposeOwn({ type: "identify", clusterId });
      // A cluster with TLS begins with authentication.
      const change = { type: "enableAuth", secret, addRoot: true } as const;
      if (secret !== "") this.proposeOwn({ type: "changeUsers", change });
    }
    if (this.#isTimeEntryDue || this.#hasClockStep()) this.#proposeBatch([]);
    if (this.hasExpired()) this.#proposeExpiry();
    this.#planSchedules();
    const written = Math.max(this.#writtenVersion, this.#store.clusterVersion);
    if (written < this.clusterVersion && this.#proposals.queued === 0) {
      this.#proposeBatch([]);
    }
  }

  /**
   * Proposes the next occurrences of cron expressions. Proposing an occurrence again has no effect.
   */
  #planSchedules(): void {
    const occurrences = this.#store.unplannedSchedules(PLANS_PER_TICK_MAX)
      .map((one) => {
        try {
          return { ...one, atMs: nextOccurrence(one, one.afterMs) ?? 0 };
        } catch (error) {
          this.#out.log("warn", "a schedule has ended", { reason: `${error}` });
          return { ...one, atMs: 0 };
        }
      });
    if (occurrences.length === 0) return;
    this.proposeOwn({ type: "planSchedules", occurrences });
  }

  /**
   * Proposes a command of this node itself. `settle` also gets refusals. By default, it logs a
   * failure.
   */
  proposeOwn(
    request: Request,
    settle = (outcome: Result | Error): void => {
      if (!(outcome instanceof Error) && outcome.type !== "error") return;
      const reason = outcome.message;
      this.#out.log("warn", `${request.type} failed`, { reason });
    },
  ): void {
    try {
      const options = { caller: TRUSTED, writeId: null, timeoutMs: null };
      this.propose(request, { ...options, settle });
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      settle(error);
    }
  }

  /** Proposes to compact the history, so that all replicas drop the same versions. */
  #compactHistory(): void {
    if (this.#store.isRestoring) return;
    const { revision, compactRevision } = this.#store.state;
    const { timeMs } = this.#clock;
    const next = this.#compaction.next({ timeMs, revision, compactRevision });
    if (next === null) return;
    this.proposeOwn({
      type: "compact",
      revision: next,
      raise: false,
      isAutomatic: true,
    });
  }

  /** Drops applied entries from the log, but keeps some for followers that are behind. */
  #dropLog(): void {
    this.#disk.saveStoreState(this.#store.state);
    this.#disk.commitSoon();
    const unneeded = this.#logRetention.target(this.#disk, {
      progress: this.#core.progress(),
      entriesMax: this.#options.settings.catchUpEntries,
      isFull: this.#out.writeRefusal() !== null,
      tick: this.#ticks,
    });
    const target = Math.min(unneeded, this.#core.stableIndex);
    if (target < this.#core.firstIndex) return;
    this.#disk.dropEntries(target);
    this.#step({ type: "compacted", index: target });
  }

  #onRole({ role, term, leader }: Effect & { type: "role" }): void {
    this.#forwarded.clear();
    this.leadership.roleChanged();
    this.#compaction.reset();
    this.#logRetention.clear();
    this.#postponed = [];
    this.#hasIdentified = false;
    this.#writtenVersion = 0;
    // Followers repeat the writes that the last leader has lost once they see a commit of the new
    // term.
    if (role === "leader") this.#pacing.clientsWait();
    if (role === "leader") this.#out.log("info", "became leader", { term });
    else if (leader !== null) {
      this.#out.log("info", `follows ${leader}`, { term });
    } else this.#out.log("debug", `is ${role}`, { term });
  }
}

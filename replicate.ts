/**
 * Raft as a pure, synchronous state machine. `cluster/group/group.ts` passes inputs to
 * {@linkcode Replica.step} and performs the effects that it returns. It uses no I/O and no clock,
 * and all randomness comes from a seed, so the same inputs always produce the same effects.
 *
 * This module contains what all replicas do: terms, votes, roles and the follower's part. The
 * leader's part is in `replicate/leader.ts`. The algorithm is the one in the Raft paper and
 * Ongaro's thesis, with these refinements from etcd's raft: pre-vote, check-quorum, ignoring vote
 * requests while the leader is alive, and conflict hints in rejected appends. A follower whose
 * connection from the leader ends doesn't wait for the timeout.
 *
 * ```text
 *                timeout              majority            majority
 *   follower --------------> preCandidate --> candidate ----------> leader
 *      ^  ^--- lost, or another leader -+--------+                     |
 *      +---------- higher term, no contact to a majority, removed -----+
 * ```
 *
 * @module
 */

import { assert, DkvError, unreachable } from "./base/errors.ts";
import type {
  CoreMessage,
  Effect,
  Input,
  MessageBody,
  ReplicaOptions,
  Role,
} from "./replicate/effect.ts";
import { Election } from "./replicate/election.ts";
import { Leader, type MemberProgress } from "./replicate/leader.ts";
import { Log } from "./replicate/log.ts";
import {
  ConfigurationHistory,
  isVoter,
  membersOf,
} from "./replicate/members.ts";
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "./replicate/message.ts";
import { ForwardedReads } from "./replicate/read_index.ts";

type Received<T extends CoreMessage["type"]> = Extract<
  CoreMessage,
  { type: T }
>;

type Campaign = "preVote" | "election" | "transfer";

/** Bytes of the log to read at a time while scanning it for configuration entries on startup. */
const SCAN_BYTES_MAX = 1024 * 1024;

/**
 * The Raft state machine of one member. `Group` in `cluster/group/group.ts` adds the disk, the
 * network and the replicated state. The state of the core is in ordinary fields, so that the
 * exhaustive search can compare states as JSON. Hold a replica as `Readonly<Replica>`.
 */
export class Replica {
  readonly id: MemberId;
  readonly #options: ReplicaOptions;
  private readonly log: Readonly<Log>;
  private readonly history: ConfigurationHistory;
  private readonly forwardedReads = new ForwardedReads();
  term: Term;
  /** The candidate that this replica voted for in `term`. */
  private vote: MemberId | null;
  role: Role = "follower";
  /** The leader of `term`; null while unknown. */
  leader: MemberId | null = null;
  /** Set exactly while `role` is "leader". */
  private leading: Leader | null = null;
  private readonly election: Election;
  /** The hard state of the last persist effect. */
  private emittedHardState: HardState;
  /** True if a persist effect with a new term or vote has been emitted but isn't confirmed yet. */
  private isHardStatePending = false;
  /** The snapshot being installed. Until that is done, the log doesn't change. */
  private installing: SnapshotMeta | null = null;
  /** The effects of the current step. */
  #effects: Effect[] = [];
  /** What the last "role" effect reported. */
  private emittedRole: { role: Role; term: Term; leader: MemberId | null };

  constructor(options: ReplicaOptions) {
    checkOptions(options);
    const { storage, hardState } = options;
    this.id = options.id;
    this.#options = options;
    this.term = hardState.term;
    this.vote = hardState.vote;
    this.emittedHardState = hardState;
    this.log = new Log(storage, { ...options, commit: hardState.commit });
    assert(
      this.log.lastTerm <= hardState.term,
      `The log ends in term ${this.log.lastTerm}, but the hard state is at ${hardState.term}`,
    );
    this.history = new ConfigurationHistory({
      index: options.configurationIndex,
      configuration: options.configuration,
    });
    this.#scanConfigurations(options.configurationIndex + 1);
    this.history.committed(this.log.commit);
    const { id, seed, electionTicksMin: ticksMin } = options;
    this.election = new Election({ id, seed, ticksMin });
    this.emittedRole = { role: "follower", term: this.term, leader: null };
  }

  get commit(): Index {
    return this.log.commit;
  }
  get applied(): Index {
    return this.log.applied;
  }
  get firstIndex(): Index {
    return this.log.firstIndex;
  }
  get lastIndex(): Index {
    return this.log.lastIndex;
  }
  /** Everything up to here is durable on this replica. */
  get stableIndex(): Index {
    return this.log.stable;
  }
  /** The configuration in effect: the last one in the log, committed or not. */
  get configuration(): Configuration {
    return this.history.latest.configuration;
  }
  /** The newest round of reads, if this replica leads. */
  get readRound(): number {
    return this.leading?.readRound ?? 0;
  }
  /** True if a thrifty flush has left out entries or a round of reads. */
  get isWithholding(): boolean {
    return this.leading?.isWithholding ?? false;
  }
  /** The term of an entry that is committed and still in the log; otherwise null. */
  committedTerm(index: Index): Term | null {
    return index <= this.log.commit ? this.log.term(index) : null;
  }
  /** True if this replica leads and no leadership transfer is in progress. */
  get canPropose(): boolean {
    return this.leading !== null && !this.leading.isTransferring;
  }
  /**
   * True if an acknowledgement of `index` has no consequences: its sender has the whole log, and
   * the whole log is committed.
   */
  canDeferAck(index: Index): boolean {
    const { commit, lastIndex } = this.log;
    return this.canPropose && index === lastIndex && commit === lastIndex;
  }
  /**
   * True if this replica leads and has committed an entry of its term, so its commit index covers
   * everything that was ever committed.
   */
  get hasCommittedInTerm(): boolean {
    return this.leading?.hasCommittedInTerm ?? false;
  }

  /**
   * What the leader knows about each member, for status reports; empty unless this replica leads.
   */
  progress(): Map<MemberId, MemberProgress> {
    return this.leading?.progress() ?? new Map();
  }

  /** Processes one input. The caller must perform the returned effects in order. */
  step(input: Input): Effect[] {
    this.#effects = [];
    this.#handle(input);
    if (this.leading?.hasResigned) this.#becomeFollower(this.term, null);
    this.#persist();
    this.#emitRole();
    this.#apply();
    return this.#effects;
  }

  /** Throws if an invariant is broken. For tests. */
  assertInvariants(): void {
    this.log.assertInvariants();
    this.leading?.assertInvariants();
    assert(
      (this.role === "leader") === (this.leading !== null),
      `Role ${this.role} with${this.leading ? "" : "out"} leader state`,
    );
    assert(
      (this.role === "leader") === (this.leader === this.id),
      `Role ${this.role}, but the leader is ${this.leader}`,
    );
    assert(
      this.log.lastTerm <= this.term,
      `The log ends in term ${this.log.lastTerm}, after the current term ${this.term}`,
    );
    assert(
      this.history.latest.index <= this.log.lastIndex,
      `Configuration at ${this.history.latest.index} is beyond the log`,
    );
  }

  #handle(input: Input): void {
    switch (input.type) {
      case "tick":
        return this.#tick();
      case "message":
        return this.#receive(input.message);
      case "propose":
        return this.#propose(input.data);
      case "read":
        return this.#read(input.id);
      case "flush":
        return this.leading?.flush(input);
      case "persisted":
        return this.#persisted(input);
      case "applied":
        return this.log.appliedTo(input.index);
      case "compacted":
        return this.log.compactedTo(input.index);
      case "configure":
        return this.#configure(input);
      case "transfer":
        return this.#transfer(input.target);
      case "campaign":
        return this.#campaign("preVote");
      case "unreachable":
        return this.leading?.unreachable(input.member);
      case "disconnected":
        return this.#disconnected(input.member);
      case "snapshotSent":
        return this.leading?.snapshotSent(input.member, input);
      case "snapshotInstalled":
        return this.#snapshotInstalled(input.meta);
      default:
        return unreachable(input);
    }
  }

  // Inputs from the group.

  #tick(): void {
    const { electionTicksMin } = this.#options;
    for (const id of this.forwardedReads.tick(electionTicksMin)) {
      this.#emit({ type: "readLost", id });
    }
    if (this.leading !== null) return this.leading.tick();
    if (this.election.tick()) this.#campaign("preVote");
  }

  /**
   * Only the timing differs from a timeout: followers that still hear the leader ignore the
   * pre-vote.
   */
  #disconnected(member: MemberId): void {
    if (this.role !== "follower" || member !== this.leader) return;
    this.#becomeFollower(this.term, null);
    this.#campaign("preVote");
    this.election.isEarly = true;
  }

  #propose(data: Uint8Array): void {
    const reason = this.leading === null
      ? "NOT_LEADER"
      : this.leading.propose(data);
    if (reason !== null) this.#emit({ type: "refused", reason });
  }

  #read(id: number): void {
    if (this.leading !== null) return this.leading.read({ from: null, id });
    if (this.leader === null || !this.forwardedReads.add(id)) {
      return this.#emit({ type: "readLost", id });
    }
    this.#send(this.leader, { type: "readIndex", id });
  }

  #persisted(position: { term: Term; index: Index }): void {
    if (this.log.persisted(position)) {
      this.isHardStatePending = false;
      // A replica's own vote counts once it is durable, like any other.
      if (this.role === "candidate" && !this.election.hasVoteFrom(this.id)) {
        this.#countVote(this.id, true);
      }
    }
    this.leading?.maybeCommit();
  }

  #configure(input: Extract<Input, { type: "configure" }>): void {
    const type = "configureRefused";
    if (this.leading === null) {
      const message = `${this.id} is not the leader`;
      return this.#emit({ type, code: "NOT_LEADER", message });
    }
    const busy = this.leading.busyWith(input.change);
    if (busy !== null) {
      const message = `Membership change refused: ${busy}`;
      return this.#emit({ type, code: "BUSY", message });
    }
    try {
      this.leading.configure(input.change);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#emit({ type, code: "MEMBERSHIP_REFUSED", message: error.message });
    }
  }

  #transfer(target: MemberId | null): void {
    if (this.leading !== null) return this.leading.transfer(target);
    if (this.leader === null) return;
    this.#send(this.leader, {
      type: "transferLeadership",
      target: target ?? undefined,
    });
  }

  #snapshotInstalled(meta: SnapshotMeta): void {
    assert(
      this.installing?.index === meta.index,
      `Installed snapshot ${meta.index}, expected ${this.installing?.index}`,
    );
    this.installing = null;
    this.log.reset(meta);
    const { index, configuration } = meta;
    this.history.reset({ index, configuration });
    this.#emit({ type: "configuration", configuration, index });
    // The snapshot has replaced the state file, and the new file must contain this replica's term
    // and vote.
    const hardState = this.emittedHardState = this.#hardState;
    this.isHardStatePending = true;
    this.#emit({ type: "persist", hardState, truncateFrom: null, entries: [] });
    if (this.leader === null) return;
    this.#sendWhenDurable(this.leader, { type: "appendReply", index });
  }

  // Messages.

  #receive(message: CoreMessage): void {
    assert(
      message.to === this.id,
      () => `${this.id} received a message for ${message.to}`,
    );
    if (!this.#checkTerm(message)) return;
    const { from } = message;
    switch (message.type) {
      case "append":
        this.#follow(from);
        return this.#onAppend(message);
      case "heartbeat":
        this.#follow(from);
        return this.#onHeartbeat(message);
      case "snapshot":
        this.#follow(from);
        return this.#onSnapshot(message);
      case "appendReply":
        return this.leading?.appendReply(from, message.index);
      case "appendReject":
        return this.leading?.appendReject(from, message);
      case "heartbeatReply":
        return this.leading?.heartbeatReply(from, message.readRound);
      case "vote":
        return this.#onVote(message);
      case "voteReply":
        return this.#onVoteReply(message);
      case "timeoutNow":
        if (this.leading === null) this.#campaign("transfer");
        return;
      case "readIndex":
        if (this.leading) return this.leading.read({ from, id: message.id });
        return this.#send(from, { type: "readIndexReply", id: message.id });
      case "readIndexReply":
        return this.#onReadIndexReply(message);
      case "transferLeadership":
        return this.leading?.transfer(message.target ?? null);
      default:
        return unreachable(message);
    }
  }

  /**
   * Compares the message's term with this replica's (Raft paper, 5.1); false if the message needs
   * no further processing.
   */
  #checkTerm(message: CoreMessage): boolean {
    if (message.term < this.term) {
      this.#rejectOldTerm(message);
      return false;
    }
    if (message.term === this.term) return true;
    if (message.type === "vote") {
      // Ignore vote requests while the leader is alive (Raft thesis, 4.2.3).
      if (this.#hasLiveLeader && !message.transfer) return false;
      if (message.preVote) return true; // A pre-vote changes no state.
    }
    // A granted pre-vote has the term in which this replica would campaign.
    if (message.type === "voteReply" && message.preVote && message.granted) {
      return true;
    }
    this.#becomeFollower(
      message.term,
      isFromLeader(message) ? message.from : null,
    );
    return true;
  }

  /**
   * Replies with the newer term. Without that reply, a leader of an old term wouldn't step down
   * even though this replica rejects its appends, and a candidate of an old term would repeat its
   * request forever.
   */
  #rejectOldTerm(message: CoreMessage): void {
    const { from, type } = message;
    if (isFromLeader(message)) {
      this.#sendWhenDurable(from, { type: "appendReply", index: 0 });
    } else if (type === "vote") {
      const { preVote } = message;
      const reply = { type: "voteReply", preVote, granted: false } as const;
      this.#sendWhenDurable(from, reply);
    }
  }

  /** Accepts the sender as the leader of this term. */
  #follow(leader: MemberId): void {
    assert(
      this.leader === null || this.leader === leader,
      () => `Two leaders in term ${this.term}: ${this.leader} and ${leader}`,
    );
    if (this.role !== "follower" || this.leader === null) {
      this.#becomeFollower(this.term, leader);
    }
    this.election.restartTimer();
  }

  #onAppend(message: Received<"append">): void {
    if (this.installing !== null) return;
    const { from, previousIndex, previousTerm, entries } = message;
    if (previousIndex < this.log.commit) {
      const index = this.log.commit;
      return this.#sendWhenDurable(from, { type: "appendReply", index }, index);
    }
    const previous = { index: previousIndex, term: previousTerm };
    if (!this.log.has(previous)) {
      const hint = this.log.findConflictByTerm(previous);
      return this.#sendWhenDurable(from, {
        type: "appendReject",
        index: previousIndex,
        hintIndex: hint.index,
        hintTerm: hint.term,
        lastIndex: this.log.lastIndex,
      });
    }
    this.#appendAll(entries.slice(this.log.findConflict(entries)));
    // Entries after `verified` may come from another leader, so they must not be committed yet.
    const verified = previousIndex + entries.length;
    this.#commitTo(Math.min(message.commit, verified));
    const reply = { type: "appendReply", index: verified } as const;
    this.#sendWhenDurable(from, reply, verified);
  }

  #onHeartbeat(message: Received<"heartbeat">): void {
    // The leader sends at most the index that this replica has acknowledged to it, so the log is
    // verified up to that index.
    if (this.installing === null) this.#commitTo(message.commit);
    const { readRound } = message;
    this.#sendWhenDurable(message.from, { type: "heartbeatReply", readRound });
  }

  #onSnapshot({ from, term, meta }: Received<"snapshot">): void {
    if (this.installing !== null || meta.term > term) return;
    if (meta.index > this.log.commit && !this.log.has(meta)) {
      this.installing = meta;
      return this.#emit({ type: "installSnapshot", meta });
    }
    // The snapshot contains nothing new, but it proves that everything up to its index is
    // committed.
    this.#commitTo(meta.index);
    const index = this.log.commit;
    this.#sendWhenDurable(from, { type: "appendReply", index }, index);
  }

  /**
   * Does not check whether the candidate or this replica is a voter: this replica's configuration
   * may be out of date, and refusing could leave the cluster without a leader (Raft thesis, 4.1).
   */
  #onVote(message: Received<"vote">): void {
    const { from, preVote, lastIndex, lastTerm } = message;
    if (preVote && this.role === "preCandidate" && this.election.isEarly) {
      // All followers lose the connection at the same moment, and would split the votes. So only
      // the best one goes on. It asks again, since the rival may have heard the leader until now.
      if (this.#outranks(message)) return this.#requestVote(from, "preVote");
      this.#becomeFollower(this.term, null);
    }
    const isFree = this.vote === from ||
      (this.vote === null && this.leader === null) ||
      (preVote && message.term > this.term);
    const granted = isFree &&
      this.log.isUpToDate({ index: lastIndex, term: lastTerm });
    if (granted && !preVote) {
      this.vote = from;
      this.election.restartTimer();
    }
    const body = { type: "voteReply", preVote, granted } as const;
    this.#sendWhenDurable(from, body, 0, granted ? message.term : this.term);
  }

  /** True if this replica has a newer log than the candidate, or the same log and a lower id. */
  #outranks({ from, lastIndex, lastTerm }: Received<"vote">): boolean {
    const log = this.log;
    return lastIndex === log.lastIndex && lastTerm === log.lastTerm
      ? this.id < from
      : !log.isUpToDate({ index: lastIndex, term: lastTerm });
  }

  #onVoteReply(message: Received<"voteReply">): void {
    const { from, preVote, granted } = message;
    if (this.role !== (preVote ? "preCandidate" : "candidate")) return;
    const term = this.term + (preVote && granted ? 1 : 0);
    if (message.term === term) this.#countVote(from, granted);
  }

  #onReadIndexReply({ id, index }: Received<"readIndexReply">): void {
    if (!this.forwardedReads.take(id)) return;
    if (index === undefined) this.#emit({ type: "readLost", id });
    else this.#emit({ type: "readReady", id, index });
  }

  // Roles.

  get #hasLiveLeader(): boolean {
    return this.leader !== null && this.election.isWithinMinimumTimeout;
  }

  #becomeFollower(term: Term, leader: MemberId | null): void {
    this.#changeRole("follower", { term, leader });
  }

  /** Ends the old role and its pending reads, then takes the new role. */
  #changeRole(
    role: Role,
    { term, leader }: { term: Term; leader: MemberId | null },
  ): void {
    assert(
      term >= this.term,
      `Term ${term} is below the current term ${this.term}`,
    );
    if (this.leading !== null) {
      this.leading.end();
      this.leading = null;
    }
    for (const id of this.forwardedReads.takeAll()) {
      this.#emit({ type: "readLost", id });
    }
    if (term > this.term) {
      this.term = term;
      this.vote = null;
    }
    this.role = role;
    this.leader = leader;
    this.election.reset();
  }

  /**
   * Requests votes if this replica may lead. Unlike in etcd's raft, configuration entries don't
   * have to be applied first, because the last one in the log is in effect.
   */
  #campaign(kind: Campaign): void {
    if (this.role === "leader" || this.installing !== null) return;
    if (!this.history.mayCampaign(this.id)) {
      // Forget a silent leader anyway. Otherwise, this replica would keep refusing to vote for its
      // successor.
      if (this.leader !== null && !this.#hasLiveLeader) {
        this.#becomeFollower(this.term, null);
      }
      return;
    }
    const preVote = kind === "preVote";
    const term = this.term + 1;
    if (preVote) {
      this.#changeRole("preCandidate", { term: this.term, leader: null });
    } else {
      this.#changeRole("candidate", { term, leader: null });
      this.vote = this.id;
    }
    for (const to of membersOf(this.configuration)) {
      if (to === this.id || !isVoter(this.configuration, to)) continue;
      this.#requestVote(to, kind);
    }
    // This replica's pre-vote counts immediately, since it needn't be durable. Its vote counts once
    // it is durable.
    if (preVote) this.#countVote(this.id, true);
  }

  #requestVote(to: MemberId, kind: Campaign): void {
    const { lastIndex, lastTerm } = this.log;
    const preVote = kind === "preVote", transfer = kind === "transfer";
    const body = { preVote, lastIndex, lastTerm, transfer };
    const term = this.term + (preVote ? 1 : 0);
    // Don't send the request before this replica's vote and log are durable. Otherwise, it could
    // vote for another candidate in the same term after a crash, or campaign with a shorter log.
    this.#sendWhenDurable(to, { type: "vote", ...body }, lastIndex, term);
  }

  #countVote(from: MemberId, granted: boolean): void {
    const { configuration } = this;
    const result = this.election.countVote(from, { granted, configuration });
    if (result === "pending") return;
    if (result === "lost") return this.#becomeFollower(this.term, null);
    if (this.role === "preCandidate") return this.#campaign("election");
    this.#becomeLeader();
  }

  #becomeLeader(): void {
    this.#changeRole("leader", { term: this.term, leader: this.id });
    this.leading = new Leader({
      id: this.id,
      log: this.log,
      history: this.history,
      append: (payload) => {
        const index = this.log.lastIndex + 1;
        this.#appendAll([{ index, term: this.term, ...payload }]);
        return index;
      },
      commitTo: (index) => this.#commitTo(index),
      send: (to, body) => this.#send(to, body),
      emit: (effect) => this.#emit(effect),
    }, this.#options);
  }

  // The log.

  /** Appends entries, replacing conflicting ones, and updates the configuration in effect. */
  #appendAll(entries: readonly Entry[]): void {
    const from = entries[0]?.index;
    if (from === undefined) return;
    const isRolledBack = this.history.truncate(from);
    this.log.append(entries);
    if (!this.#pushConfigurations(entries) && !isRolledBack) return;
    this.#emit({ type: "configuration", ...this.history.latest });
    this.leading?.configurationChanged();
  }

  /** Adds the configurations among these entries to the history; false if there are none. */
  #pushConfigurations(entries: readonly Entry[]): boolean {
    const { latest } = this.history;
    for (const entry of entries) {
      if (entry.type !== "configuration") continue;
      const { index, configuration } = entry;
      this.history.push({ index, configuration });
    }
    return this.history.latest !== latest;
  }

  #commitTo(index: Index): boolean {
    if (!this.log.commitTo(index)) return false;
    this.history.committed(index);
    return true;
  }

  #scanConfigurations(from: Index): void {
    const log = this.log;
    let next = Math.max(from, log.firstIndex);
    while (next <= log.lastIndex) {
      const entries = log.entries(next, log.lastIndex + 1, SCAN_BYTES_MAX);
      this.#pushConfigurations(entries);
      next += entries.length;
    }
  }

  // Effects.

  #emit(effect: Effect): void {
    this.#effects.push(effect);
  }

  #send(to: MemberId, body: MessageBody, term = this.term): void {
    this.#emit({ type: "send", message: this.#messageTo(to, body, term) });
  }

  /**
   * Sends a message that must still hold after a crash. It is sent once the term, the vote and the
   * log up to `index` are durable (Raft paper, figure 2).
   */
  #sendWhenDurable(
    to: MemberId,
    body: MessageBody,
    index = 0,
    term = this.term,
  ): void {
    const mustWait = this.isHardStatePending || index > this.log.stable ||
      this.term !== this.emittedHardState.term ||
      this.vote !== this.emittedHardState.vote;
    const message = this.#messageTo(to, body, term);
    this.#emit({ type: mustWait ? "sendAfterPersist" : "send", message });
  }

  #messageTo(to: MemberId, body: MessageBody, term: Term): Message {
    // Not a spread, which is slow for objects of many shapes.
    return Object.assign({ from: this.id, to, term }, body) as Message;
  }

  get #hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.commit };
  }

  /**
   * Emits one effect for the hard state and the entries, so that no entry becomes durable before
   * its term.
   */
  #persist(): void {
    const unwritten = this.log.takeUnwritten();
    const hardState = this.#hardState;
    const { term, vote, commit } = this.emittedHardState;
    const isPromise = hardState.term !== term || hardState.vote !== vote;
    if (unwritten === null && !isPromise) return;
    const isChanged = isPromise || hardState.commit !== commit;
    if (isChanged) this.emittedHardState = hardState;
    if (isPromise) this.isHardStatePending = true;
    // First, because the other effects of this step may depend on it.
    this.#effects.unshift({
      type: "persist",
      hardState: isChanged ? hardState : null,
      truncateFrom: unwritten?.truncateFrom ?? null,
      entries: unwritten?.entries ?? [],
    });
  }

  #emitRole(): void {
    const now = { role: this.role, term: this.term, leader: this.leader };
    const { role, term, leader } = this.emittedRole;
    if (now.role === role && now.term === term && now.leader === leader) return;
    this.emittedRole = now;
    this.#emit({ type: "role", ...now });
  }

  #apply(): void {
    if (this.installing !== null) return;
    const entries = this.log.takeCommitted(this.#options.applyBytesMax);
    if (entries.length > 0) this.#emit({ type: "apply", entries });
  }
}

function isFromLeader({ type }: CoreMessage): boolean {
  return type === "append" || type === "heartbeat" || type === "snapshot";
}

function checkOptions(options: ReplicaOptions): void {
  const { electionTicksMin, heartbeatTicks } = options;
  assert(heartbeatTicks >= 1, `heartbeatTicks is ${heartbeatTicks}`);
  assert(
    electionTicksMin > heartbeatTicks,
    `electionTicksMin ${electionTicksMin} is not above heartbeatTicks ${heartbeatTicks}`,
  );
  for (const [name, value] of Object.entries(options)) {
    if (name.endsWith("Max")) assert(value > 0, `${name} is ${value}`);
  }
}

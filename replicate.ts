/**
 * Raft as a pure, synchronous state machine, the _core_. Its group (`cluster/group/group.ts`)
 * passes inputs to {@linkcode Replica.step}, and performs the effects that the core returns. The
 * core uses no I/O and no clock, and all randomness comes from a seed, so the same inputs always
 * produce the same effects.
 *
 * This module compares terms, holds elections and changes roles. It passes the replication of the
 * log on to `replicate/leader.ts` and `replicate/follower.ts`.
 *
 * A put comes in as a proposal. The leader appends it to its log, and returns effects: write the
 * entry to the journal, and send it to the followers. Once a majority has reported the entry as
 * durable, a further effect tells the group to apply the entry to its store (`store.ts`).
 *
 * The algorithm is Raft as in Diego Ongaro's thesis, "Consensus: Bridging Theory and Practice"
 * (2014), with these refinements from etcd's raft: pre-vote, check-quorum, ignoring vote requests
 * while the leader is alive, and conflict hints in rejected appends. In addition, a follower whose
 * connection from the leader ends campaigns without waiting for the timeout.
 *
 * @module
 */

import { assert, DkvError, unreachable } from "./base/errors.ts";
import type {
  CoreMessage,
  Effect,
  Input,
  Received,
  ReplicaOptions,
  Role,
} from "./replicate/effect.ts";
import { Election } from "./replicate/election.ts";
import { Follower } from "./replicate/follower.ts";
import { Leader } from "./replicate/leader.ts";
import { Log } from "./replicate/log.ts";
import { LogWriter } from "./replicate/log_writer.ts";
import {
  ConfigurationHistory,
  isVoter,
  membersOf,
} from "./replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Term,
} from "./replicate/message.ts";
import { Outbox } from "./replicate/outbox.ts";
import { ForwardedReads } from "./replicate/read_index.ts";
import type { MemberProgress, ReplicaStatus } from "./replicate/status.ts";
import { TermAndVote } from "./replicate/term_and_vote.ts";

/**
 * The kinds of requests for votes:
 *
 * - `preVote` asks whether this replica could win, without raising any term. Without it, a replica
 *   that was cut off would return with a higher term and depose a healthy leader (Raft thesis,
 *   9.6).
 * - `election` asks for real votes in a new term, after a majority has granted the pre-vote.
 * - `transfer` is an election that the leader has asked for. It skips the pre-vote, and replicas
 *   vote although they still hear that leader (Raft thesis, 3.10).
 */
type Campaign = "preVote" | "election" | "transfer";

/**
 * A follower waits this many election timeouts for a read index. The answer takes two round trips,
 * each of which may last nearly one timeout in a cluster that works.
 */
const READ_TIMEOUTS_MAX = 3;

/**
 * The Raft state machine of one member. `Group` in `cluster/group/group.ts` adds the disk, the
 * network and the replicated state. Only the group calls {@linkcode step}; all other code gets the
 * replica as a {@linkcode ReplicaStatus}, which describes the getters.
 *
 * ```text
 *                timeout              majority            majority
 *   follower --------------> preCandidate --> candidate ----------> leader
 *      ^  ^--- lost, or another leader -+--------+                     |
 *      +---------- higher term, no contact to a majority, removed -----+
 * ```
 *
 * A follower that still gets heartbeats ignores a campaign, so one broken link causes no election.
 * A frozen or unplugged leader closes no connection, and is replaced only after the timeout.
 */
export class Replica implements ReplicaStatus {
  readonly #options: ReplicaOptions;
  readonly #termAndVote: TermAndVote;
  readonly #log: Log;
  readonly #history: ConfigurationHistory;
  readonly #writer: LogWriter;
  readonly #outbox: Outbox;
  readonly #election: Election;
  readonly #follower: Follower;
  readonly #forwardedReads = new ForwardedReads();
  #role: Role = "follower";
  /** The leader of the current term; null while unknown. A term never has two leaders. */
  #leader: MemberId | null = null;
  /** The leader's part. It exists exactly while the role is "leader". */
  #leading: Leader | null = null;
  /** What the last "role" effect reported, so that the next effect is emitted only for a change. */
  #emittedRole: { role: Role; term: Term; leader: MemberId | null };

  /** Continues from the state on disk, always as a follower that knows no leader. */
  constructor(options: ReplicaOptions) {
    checkOptions(options);
    const { id, storage, hardState, seed, electionTicksMin: ticksMin } =
      options;
    const termAndVote = new TermAndVote(hardState);
    const log = new Log(storage, { ...options, commit: hardState.commit });
    assert(
      log.lastTerm <= hardState.term,
      `The log ends in term ${log.lastTerm}, but the hard state is at ${hardState.term}`,
    );
    const history = new ConfigurationHistory({
      index: options.configurationIndex,
      configuration: options.configuration,
    });
    const outbox = new Outbox({ id, termAndVote, log });
    const writer = new LogWriter({ log, history, outbox });
    this.#options = options;
    this.#termAndVote = termAndVote;
    this.#log = log;
    this.#history = history;
    this.#writer = writer;
    this.#outbox = outbox;
    this.#election = new Election({ id, seed, ticksMin });
    this.#follower = new Follower({ log, writer, termAndVote, outbox });
    this.#emittedRole = { role: "follower", term: this.term, leader: null };
  }

  get id(): MemberId {
    return this.#options.id;
  }
  get role(): Role {
    return this.#role;
  }
  get term(): Term {
    return this.#termAndVote.term;
  }
  get leader(): MemberId | null {
    return this.#leader;
  }
  get commit(): Index {
    return this.#log.commit;
  }
  get applied(): Index {
    return this.#log.applied;
  }
  get firstIndex(): Index {
    return this.#log.firstIndex;
  }
  get lastIndex(): Index {
    return this.#log.lastIndex;
  }
  get stableIndex(): Index {
    return this.#log.stable;
  }
  get configuration(): Configuration {
    return this.#history.latest.configuration;
  }
  get readRound(): number {
    return this.#leading?.readRound ?? 0;
  }
  get ticksUntilDue(): number {
    return this.#leading?.ticksUntilHeartbeat ?? this.#election.ticksLeft;
  }
  get canPropose(): boolean {
    return this.#leading !== null && !this.#leading.isTransferring;
  }
  get hasCommittedInTerm(): boolean {
    return this.#leading?.hasCommittedInTerm ?? false;
  }
  committedTerm(index: Index): Term | null {
    return index <= this.#log.commit ? this.#log.term(index) : null;
  }
  canDeferAck(index: Index): boolean {
    const { commit, lastIndex } = this.#log;
    return this.canPropose && index === lastIndex && commit === lastIndex;
  }
  progress(): Map<MemberId, MemberProgress> {
    return this.#leading?.progress() ?? new Map();
  }

  /** Processes one input. The caller must perform the returned effects in order. */
  step(input: Input): Effect[] {
    const effects = this.#outbox.begin();
    this.#handle(input);
    if (this.#leading?.hasResigned) this.#becomeFollower(this.term, null);
    this.#persist();
    this.#emitRole();
    this.#apply();
    return effects;
  }

  /**
   * A copy of the replica's state as plain data, by which the exhaustive search in `tests/explore/`
   * recognizes a state that it has visited. If a field were missing, the search would skip states.
   * So a test requires every field of the core to be in the `dump` of its class, or to be listed
   * there as having no influence.
   */
  dump() {
    return {
      termAndVote: this.#termAndVote.dump(),
      log: this.#log.dump(),
      history: this.#history.dump(),
      election: this.#election.dump(),
      follower: this.#follower.dump(),
      forwardedReads: this.#forwardedReads.dump(),
      role: this.#role,
      leader: this.#leader,
      leading: this.#leading?.dump() ?? null,
      emittedRole: { ...this.#emittedRole },
    };
  }

  assertInvariants(): void {
    this.#log.assertInvariants();
    this.#leading?.assertInvariants();
    assert(
      (this.#role === "leader") === (this.#leading !== null),
      `Role ${this.#role} with${this.#leading ? "" : "out"} leader state`,
    );
    assert(
      (this.#role === "leader") === (this.#leader === this.id),
      `Role ${this.#role}, but the leader is ${this.#leader}`,
    );
    assert(
      this.#log.lastTerm <= this.term,
      `The log ends in term ${this.#log.lastTerm}, after the current term ${this.term}`,
    );
    assert(
      this.#history.latest.index <= this.#log.lastIndex,
      `Configuration at ${this.#history.latest.index} is beyond the log`,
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
        return this.#leading?.flush(input);
      case "persisted":
        return this.#persisted(input);
      case "applied":
        return this.#log.appliedTo(input.index);
      case "compacted":
        return this.#log.compactedTo(input.index);
      case "configure":
        return this.#configure(input);
      case "transfer":
        return this.#transfer(input.target);
      case "campaign":
        return this.#campaign("preVote");
      case "unreachable":
        return this.#leading?.unreachable(input.member);
      case "delayed":
        return this.#delayed(input.member);
      case "disconnected":
        return this.#disconnected(input.member);
      case "snapshotSent":
        return this.#leading?.snapshotSent(input.member, input);
      case "snapshotInstalled":
        return this.#follower.snapshotInstalled(input.meta, this.#leader);
      default:
        return unreachable(input);
    }
  }

  // Inputs from the group.

  #tick(): void {
    const readTicksMax = READ_TIMEOUTS_MAX * this.#options.electionTicksMin;
    for (const id of this.#forwardedReads.tick(readTicksMax)) {
      this.#outbox.emit({ type: "readLost", id });
    }
    if (this.#leading !== null) return this.#leading.tick();
    // The timeout of an election grows while this replica waits for its disk: see `election.ts`.
    const isElecting = this.#leader === null && this.#role !== "preCandidate";
    if (isElecting && !this.#termAndVote.isDurable) {
      this.#election.noteWaitForDisk();
    }
    if (this.#election.tick()) this.#campaign("preVote");
  }

  /**
   * The connection from the leader has ended, so its process has probably died: campaigns without
   * waiting for the election timeout. If the leader is alive after all, the followers that still
   * hear it ignore the pre-vote, and nothing changes.
   */
  #disconnected(member: MemberId): void {
    if (this.#role !== "follower" || member !== this.#leader) return;
    this.#becomeFollower(this.term, null);
    this.#campaign("preVote");
    this.#election.markEarly();
  }

  /** A member's messages are late, but its node is running: waits longer for that member. */
  #delayed(member: MemberId): void {
    if (this.#leading !== null) return this.#leading.delayed(member);
    if (member !== this.#leader) return;
    this.#election.excuseLeader();
    this.#forwardedReads.excuse(this.#options.electionTicksMin);
  }

  #propose(data: Uint8Array): void {
    const reason = this.#leading === null
      ? "NOT_LEADER"
      : this.#leading.propose(data);
    if (reason !== null) this.#outbox.emit({ type: "refused", reason });
  }

  #read(id: number): void {
    if (this.#leading !== null) return this.#leading.read({ from: null, id });
    if (this.#leader === null || !this.#forwardedReads.add(id)) {
      return this.#outbox.emit({ type: "readLost", id });
    }
    this.#outbox.send(this.#leader, { type: "readIndex", id });
  }

  #persisted(position: { term: Term; index: Index }): void {
    if (this.#log.persisted(position)) {
      this.#termAndVote.persisted();
      // A candidate counts its own vote only once that vote is durable, as it does all other votes.
      if (this.#role === "candidate" && !this.#election.hasVoteFrom(this.id)) {
        this.#countVote(this.id, true);
      }
    }
    this.#leading?.maybeCommit();
  }

  #configure(input: Extract<Input, { type: "configure" }>): void {
    const type = "configureRefused";
    if (this.#leading === null) {
      const message = `${this.id} is not the leader`;
      return this.#outbox.emit({ type, code: "NOT_LEADER", message });
    }
    const busy = this.#leading.busyWith(input.change);
    if (busy !== null) {
      const message = `Membership change refused: ${busy}`;
      return this.#outbox.emit({ type, code: "BUSY", message });
    }
    try {
      this.#leading.configure(input.change);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#outbox.emit({
        type,
        code: "MEMBERSHIP_REFUSED",
        message: error.message,
      });
    }
  }

  #transfer(target: MemberId | null): void {
    if (this.#leading !== null) return this.#leading.transfer(target);
    if (this.#leader === null) return;
    this.#outbox.send(this.#leader, {
      type: "transferLeadership",
      target: target ?? undefined,
    });
  }

  // Messages.

  #receive(message: CoreMessage): void {
    assert(
      message.to === this.id,
      () => `${this.id} received a message for ${message.to}`,
    );
    if (message.type === "snapshot") return this.#onSnapshot(message);
    if (!this.#checkTerm(message)) return;
    const { from } = message;
    switch (message.type) {
      case "append":
        this.#follow(from);
        return this.#follower.append(message);
      case "heartbeat":
        this.#follow(from);
        return this.#follower.heartbeat(message);
      case "appendReply":
        return this.#leading?.appendReply(from, message.index);
      case "appendReject":
        return this.#leading?.appendReject(from, message);
      case "heartbeatReply":
        return this.#leading?.heartbeatReply(from, message.readRound);
      case "vote":
        return this.#onVote(message);
      case "voteReply":
        return this.#onVoteReply(message);
      case "timeoutNow":
        if (this.#leading === null) this.#campaign("transfer");
        return;
      case "readIndex":
        if (this.#leading) return this.#leading.read({ from, id: message.id });
        return this.#outbox.send(from, {
          type: "readIndexReply",
          id: message.id,
        });
      case "readIndexReply":
        return this.#onReadIndexReply(message);
      case "transferLeadership":
        return this.#leading?.transfer(message.target ?? null);
      default:
        return unreachable(message);
    }
  }

  /**
   * Compares the term of a message with this replica's term (Raft thesis, 3.3). A higher term makes
   * this replica a follower, and a lower term is rejected. Returns false if the message needs no
   * further processing.
   */
  #checkTerm(message: CoreMessage): boolean {
    if (message.term < this.term) {
      this.#rejectOldTerm(message);
      return false;
    }
    if (message.term === this.term) return true;
    if (message.type === "vote") {
      // Ignore vote requests while the leader is alive. Otherwise, a removed member, which gets no
      // more heartbeats, could depose the leader again and again (Raft thesis, 4.2.3).
      // A leader that asks for votes itself has stepped down, although its node is alive.
      const isLed = this.#hasLiveLeader && message.from !== this.#leader;
      if (isLed && !message.transfer) return false;
      if (message.preVote) return true; // A pre-vote changes no state.
    }
    // A granted pre-vote carries the term in which this replica would campaign. Nobody is in that
    // term yet, so this replica needn't step down.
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
   * Tells the sender of an outdated message the current term. Without that reply, a leader of an
   * old term would keep sending appends instead of stepping down, and a candidate of an old term
   * would repeat its request forever.
   */
  #rejectOldTerm(message: CoreMessage): void {
    const { from, type } = message;
    if (isFromLeader(message)) {
      this.#outbox.sendWhenDurable(from, { type: "appendReply", index: 0 });
    } else if (type === "vote") {
      const { preVote } = message;
      const reply = { type: "voteReply", preVote, granted: false } as const;
      this.#outbox.sendWhenDurable(from, reply);
    }
  }

  /**
   * A snapshot has only committed entries, so it is valid from any replica and any term. But the
   * receiver must reach the sender's term first: only the leaders from that term on are sure to
   * have these entries, which the receiver will acknowledge.
   */
  #onSnapshot({ term, meta }: Received<"snapshot">): void {
    if (term > this.term) this.#becomeFollower(term, null);
    // A valid sender's term is never below the term of the snapshot's last entry, `meta.term`.
    if (this.#role === "leader" || meta.term > term) return;
    if (this.#role !== "follower") this.#becomeFollower(this.term, null);
    this.#follower.snapshot(meta, this.#leader);
  }

  /** Accepts the sender as the leader of this term. */
  #follow(leader: MemberId): void {
    assert(
      this.#leader === null || this.#leader === leader,
      () => `Two leaders in term ${this.term}: ${this.#leader} and ${leader}`,
    );
    if (this.#role !== "follower" || this.#leader === null) {
      this.#becomeFollower(this.term, leader);
    }
    this.#election.restartTimer();
  }

  /**
   * Grants at most one vote in each term, and only to a candidate whose log is at least as
   * up-to-date as this log. So every leader has all committed entries (Raft thesis, 3.6.1).
   *
   * It doesn't matter whether the candidate or this replica is a voter: this replica's
   * configuration may be out of date, and refusing could leave the cluster without a leader (Raft
   * thesis, 4.1).
   */
  #onVote(message: Received<"vote">): void {
    const { from, preVote, lastIndex, lastTerm } = message;
    if (preVote && this.#role === "preCandidate" && this.#election.isEarly) {
      // When the leader dies, all followers lose its connection and campaign at the same moment,
      // which would split the votes. So one of two rivals gives up (see `#outranks`). The winner
      // asks for the vote again, because the loser may have ignored the first request while it
      // still heard the leader.
      if (this.#outranks(message)) return this.#requestVote(from, "preVote");
      this.#becomeFollower(this.term, null);
    }
    const { vote } = this.#termAndVote;
    const isFree = vote === from ||
      (vote === null && this.#leader === null) ||
      (preVote && message.term > this.term);
    const granted = isFree &&
      this.#log.isUpToDate({ index: lastIndex, term: lastTerm });
    if (granted && !preVote) {
      this.#termAndVote.voteFor(from);
      this.#election.restartTimer();
    }
    const body = { type: "voteReply", preVote, granted } as const;
    const term = granted ? message.term : this.term;
    this.#outbox.sendWhenDurable(from, body, 0, term);
  }

  /** True if this replica has a newer log than the candidate, or the same log and a lower id. */
  #outranks({ from, lastIndex, lastTerm }: Received<"vote">): boolean {
    const log = this.#log;
    return lastIndex === log.lastIndex && lastTerm === log.lastTerm
      ? this.id < from
      : !log.isUpToDate({ index: lastIndex, term: lastTerm });
  }

  #onVoteReply(message: Received<"voteReply">): void {
    const { from, preVote, granted } = message;
    if (this.#role !== (preVote ? "preCandidate" : "candidate")) return;
    const term = this.term + (preVote && granted ? 1 : 0);
    if (message.term === term) this.#countVote(from, granted);
  }

  #onReadIndexReply({ id, index }: Received<"readIndexReply">): void {
    if (!this.#forwardedReads.take(id)) return;
    if (index === undefined) this.#outbox.emit({ type: "readLost", id });
    else this.#outbox.emit({ type: "readReady", id, index });
  }

  // Roles.

  /** True if this replica leads, or has heard its leader within the minimum election timeout. */
  get #hasLiveLeader(): boolean {
    return this.#leader !== null && this.#election.isWithinMinimumTimeout;
  }

  #becomeFollower(term: Term, leader: MemberId | null): void {
    this.#changeRole("follower", { term, leader });
  }

  /** Ends the old role and its pending reads, then takes the new role. */
  #changeRole(
    role: Role,
    { term, leader }: { term: Term; leader: MemberId | null },
  ): void {
    if (this.#leading !== null) {
      this.#leading.end();
      this.#leading = null;
    }
    for (const id of this.#forwardedReads.takeAll()) {
      this.#outbox.emit({ type: "readLost", id });
    }
    const isNewTerm = term > this.term;
    this.#termAndVote.advanceTo(term);
    this.#role = role;
    this.#leader = leader;
    this.#election.reset();
    if (leader !== null) this.#election.noteLeader();
    else if (isNewTerm) this.#election.noteElection();
  }

  /**
   * Requests votes, if this replica may lead. In etcd's raft, a replica must first apply all
   * committed configuration entries. That isn't needed here, because a configuration is in effect
   * as soon as it is in the log.
   */
  #campaign(kind: Campaign): void {
    if (this.#role === "leader" || this.#follower.isInstalling) return;
    if (!this.#history.mayCampaign(this.id)) {
      // A learner doesn't campaign, but must forget a silent leader. It may be a voter in a
      // configuration that it hasn't received yet, and would otherwise refuse to vote in this term.
      if (this.#leader !== null && !this.#hasLiveLeader) {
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
      this.#termAndVote.voteFor(this.id);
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
    const { lastIndex, lastTerm } = this.#log;
    const preVote = kind === "preVote", transfer = kind === "transfer";
    const body = { preVote, lastIndex, lastTerm, transfer };
    const term = this.term + (preVote ? 1 : 0);
    // Don't send the request before this replica's vote and log are durable. Otherwise, it could
    // vote for another candidate in the same term after a crash, or campaign with a shorter log.
    this.#outbox.sendWhenDurable(
      to,
      { type: "vote", ...body },
      lastIndex,
      term,
    );
  }

  /** Counts a vote. A won pre-vote starts the election, and a won election the leadership. */
  #countVote(from: MemberId, granted: boolean): void {
    const { configuration } = this;
    const result = this.#election.countVote(from, { granted, configuration });
    if (result === "pending") return;
    if (result === "lost") return this.#becomeFollower(this.term, null);
    if (this.#role === "preCandidate") return this.#campaign("election");
    this.#becomeLeader();
  }

  #becomeLeader(): void {
    const { id, term } = this;
    this.#changeRole("leader", { term, leader: id });
    this.#leading = new Leader({
      id,
      term,
      log: this.#log,
      history: this.#history,
      writer: this.#writer,
      outbox: this.#outbox,
    }, this.#options);
  }

  // The effects at the end of each step.

  /**
   * Tells the group to write the new entries and a new term or vote. They share one effect, so that
   * a crash can't leave an entry on disk whose term is higher than the saved term.
   */
  #persist(): void {
    const unwritten = this.#log.takeUnwritten();
    if (unwritten === null && !this.#termAndVote.isChanged) return;
    // The write comes first, because the messages of this step may wait for it to be durable.
    this.#outbox.emitFirst({
      type: "persist",
      hardState: this.#termAndVote.emitIfChanged(this.#log.commit),
      truncateFrom: unwritten?.truncateFrom ?? null,
      entries: unwritten?.entries ?? [],
    });
  }

  #emitRole(): void {
    const now = { role: this.#role, term: this.term, leader: this.#leader };
    const { role, term, leader } = this.#emittedRole;
    if (now.role === role && now.term === term && now.leader === leader) return;
    this.#emittedRole = now;
    this.#outbox.emit({ type: "role", ...now });
  }

  /** Hands the group the next committed entries, unless a snapshot is about to replace them. */
  #apply(): void {
    if (this.#follower.isInstalling) return;
    const entries = this.#log.takeCommitted(this.#options.applyBytesMax);
    if (entries.length > 0) this.#outbox.emit({ type: "apply", entries });
  }
}

function isFromLeader({ type }: CoreMessage): boolean {
  return type === "append" || type === "heartbeat";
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

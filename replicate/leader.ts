/**
 * The leader's part of a replica: replication, commits, linearizable reads, membership changes and
 * leadership transfer. `replicate.ts` creates a {@linkcode Leader} when it wins an election and
 * drops it when it steps down, so no state survives from one term to the next.
 *
 * Handlers only record what must be sent. {@linkcode Leader.flush} sends it at the end of a Ready
 * cycle, so that each follower gets one message for everything that happened in the Ready cycle.
 *
 * The commit index of small entries travels with the next entry. For large entries, the leader
 * sends it at once, because a follower that starts late to apply them also acknowledges the next
 * entry late.
 *
 * A _thrifty_ flush also saves messages: it sends new entries only to the _prompt_ followers, which
 * were in the last majority that committed an entry, and to followers that are behind.
 * `cluster/group/thrifty_sends.ts` decides when the commit index and the entries may wait.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { Input, RefusedReason, ReplicaOptions } from "./effect.ts";
import { entryBytes, type Log } from "./log.ts";
import type { LogWriter } from "./log_writer.ts";
import type {
  Configuration,
  ConfigurationChange,
  Index,
  LogEntry,
  MemberId,
  Term,
} from "./message.ts";
import {
  changeConfiguration,
  committedIndex,
  type ConfigurationHistory,
  hasQuorum,
  isJoint,
  isVoter,
  leaveJoint,
  membersOf,
  refuse,
} from "./members.ts";
import type { Outbox } from "./outbox.ts";
import { Inflights, Progress } from "./progress.ts";
import { type Read, type ReadAt, ReadRounds } from "./read_index.ts";
import type { MemberProgress } from "./status.ts";

/**
 * A learner can be promoted while it lacks at most this many entries. A new voter that is far
 * behind would delay commits until it has caught up.
 */
export const PROMOTION_LAG_MAX = 100;
/**
 * A thrifty leader holds back at most this many entries from a follower. If the leader dies, the
 * next write waits until that follower has caught up.
 */
export const WITHHELD_ENTRIES_MAX = 24;

/** The content of an entry, without index and term. */
type Payload =
  | { readonly type: "empty" }
  | { readonly type: "batch"; readonly data: Uint8Array }
  | { readonly type: "configuration"; readonly configuration: Configuration };

/** What a leader needs from its replica. */
interface LeaderHost {
  readonly id: MemberId;
  /** The term in which the replica leads. */
  readonly term: Term;
  readonly log: Pick<
    Log,
    | "firstIndex"
    | "lastIndex"
    | "stable"
    | "commit"
    | "term"
    | "entries"
    | "findConflictByTerm"
  >;
  readonly history: Pick<ConfigurationHistory, "latest">;
  readonly writer: Pick<LogWriter, "append" | "commitTo">;
  readonly outbox: Pick<Outbox, "send" | "emit">;
}

/** The leader's part of a replica, for one term. */
export class Leader {
  readonly #host: LeaderHost;
  readonly #options: ReplicaOptions;
  /** All other members of the configuration in effect. */
  readonly #followers = new Map<MemberId, Progress>();
  readonly #reads = new ReadRounds();
  /**
   * The sizes of the batches that this leader has appended but not committed. Without a limit on
   * them, a leader without a majority would fill its memory and its disk.
   */
  readonly #uncommitted = new Inflights();
  /**
   * The index of the empty entry with which this leader began its term. Committing that entry
   * commits all earlier entries, even if no client writes (Raft thesis, 6.4).
   */
  readonly #termStartIndex: Index;
  /** Ticks since heartbeats last became due. */
  #heartbeatElapsed = 0;
  /** True if the next flush sends heartbeats. A new leader announces itself at once. */
  #isHeartbeatDue = true;
  /**
   * The followers that have confirmed the last read round first. Only they get new rounds. A read
   * needs only a majority, and asking the others would double its cost. Null means all followers.
   * The regular heartbeats bring the newest round to all, so a follower that stalls delays reads
   * only until then.
   */
  #confirmers: readonly MemberId[] | null = null;
  /**
   * The leadership transfer in progress, or null (Raft thesis, 3.10). The leader takes no proposals
   * meanwhile, so that the target can catch up, and gives up after an election timeout.
   */
  #handover:
    | { target: MemberId; ticks: number; isTimeoutNowSent: boolean }
    | null = null;
  /** Set when this replica must stop leading; it steps down at the end of the step. */
  #hasResigned = false;

  constructor(host: LeaderHost, options: ReplicaOptions) {
    this.#host = host;
    this.#options = options;
    // All followers count as active at first, since a majority has just voted.
    this.#updateFollowers(host.log.lastIndex + 1, 0);
    this.#termStartIndex = this.#append({ type: "empty" });
  }

  get hasResigned(): boolean {
    return this.#hasResigned;
  }
  get readRound(): number {
    return this.#reads.round;
  }
  get isTransferring(): boolean {
    return this.#handover !== null;
  }
  /**
   * True once an entry of this term is committed. Until then, this leader's commit index may be
   * lower than what earlier leaders have committed.
   */
  get hasCommittedInTerm(): boolean {
    return this.#host.log.commit >= this.#termStartIndex;
  }

  get ticksUntilHeartbeat(): number {
    return this.#options.heartbeatTicks - this.#heartbeatElapsed;
  }

  /**
   * Advances the timers for heartbeats and for a transfer. Resigns if no majority has responded
   * within an election timeout, so that the clients of a leader that is cut off look for another
   * node (check-quorum; Raft thesis, 6.2).
   */
  tick(): void {
    const { electionTicksMin, heartbeatTicks } = this.#options;
    for (const follower of this.#followers.values()) follower.tick();
    this.#heartbeatElapsed += 1;
    if (this.#heartbeatElapsed >= heartbeatTicks) {
      this.#heartbeatElapsed = 0;
      this.#isHeartbeatDue = true;
    }
    if (this.#handover !== null) {
      this.#handover.ticks += 1;
      if (this.#handover.ticks >= electionTicksMin) this.#handover = null;
    }
    const { configuration } = this.#host.history.latest;
    if (!hasQuorum(configuration, (id) => this.#isActive(id))) {
      this.#hasResigned = true;
    }
  }

  /**
   * Sends what became due in this Ready cycle. `announceCommit` is the highest commit index that is
   * worth an empty append. A follower learns a higher commit index with a later message.
   */
  flush(
    { announceCommit, isThrifty = false }: Input & { type: "flush" },
  ): void {
    const hasNewRound = this.#reads.begin();
    // The target of a transfer needs the whole log, and writes wait until the transfer ends.
    const mayWithhold = isThrifty && !this.#isHeartbeatDue &&
      !this.isTransferring;
    for (const [id, follower] of this.#followers) {
      if (hasNewRound) follower.roundBegan();
      const needsRound = follower.lacksRound && this.#reads.count > 0 &&
        (this.#confirmers?.includes(id) ?? true);
      if (this.#isHeartbeatDue || needsRound) this.#sendHeartbeat(id, follower);
      // A follower that is catching up gets entries anyway. Otherwise, it would get only as many
      // appends per heartbeat as may be in flight at once, and might never catch up.
      const isBehind = follower.isBehind ||
        this.#host.log.lastIndex - follower.next >= WITHHELD_ENTRIES_MAX;
      if (!mayWithhold || follower.isPrompt || isBehind) {
        this.#replicateTo(id, follower, { announceCommit });
      }
    }
    this.#isHeartbeatDue = false;
    this.#answerReads();
  }

  /** Appends a batch; returns the reason if it is refused. */
  propose(data: Uint8Array): RefusedReason | null {
    if (this.#handover !== null) return "TRANSFERRING";
    const payload = { type: "batch", data } as const;
    const bytes = entryBytes({ index: 0, term: 0, type: "batch", data });
    // Accept a single batch of any size. Otherwise, a large one could never be proposed.
    if (
      this.#uncommitted.count > 0 &&
      this.#uncommitted.bytes + bytes > this.#options.uncommittedBytesMax
    ) {
      return "OVERLOADED";
    }
    this.#uncommitted.add(this.#append(payload), bytes);
    return null;
  }

  /**
   * Why a membership change must wait; null if it may begin. Only one change runs at a time, since
   * two overlapping changes could have disjoint majorities. And a learner is promoted only if it
   * has responded to the last heartbeat: as a dead voter, it could cost the group its majority.
   */
  busyWith(
    { promote = [], demote = [], remove = [] }: ConfigurationChange,
  ): string | null {
    const { latest } = this.#host.history;
    const { log } = this.#host;
    if (this.#handover !== null) return "a leadership transfer is in progress";
    if (!this.hasCommittedInTerm) {
      return "the leader has not committed an entry of its term yet";
    }
    if (latest.index > log.commit || isJoint(latest.configuration)) {
      return `the change at index ${latest.index} is not complete`;
    }
    const silent = promote.find((id) =>
      this.#isActive(id) &&
      this.#silentTicks(id) > this.#options.heartbeatTicks
    );
    if (silent !== undefined) {
      return `${silent} has not responded to the last heartbeat`;
    }
    // A new leader counts all followers as active at first, even its dead predecessor. So wait
    // until a majority of the future voters has really responded. Otherwise, the change could
    // remove a healthy voter and leave no majority.
    const next = [...latest.configuration.voters, ...promote]
      .filter((id) => !remove.includes(id) && !demote.includes(id));
    const active = next.filter((id) => this.#isActive(id));
    const unheard = active.filter((id) =>
      this.#followers.get(id)?.match === 0 && !promote.includes(id)
    );
    if (
      unheard.length > 0 && 2 * (active.length - unheard.length) <= next.length
    ) {
      return `${unheard[0]} has not responded to this leader yet`;
    }
    return null;
  }

  /**
   * Appends the first entry of a membership change. Check {@linkcode busyWith} first.
   *
   * @throws {DkvError} `MEMBERSHIP_REFUSED`, with the reason.
   */
  configure(change: ConfigurationChange): void {
    const { latest } = this.#host.history;
    const next = changeConfiguration(latest.configuration, change);
    for (const id of change.promote ?? []) this.#checkCaughtUp(id);
    if (!hasQuorum(next, (id) => this.#isActive(id))) {
      refuse("too few voters of the old or new configuration are reachable");
    }
    this.#append({ type: "configuration", configuration: next });
  }

  /**
   * Starts a leadership transfer (Raft thesis, 3.10). If `target` is null, the active voter with
   * the longest log takes over. Ignores a target that isn't a voter.
   */
  transfer(target: MemberId | null): void {
    const to = target ?? this.#mostAdvancedVoter();
    const { configuration } = this.#host.history.latest;
    if (to === null || to === this.#host.id) return;
    if (!configuration.voters.includes(to)) return;
    if (this.#handover?.target === to) return;
    this.#handover = { target: to, ticks: 0, isTimeoutNowSent: false };
    this.#sendTimeoutNow();
  }

  /**
   * Accepts a linearizable read, of this replica or forwarded by a follower. It usually waits for a
   * read round (see `read_index.ts`).
   *
   * But a follower that forwards a read in this term had not voted for a later leader when the read
   * began. If that follower and this leader are a majority, no later leader existed then, and the
   * read is answered at once.
   */
  read(read: Read): void {
    const { log, history, id } = this.#host;
    const index = this.hasCommittedInTerm ? log.commit : null;
    const { configuration } = history.latest;
    const isConfirmed = hasQuorum(
      configuration,
      (voter) => voter === id || voter === read.from,
    );
    if (isConfirmed && index !== null) this.#answerRead({ ...read, index });
    else if (!this.#reads.add(read, index)) this.#loseRead(read);
  }

  /** Call when a follower has acknowledged that its disk has this leader's log up to `index`. */
  appendReply(from: MemberId, index: Index): void {
    const follower = this.#heardFrom(from);
    if (follower === undefined) return;
    const isProgress = follower.acknowledged(index);
    if (
      follower.state === "snapshot" &&
      follower.match + 1 >= this.#host.log.firstIndex
    ) {
      follower.caughtUp();
    }
    if (isProgress) this.maybeCommit();
    this.#sendTimeoutNow();
  }

  /**
   * Call when a follower lacks the entry at `rejected.index`, which preceded an append. The hint is
   * the last entry of the follower that may match this log.
   */
  appendReject(
    from: MemberId,
    rejected: { index: Index; hintIndex: Index; hintTerm: number },
  ): void {
    const follower = this.#heardFrom(from);
    if (follower === undefined) return;
    const hint = this.#host.log.findConflictByTerm({
      index: rejected.hintIndex,
      term: rejected.hintTerm,
    });
    follower.rejected(rejected.index, hint.index);
  }

  /** Call when a follower has replied to a heartbeat, which confirms the read round in it. */
  heartbeatReply(from: MemberId, readRound: number): void {
    const follower = this.#heardFrom(from);
    if (follower === undefined) return;
    follower.heartbeatReplied(this.#host.log.lastIndex);
    this.#reads.acknowledged(from, readRound);
    this.#answerReads();
  }

  /**
   * Call when a member is running, but the messages to or from it are late. The member then gets
   * more time before it counts as inactive. An inactive member stays inactive.
   */
  delayed(member: MemberId): void {
    if (!this.#isActive(member)) return;
    this.#followers.get(member)?.excuse(this.#options.electionTicksMin);
  }

  /** Call when messages to the member may have been lost. */
  unreachable(member: MemberId): void {
    const follower = this.#followers.get(member);
    if (follower?.state === "replicate") {
      follower.becomeProbe();
      // The other followers need the entries that were held back, to take this follower's place.
      this.#isHeartbeatDue ||= follower.isPrompt;
    }
    if (this.#confirmers?.includes(member)) this.#confirmers = null;
  }

  /** Call when the snapshot transfer to the member has ended. */
  snapshotSent(member: MemberId, sent: { ok: boolean; index: Index }): void {
    this.#followers.get(member)?.snapshotSent(sent.index, sent.ok);
  }

  /** Ends the leadership and fails all pending reads. */
  end(): void {
    for (const read of this.#reads.takeAll()) this.#loseRead(read);
  }

  /** The progress of every member including the leader, for status reports. */
  progress(): Map<MemberId, MemberProgress> {
    const { id, log } = this.#host;
    const own = { match: log.stable, next: log.lastIndex + 1, isActive: true };
    const all = new Map<MemberId, MemberProgress>();
    all.set(id, { ...own, state: "replicate" });
    for (const [member, { match, next, state }] of this.#followers) {
      const isActive = this.#isActive(member);
      all.set(member, { match, next, state, isActive });
    }
    return all;
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      followers: [...this.#followers].map((
        [id, follower],
      ) => [id, follower.dump()]),
      reads: this.#reads.dump(),
      uncommitted: this.#uncommitted.dump(),
      termStartIndex: this.#termStartIndex,
      heartbeatElapsed: this.#heartbeatElapsed,
      isHeartbeatDue: this.#isHeartbeatDue,
      confirmers: this.#confirmers,
      handover: this.#handover && { ...this.#handover },
      hasResigned: this.#hasResigned,
    };
  }

  assertInvariants(): void {
    for (const follower of this.#followers.values()) {
      follower.assertInvariants();
    }
    const { count, bytes } = this.#uncommitted;
    assert(
      count <= 1 || bytes <= this.#options.uncommittedBytesMax,
      `${bytes} bytes are not committed, at most ${this.#options.uncommittedBytesMax}`,
    );
  }

  /** Appends an entry of this term to the log, and returns its index. */
  #append(payload: Payload): Index {
    const { log, writer, term } = this.#host;
    const index = log.lastIndex + 1;
    const isReconfigured = writer.append([{ index, term, ...payload }]);
    if (isReconfigured) this.#configurationChanged();
    return index;
  }

  /** Updates the followers to the configuration now in effect. */
  #configurationChanged(): void {
    const { log, history } = this.#host;
    // The last majority may be no majority of this configuration, so all followers are asked again.
    this.#confirmers = null;
    for (const follower of this.#followers.values()) follower.makePrompt();
    // New members count as inactive until they respond, so that they can't make up a majority.
    this.#updateFollowers(log.lastIndex, this.#options.electionTicksMin);
    const { voters } = history.latest.configuration;
    if (this.#handover && !voters.includes(this.#handover.target)) {
      this.#handover = null;
    }
  }

  /** Marks the sender of a message as active. Returns undefined if the sender is not a member. */
  #heardFrom(id: MemberId): Progress | undefined {
    const follower = this.#followers.get(id);
    follower?.heard();
    return follower;
  }

  /** Sends a follower as many appends as its progress allows. */
  #replicateTo(
    id: MemberId,
    follower: Progress,
    { announceCommit }: { announceCommit: Index },
  ): void {
    const { log } = this.#host;
    const commit = Math.min(announceCommit, log.commit);
    for (;;) {
      const due = follower.due(log.lastIndex, commit);
      follower.compareWith(log.lastIndex);
      if (due === "nothing") return;
      const previousIndex = follower.next - 1;
      const previousTerm = log.term(previousIndex);
      if (previousTerm === null) return this.#startSnapshot(id, follower);
      const entries: LogEntry[] = due === "empty" ? [] : log.entries(
        follower.next,
        log.lastIndex + 1,
        this.#options.appendBytesMax,
      );
      this.#host.outbox.send(id, {
        type: "append",
        previousIndex,
        previousTerm,
        entries,
        commit: log.commit,
      });
      follower.sent(previousIndex + entries.length, {
        bytes: entries.reduce((sum, entry) => sum + entryBytes(entry), 0),
        commit: log.commit,
      });
    }
  }

  /**
   * Requests a snapshot for a follower whose next entry is no longer in the log. An inactive
   * follower gets none: making a snapshot is expensive, and it probably wouldn't arrive.
   */
  #startSnapshot(id: MemberId, follower: Progress): void {
    if (!this.#isActive(id)) return;
    follower.becomeSnapshot();
    this.#host.outbox.emit({ type: "sendSnapshot", member: id });
  }

  #sendHeartbeat(id: MemberId, follower: Progress): void {
    this.#host.outbox.send(id, {
      type: "heartbeat",
      // A heartbeat doesn't compare the logs, so it commits only what the follower has
      // acknowledged. After that index, the follower may have entries of another leader.
      commit: Math.min(follower.match, this.#host.log.commit),
      readRound: this.#reads.round,
    });
    follower.roundSent();
  }

  /**
   * Commits the entries that a majority has on disk. Call when a follower has acknowledged more, or
   * when more of this leader's own log is durable.
   */
  maybeCommit(): void {
    const { id, log, history } = this.#host;
    const index = committedIndex(
      history.latest.configuration,
      (member) =>
        member === id ? log.stable : this.#followers.get(member)?.match ?? 0,
    );
    // An entry of an earlier term can still be replaced although a majority has it. It is committed
    // only together with an entry of this term (Raft thesis, 3.6.2).
    if (index < this.#termStartIndex) return;
    const hadCommittedInTerm = this.hasCommittedInTerm;
    if (!this.#host.writer.commitTo(index)) return;
    this.#uncommitted.settle(index);
    for (const follower of this.#followers.values()) {
      follower.majorityFormed(follower.match >= index);
    }
    if (!hadCommittedInTerm) this.#reads.release(index);
    this.#configurationCommitted();
  }

  /**
   * Continues a membership change whose latest entry is committed, even if an earlier leader began
   * it. After a joint configuration, it appends the final configuration. After the final
   * configuration, this replica steps down if it is no longer a voter (Raft thesis, 4.2.2).
   */
  #configurationCommitted(): void {
    const { id, log, history } = this.#host;
    const { index, configuration } = history.latest;
    if (index > log.commit) return;
    if (isJoint(configuration)) {
      this.#append({
        type: "configuration",
        configuration: leaveJoint(configuration),
      });
    } else if (!isVoter(configuration, id)) {
      // Tell the active voter with the longest log to campaign at once, so that the group doesn't
      // wait for an election timeout.
      const transferee = this.#mostAdvancedVoter();
      if (transferee !== null) {
        this.#host.outbox.send(transferee, { type: "timeoutNow" });
      }
      this.#hasResigned = true;
    }
  }

  #answerReads(): void {
    const { configuration } = this.#host.history.latest;
    const ready = this.#reads.takeConfirmed(configuration, this.#host.id);
    if (ready.length === 0) return;
    for (const read of ready) this.#answerRead(read);
    this.#confirmers = [...this.#followers.keys()].filter((id) =>
      this.#reads.hasConfirmed(id)
    );
  }

  #answerRead({ from, id, index }: ReadAt): void {
    if (from === null) this.#host.outbox.emit({ type: "readReady", id, index });
    else this.#host.outbox.send(from, { type: "readIndexReply", id, index });
  }

  #loseRead({ from, id }: Read): void {
    if (from === null) this.#host.outbox.emit({ type: "readLost", id });
    else this.#host.outbox.send(from, { type: "readIndexReply", id });
  }

  /**
   * Tells the target of a transfer to campaign, once it has the whole log and can therefore win.
   */
  #sendTimeoutNow(): void {
    if (this.#handover === null || this.#handover.isTimeoutNowSent) return;
    const { target } = this.#handover;
    const match = this.#followers.get(target)?.match;
    if (match !== this.#host.log.lastIndex) return;
    this.#handover.isTimeoutNowSent = true;
    this.#host.outbox.send(target, { type: "timeoutNow" });
  }

  #mostAdvancedVoter(): MemberId | null {
    let best: MemberId | null = null;
    let bestMatch = -1;
    for (const id of this.#host.history.latest.configuration.voters) {
      const match = this.#followers.get(id)?.match ?? -1;
      if (match > bestMatch && this.#isActive(id)) {
        best = id;
        bestMatch = match;
      }
    }
    return best;
  }

  #isActive(id: MemberId): boolean {
    return this.#silentTicks(id) < this.#options.electionTicksMin;
  }

  /** Ticks since the last message from a member; infinite for an unknown member. */
  #silentTicks(id: MemberId): number {
    if (id === this.#host.id) return 0;
    return this.#followers.get(id)?.silentTicks ?? Infinity;
  }

  /** Refuses the promotion of a learner that is unreachable or far behind (Raft thesis, 4.2.1). */
  #checkCaughtUp(id: MemberId): void {
    const follower = this.#followers.get(id);
    const behind = this.#host.log.lastIndex - (follower?.match ?? 0);
    if (follower?.state !== "replicate" || !this.#isActive(id)) {
      refuse(`${id} is unreachable or not receiving entries yet`);
    }
    if (behind > PROMOTION_LAG_MAX) {
      refuse(
        `${id} is ${behind} entries behind, more than ${PROMOTION_LAG_MAX}`,
      );
    }
  }

  /** Forgets former members, and begins to probe each new member at the index `next`. */
  #updateFollowers(next: Index, silentTicks: number): void {
    const members = membersOf(this.#host.history.latest.configuration);
    for (const id of this.#followers.keys()) {
      if (!members.includes(id)) this.#followers.delete(id);
    }
    const limits = this.#options;
    for (const id of members) {
      if (id === this.#host.id || this.#followers.has(id)) continue;
      this.#followers.set(
        id,
        new Progress(Math.max(next, 1), { limits, silentTicks }),
      );
    }
  }
}

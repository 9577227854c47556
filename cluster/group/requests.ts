/**
 * Looks after the writes and the linearizable reads of this node's clients until they have a
 * result. They wait in `proposals.ts` and `pending_reads.ts`, which also deliver the results. This
 * module adds the requests, sends them to the leader, times them, and ends them at their deadlines.
 *
 * `propose` and `read` only queue a request, and wake the group. In each ready cycle, `group.ts`
 * then calls these methods in order:
 *
 * 1. `tick`, for each tick that has passed. It ends the requests that are out of time, and
 *    repeats the requests whose response may be lost.
 * 2. `proposeEndedSessions`, if there is a leader.
 * 3. `forwardProposals`, if another replica leads. A leader appends its own proposals with
 *    `batcher.ts` instead.
 * 4. `startReadRound`, and last `submitted`.
 *
 * Without a leader, a request waits until its own deadline, or until `#expire` ends all requests
 * after `requestTimeoutMs` without a leader. `lacksLeader` ends no request here: the services ask
 * it, for example to refuse a client that demands a leader.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Input } from "../../replicate/effect.ts";
import type { MemberId } from "../../replicate/message.ts";
import { EXCUSED_TIMEOUTS_MAX } from "../../replicate/silence.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import { NO_OP, type Request } from "../../store/command.ts";
import type { Result } from "../../store/result.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { EndedSessions } from "./ended_sessions.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { PendingReads, ReadCallback } from "./pending_reads.ts";
import type { Proposal, Proposals, Recheck, WriteWaiter } from "./proposals.ts";
import { RequestTimer } from "./request_timer.ts";

/** Read rounds and forwarded proposals are sent again after this many ticks without a response. */
const RETRY_TICKS = 8;
/**
 * While forwarded proposals of this size have no result, further proposals wait. The connection to
 * the leader might drop them, and each would then have to wait for a retry of its own. The last
 * proposal may cross this limit, so the limit leaves room for the largest command, which a
 * restore sends.
 */
const FORWARDED_BYTES_MAX = LIMITS.peerUnackedBytesMax - LIMITS.restoreBytesMax;

export interface RequestsOptions {
  readonly member: MemberId;
  /** Identifies this process in its proposals. */
  readonly origin: number;
  readonly settings: Pick<
    Settings,
    "tickMs" | "requestTimeoutMs" | "electionTicksMin"
  >;
  readonly core: Pick<ReplicaStatus, "role" | "term" | "leader">;
  readonly clock: Pick<GroupClock, "ticks" | "deadlineTick">;
  readonly proposals: Proposals;
  readonly store: () => { readonly work: number };
  readonly reads: PendingReads;
  readonly outputs: Pick<
    GroupOutputs,
    "send" | "wake" | "now" | "timed" | "log" | "isDiskHung"
  >;
  /** Called before each new request. Throws a `DkvError` if the replica takes no requests. */
  readonly admit: () => void;
  /** Gives an input to the Raft core, and performs its effects. */
  readonly step: (input: Input) => void;
}

/** The requests of one replica that have no result yet. */
export class Requests {
  readonly #options: RequestsOptions;
  readonly #writeTimer: RequestTimer;
  readonly #readTimer: RequestTimer;
  readonly #endedSessions = new EndedSessions();
  /** The time without a leader since the last leader, or since all requests were last ended. */
  #leaderlessMs = 0;
  /** The last tick at which the messages of the leader were known to be late. */
  #delayedTick = -Infinity;
  /** Until this tick, having no leader is normal; see {@linkcode lacksLeader}. */
  #leaderDueTick: number;

  constructor(options: RequestsOptions) {
    const { settings, outputs } = options;
    this.#options = options;
    this.#writeTimer = new RequestTimer(() => outputs.now());
    this.#readTimer = new RequestTimer(() => outputs.now());
    this.#leaderDueTick = settings.requestTimeoutMs / settings.tickMs;
  }

  /**
   * True if this replica has had no leader for the longest election timeout, or has had none for
   * `requestTimeoutMs` since its start. Requests that demand a leader fail only from then on.
   *
   * etcd's client for Go gives up a watch at the error "no leader", so an ordinary election must
   * not cause that error. In etcd, it doesn't: a member notices a dead leader only by the timeout,
   * and accepts no connections before it knows its first leader.
   */
  get lacksLeader(): boolean {
    const { core, clock } = this.#options;
    return core.leader === null && clock.ticks > this.#leaderDueTick;
  }

  /**
   * Proposes a write. `waiter` gets the result when a majority has stored the write and this
   * replica has applied it. Only with `recheck` may the store send the write back, for a new check
   * of the quota and the memory (`store/budgets/command_budget.ts`).
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, OVERLOADED, SHUTTING_DOWN; NO_LEADER if this replica is
   *   known to have wrong data, so that the client tries another node
   */
  propose(request: Request, waiter: WriteWaiter, recheck?: Recheck): void {
    const { admit, clock, outputs, proposals, settings } = this.#options;
    admit();
    const timeoutMs = waiter.timeoutMs ?? settings.requestTimeoutMs;
    const deadlineTick = clock.deadlineTick(timeoutMs);
    const checkedAtWork = recheck && this.#options.store().work;
    const proposal = proposals.add(request, {
      waiter,
      deadlineTick,
      recheck,
      checkedAtWork,
    });
    const stop = this.#writeTimer.start();
    const { type } = request;
    if (stop !== null) proposal.onEnd = () => outputs.timed(type, stop());
    outputs.wake();
  }

  /**
   * Proposes a command in the name of the node itself, which has every permission. `settle` also
   * gets the errors that {@linkcode propose} throws. Without `settle`, a failure is logged.
   */
  proposeOwn(
    request: Request,
    settle = (outcome: Result | Error): void => {
      if (!(outcome instanceof Error) && outcome.type !== "error") return;
      const reason = outcome.message;
      this.#options.outputs.log("warn", `${request.type} failed`, { reason });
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

  /**
   * Calls `done(null)` when this replica has applied every write that any node acknowledged before
   * this call. Read the store inside the callback. `isProbe` is for the node's own health checks,
   * which are never logged as slow requests. With `skipsData`, writes of keys and queues may be
   * missing: see `lookahead.ts`.
   *
   * @throws {DkvError} OVERLOADED, SHUTTING_DOWN; NO_LEADER if this replica is known to have wrong
   *   data, so that the client tries another node
   */
  read(
    done: ReadCallback,
    timeoutMs: number,
    { isProbe = false, skipsData = false } = {},
  ): void {
    const { admit, clock, outputs, reads } = this.#options;
    admit();
    const read = reads.add(done, clock.deadlineTick(timeoutMs));
    read.skipsData = skipsData;
    const stop = isProbe ? null : this.#readTimer.start();
    if (stop !== null) read.onEnd = () => outputs.timed("read", stop());
    outputs.wake();
  }

  /**
   * Calls `done(null)` when this replica has applied a log entry with the current time. A key that
   * has expired by that time is gone for every later read, even on a node whose clock is behind.
   *
   * @throws {DkvError} OVERLOADED, SHUTTING_DOWN; NO_LEADER if this replica is known to have wrong
   *   data, so that the client tries another node
   */
  advanceTime(done: ReadCallback, timeoutMs: number): void {
    const settle = (outcome: Result | Error) => {
      if (!(outcome instanceof DkvError)) return done(null);
      const text =
        "The read has waited in vain for the leader to confirm that keys have expired";
      const hasLeader = this.#options.core.leader !== null;
      const code = hasLeader ? "DEADLINE_EXCEEDED" : "NO_LEADER";
      done(new DkvError(code, text, { cause: outcome }));
    };
    // Each entry has the time, so the command needs no effect of its own.
    const options = { caller: TRUSTED, writeId: null, timeoutMs, settle };
    this.propose(NO_OP, options);
  }

  /** Ends the session of a client that has closed. The command waits to share a log entry. */
  endSession(client: string): void {
    this.#endedSessions.add(client, this.#options.clock.ticks);
  }

  /**
   * Proposes to end the sessions of closed clients, if other writes are about to be submitted
   * (`hasWrites`), or if the sessions have waited long enough.
   */
  proposeEndedSessions(hasWrites: boolean): void {
    const tick = this.#options.clock.ticks;
    const clients = this.#endedSessions.take({ tick, hasWrites });
    if (clients.length > 0) this.proposeOwn({ type: "endSessions", clients });
  }

  /** True if {@linkcode forwardProposals} has something to send, and room for it. */
  get mayForward(): boolean {
    const { core: { role, leader }, proposals } = this.#options;
    if (proposals.queued === 0 || role === "leader" || leader === null) {
      return false;
    }
    // The first test only saves time: `submittedBytes` is never larger, but walks the whole queue.
    return proposals.bytes < FORWARDED_BYTES_MAX ||
      proposals.submittedBytes < FORWARDED_BYTES_MAX;
  }

  /** Sends queued proposals to the leader, which must be another replica. */
  forwardProposals(leader: MemberId): void {
    const { core: { term }, clock, proposals } = this.#options;
    while (this.mayForward) {
      const next = proposals.next(LIMITS.batchBytesMax);
      proposals.submitted(next, { term, tick: clock.ticks });
      this.#forward(leader, next);
    }
  }

  /** Requests one read index for all waiting reads. Without a leader, they keep waiting. */
  startReadRound(): void {
    const { core, clock, reads, step } = this.#options;
    if (!reads.needsRound || core.leader === null) return;
    this.#readTimer.submitted();
    step({ type: "read", id: reads.start(clock.ticks) });
  }

  /** Call when a cycle has submitted what it could, to record when the writes left the queue. */
  submitted(): void {
    if (this.#options.proposals.queued === 0) this.#writeTimer.submitted();
  }

  /** Call on each tick. Ends the requests that are out of time, and repeats unanswered requests. */
  tick(): void {
    const { core, clock: { ticks }, settings } = this.#options;
    const hasLeader = core.leader !== null;
    if (hasLeader) this.#leaderDueTick = ticks + 2 * settings.electionTicksMin;
    this.#expire(hasLeader);
    if (ticks % RETRY_TICKS === 0) this.#retry();
  }

  /**
   * Ends the requests whose deadline has passed. After each `requestTimeoutMs` without a leader, it
   * ends all other requests, too: their clients can then try a node that has a leader.
   *
   * The time in which this node's disk hangs doesn't count. All disks may hang together, and no
   * other node would be better then.
   */
  #expire(hasLeader: boolean): void {
    const { clock, outputs, proposals, reads, settings } = this.#options;
    if (hasLeader || outputs.isDiskHung()) this.#leaderlessMs = 0;
    else this.#leaderlessMs += settings.tickMs;
    const endsAll = this.#leaderlessMs > settings.requestTimeoutMs;
    if (endsAll) this.#leaderlessMs = 0;
    proposals.expire(endsAll ? Infinity : clock.ticks);
    // A leader that is cut off keeps its role for a whole election timeout. With NO_LEADER, clients
    // try another node before that.
    const silentSince = clock.ticks - settings.electionTicksMin / 2;
    reads.expire(endsAll ? Infinity : clock.ticks, {
      hasLeader: hasLeader && !reads.isUnconfirmedSince(silentSince),
    });
  }

  /** Call when the messages between this node and the leader's node are known to be late. */
  leaderIsDelayed(): void {
    this.#delayedTick = this.#options.clock.ticks;
  }

  /** Repeats the read rounds and forwarded proposals whose message or response may be lost. */
  #retry(): void {
    const { core, clock: { ticks }, proposals, reads, settings } =
      this.#options;
    const recent = ticks - RETRY_TICKS + 1;
    reads.repeatBefore(recent);
    const { role, leader, term } = core;
    if (role === "leader" || leader === null) return;
    // A slow link is probably still carrying the proposals, and copies would only clog that link.
    // So a retry waits for as long as Raft _excuses_ (tolerates) the silence of a slow member.
    const before = this.#delayedTick < recent
      ? recent
      : ticks - EXCUSED_TIMEOUTS_MAX * settings.electionTicksMin;
    const bytesMax = LIMITS.batchBytesMax;
    const again = proposals.overdue(term, { before, bytesMax });
    if (again.length === 0) return;
    for (const proposal of again) proposal.sentTick = ticks;
    this.#forward(leader, again);
  }

  #forward(leader: MemberId, commands: readonly Proposal[]): void {
    const { member, origin, core, outputs, proposals } = this.#options;
    outputs.send({
      type: "forward",
      from: member,
      to: leader,
      term: core.term,
      origin,
      settledBelow: proposals.settledBelow,
      commands,
    });
  }
}

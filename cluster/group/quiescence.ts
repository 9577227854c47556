/**
 * Lets an idle group quiesce, so that thousands of groups cost nothing: its replicas have no Ready
 * cycles, send no heartbeats, and start no elections.
 *
 * ```text
 *   leader     is idle, and all running followers have the whole log: sends "sleep", and quiesces
 *   follower   gets "sleep", and has nothing pending: quiesces
 *   anyone     gets a request or a message: wakes up, and its messages wake the others
 *   follower   no longer hears the leader's node (`../node_heartbeats.ts`): wakes up, and campaigns
 *   leader     loses the connections to a majority: wakes up, and soon steps down
 *   leader     has a full disk, unlike a majority: wakes up, and hands over
 *   follower   its disk becomes full, or has space again: wakes up, and tells the leader
 * ```
 *
 * @module
 */

import { hasQuorum, isJoint, membersOf } from "../../replicate/members.ts";
import type { MemberId, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { Leadership } from "./leadership.ts";
import type { StateCheck } from "./state_check.ts";

/** A leader quiesces after this many ticks without a request. */
const IDLE_TICKS = 60;
/** How often a quiescent replica checks its connections. */
const LEADER_CHECK_TICKS = 4;
/** How often a quiescent replica looks for old versions and uncommitted rows. */
const HOUSEKEEPING_TICKS = 20;
/**
 * Messages that the replicas exchange even without requests. They wake a replica, but don't restart
 * the count of idle ticks, or the group would never quiesce.
 */
const ROUTINE: ReadonlySet<Message["type"]> = new Set([
  "appendReply",
  "heartbeat",
  "heartbeatReply",
  "stateHash",
]);

export interface QuiescenceOptions {
  readonly member: MemberId;
  /** As in `GroupOptions`. */
  readonly quiesces?: boolean;
  readonly core: Pick<
    ReplicaStatus,
    | "role"
    | "term"
    | "leader"
    | "configuration"
    | "commit"
    | "applied"
    | "lastIndex"
    | "progress"
  >;
  readonly store: () => { readonly timers: { readonly dueLogMs: number } };
  /** The writes of this node's clients that have no result yet. */
  readonly proposals: { readonly size: number };
  /** The reads of this node's clients that have no result yet. */
  readonly reads: { readonly size: number };
  readonly stateCheck: Pick<StateCheck, "hasCompared">;
  readonly leadership: Pick<Leadership, "needsTransferee" | "correctReport">;
  readonly outputs: Pick<GroupOutputs, "isReachable" | "rouse" | "send">;
}

/** Decides when one replica stops and resumes its ticks. */
export class Quiescence {
  readonly #options: QuiescenceOptions;
  #isQuiescent = false;
  /** Ticks since the last request, or the last message that an idle group wouldn't send. */
  #idleTicks = 0;

  constructor(options: QuiescenceOptions) {
    this.#options = options;
  }

  /** Call on each tick. Returns true if the group is quiescent, and must not tick the Raft core. */
  tick(): boolean {
    const { role } = this.#options.core;
    this.#idleTicks++;
    if (this.#isQuiescent) {
      const isDue = this.#idleTicks % LEADER_CHECK_TICKS === 0;
      if (isDue && !this.#isConnected()) this.disturb();
      this.#checkSpace();
    } else if (role === "leader" && this.#mayBegin()) this.#begin();
    return this.#isQuiescent;
  }

  /**
   * A follower tells its leader in heartbeat replies whether its disk is full. A quiescent follower
   * gets no heartbeats, so it sends its last reply again when its space changes. Otherwise, the
   * leader would refuse the next write because of disks that are no longer full. A leader that must
   * hand over because its own disk is full wakes up here, too.
   */
  #checkSpace(): void {
    const { leadership, outputs } = this.#options;
    const report = leadership.correctReport();
    if (report !== null || leadership.needsTransferee) this.disturb();
    if (report !== null) outputs.send(report);
  }

  /**
   * True if this follower is connected to its leader, or this leader to a majority. Without
   * heartbeats, nothing else would show that the replica is cut off, and its watches would miss
   * changes without notice.
   */
  #isConnected(): boolean {
    const { member, core: { leader, configuration } } = this.#options;
    const reaches = (id: MemberId) =>
      id === member || this.#options.outputs.isReachable(id);
    if (leader === member) return hasQuorum(configuration, reaches);
    return leader !== null && reaches(leader);
  }

  get isQuiescent(): boolean {
    return this.#isQuiescent;
  }

  /** True in the ticks in which a quiescent replica looks for old versions and uncommitted rows. */
  get isHousekeepingDue(): boolean {
    return this.#idleTicks % HOUSEKEEPING_TICKS === 0;
  }

  /** Call when there is work to do. Wakes the replica, and restarts the count of idle ticks. */
  disturb(): void {
    this.#end();
    this.#idleTicks = 0;
  }

  /**
   * Call before a use that leaves the group quiescent, but needs its clocks, such as a stale read.
   * The node may have stopped ticking an idle replica (`../replicas/dormancy.ts`), and `rouse`
   * makes the node resume these ticks.
   */
  noteUse(): void {
    if (this.#isQuiescent) this.#options.outputs.rouse?.();
  }

  #end(): void {
    this.noteUse();
    this.#isQuiescent = false;
  }

  /** Call for each message from another replica. */
  received(message: Message): void {
    const isRoutine = ROUTINE.has(message.type) ||
      (message.type === "append" && message.entries.length === 0);
    if (isRoutine) this.#end();
    else this.disturb();
  }

  /**
   * Call with the leader's "sleep" message. This replica quiesces if it has applied the leader's
   * whole log, has no requests, and reaches the leader. Otherwise, it misses the heartbeats and
   * soon campaigns, which wakes the leader.
   */
  requested({ from, term, index }: Message & { type: "sleep" }): void {
    const { core, quiesces = false } = this.#options;
    this.#isQuiescent = quiesces && from === core.leader &&
      term === core.term &&
      index === core.lastIndex && this.#hasNothingPending &&
      this.#isConnected();
  }

  /** True if the leader has nothing left to do, and every running follower has the whole log. */
  #mayBegin(): boolean {
    if (this.#idleTicks < IDLE_TICKS || !this.#options.quiesces) return false;
    const { core, store, member, stateCheck, leadership } = this.#options;
    const { configuration, lastIndex } = core;
    // A quiescent group exchanges no hashes of its state, so a replica with wrong data would go
    // unnoticed. Each running voter's hash must therefore have been compared at the last entry.
    const isCompared = (id: MemberId) =>
      id === member || !configuration.voters.includes(id) ||
      stateCheck.hasCompared(id, lastIndex);
    // A silent follower on a connected node may be unable to reach this leader. That follower
    // would campaign, and without heartbeats, the other followers would soon vote for it.
    const isDown = (id: MemberId) => !this.#options.outputs.isReachable(id);
    // `dueLogMs` is finite while a lease can run out, for which the leader must keep writing the
    // log time (`log_clock.ts`).
    return !isJoint(configuration) && this.#hasNothingPending &&
      store().timers.dueLogMs === Infinity && !leadership.needsTransferee &&
      [...core.progress()].every(([id, { isActive, match }]) =>
        isActive ? match === lastIndex && isCompared(id) : isDown(id)
      );
  }

  get #hasNothingPending(): boolean {
    const { core: { commit, applied, lastIndex }, proposals, reads } =
      this.#options;
    return commit === lastIndex && applied === lastIndex &&
      proposals.size + reads.size === 0;
  }

  #begin(): void {
    const { core: { term, lastIndex: index, configuration }, member: from } =
      this.#options;
    for (const to of membersOf(configuration)) {
      if (to !== from) {
        this.#options.outputs.send({ type: "sleep", from, to, term, index });
      }
    }
    this.#isQuiescent = true;
  }
}

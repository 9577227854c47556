/**
 * Decides when a leader hands its group to another replica, and when it refuses writes for lack of
 * space.
 *
 * A replica is _unfit_ to lead if its disk is full, filling up, slow or stalled, or if its data is
 * wrong. Followers say so in their responses to heartbeats. An unfit leader steps down in favor of
 * a fit follower, and a leader hands over to the replica that the balancer prefers only if that
 * replica is fit. A leader with a full disk also hands over to an unfit follower that can store
 * writes.
 *
 * A follower that is behind in applying the log (`apply_progress.ts`) is the last choice: it gets
 * the leadership only from a leader that stops, has a full disk or has wrong data. If such a
 * replica wins an election, it is unfit.
 *
 * A disk counts as unfit for a while after it was full. While all disks fill, each has room for
 * seconds at a time, and the leader would otherwise change every few seconds.
 *
 * If the cluster has other databases than the restored ones, a leader refuses the steps of a
 * restore while a voter lacks _headroom_, which means that it is near the limit of its disk or
 * memory. A check in advance can't replace that: a backup's size says little about the space that
 * it will take.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { hasVersion17 } from "../../base/version.ts";
import type { RefusalCode } from "../../proto/generated/peer.ts";
import type { Input } from "../../replicate/effect.ts";
import { PROMOTION_LAG_MAX } from "../../replicate/leader.ts";
import { hasQuorum, isVoter } from "../../replicate/members.ts";
import type { MemberId, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { IndexWork } from "../../store/indexes/lifecycle.ts";
import type { DiskRoom, RoomLevel } from "../disk/room.ts";
import { ApplyProgress, type ApplyProgressOptions } from "./apply_progress.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { StateCheck } from "./state_check.ts";
import type { Syncs } from "./syncs.ts";

/** The shortest pause between two transfers of leadership. Each transfer holds up writes. */
const PAUSE_TICKS_MIN = 40;
/**
 * Each repeated transfer to the same replica waits longer by this factor. A node may lose its
 * leadership again and again for a reason that it doesn't report, such as a lack of CPU time, and
 * would otherwise get it back each time.
 */
const BACKOFF_FACTOR = 8;
const PAUSE_TICKS_MAX = 6000;
/** While its node stops, a leader tries a transfer this often. */
const RESIGN_TICKS = 10;
/**
 * A leader whose disk has become full holds up writes for at most this long, while it looks for a
 * follower that can take over. Deletes and renewals of leases wait, too, so the time is short.
 */
const HOLD_TICKS_MAX = 20;
/**
 * In election timeouts: how long a sync of the log takes until a `follower` or a `leader` is unfit,
 * and for how long the follower `stays` unfit. Followers are unfit earlier and longer, so that no
 * leader changes if all disks are equally slow.
 */
const STALL_TIMEOUTS = { follower: 0.5, leader: 1.5, stays: 4 } as const;
/**
 * How much one revision may delete: at least `min` as long as deletes are accepted at all, and at
 * most `unknown` if the room of the followers decides.
 */
const DELETE_BYTES = { min: 64 * KIB, unknown: MIB } as const;

// Reasons for a transfer. In the log, each follows the words "NODE handed over, because".
export const STOPPING = "it is stopping";
const REMOVED = "it was removed from the group";
const REQUESTED = "an operator asked for it";
const PREFERRED = "the balancer places the leader here";
/** A healthy cluster has transfers for these reasons. */
export const ROUTINE_REASONS: readonly string[] = [
  STOPPING,
  REMOVED,
  PREFERRED,
];

/** The levels of a disk's room that a follower reports to its leader, from the least room on. */
const REPORTED_LEVELS = ["noDeleteRoom", "reserveLow", "full"] as const;

export interface LeadershipOptions {
  readonly core: Pick<
    ReplicaStatus,
    | "id"
    | "role"
    | "configuration"
    | "applied"
    | "commit"
    | "stableIndex"
    | "lastIndex"
    | "progress"
  >;
  readonly settings:
    & ApplyProgressOptions["settings"]
    & Pick<Settings, "electionTicksMin">;
  readonly syncs: Pick<Syncs, "waitTicks">;
  readonly clock: Pick<GroupClock, "givenTicks">;
  readonly stateCheck: Pick<StateCheck, "isDiverged" | "isOutvoted">;
  readonly store: () => {
    readonly restore: { readonly isLoading: boolean };
    readonly indexWork: Pick<IndexWork, "isUnfinished" | "hasOldWords">;
    readonly clusterVersion: number;
  };
  readonly outputs: Pick<
    GroupOutputs,
    | "diskRoom"
    | "headroomRefusal"
    | "unfitReason"
  >;
  /** Queues a transfer of leadership for the next Ready cycle. */
  readonly enqueue: (input: Input & { type: "transfer" }) => void;
}

/** Tracks which replicas are fit to lead, and starts transfers of leadership. */
export class Leadership {
  readonly #options: LeadershipOptions;
  /** Is replaced whenever the role or the term changes. */
  #applyProgress: ApplyProgress;
  /** The voters that have told this leader that they could lead. */
  readonly #fit = new Set<MemberId>();
  /** The unfit voters that could still store writes as the leader, which a full disk can't. */
  readonly #standIns = new Set<MemberId>();
  /**
   * True if this replica has been unfit ever since it took over. It then hands over only to a fit
   * follower. Otherwise, the leadership would go round while all disks are full by turns.
   */
  #isStandIn = false;
  /** The voters that have reported a full disk to this leader. */
  readonly #full = new Set<MemberId>();
  /** The voters among them that have also reported that their reserved space runs low. */
  readonly #lowOnReserve = new Set<MemberId>();
  /** The voters among them that have no room for deletes either. */
  readonly #withoutDeleteRoom = new Set<MemberId>();
  /** The voters that have reported that they have no headroom for bulk work, with their reasons. */
  readonly #withoutHeadroom = new Map<MemberId, RefusalCode>();
  /** The tick at which the role last changed, or at which this replica last tried a transfer. */
  #sinceTick = 0;
  /** The tick at which the role last changed, or at which this leader last had disk space. */
  #spaceTick = 0;
  /** Until this tick, this replica is an unfit follower, because a sync was overdue. */
  #stalledUntilTick = 0;
  /** True if the disk was full at this replica's last tick as leader. */
  #wasFull = false;
  /** The last transfer, and the pause before another transfer to the same replica. */
  #last = { target: "", tick: -Infinity, pauseTicks: 0 };
  /** Why the newest transfer was started. */
  #reason = "";
  /**
   * This replica's last reply to a heartbeat, without its flags, and the level that it reported.
   */
  #reported: { readonly reply: Message; readonly level: RoomLevel } | null =
    null;

  constructor(options: LeadershipOptions) {
    this.#options = options;
    this.#applyProgress = new ApplyProgress(options);
  }

  get #ticks(): number {
    return this.#options.clock.givenTicks;
  }

  /** Why this replica shouldn't lead; null if it is fit. */
  #unfitReason(): string | null {
    const { outputs, stateCheck } = this.#options;
    if (this.#room.is("full")) return "its disk is full";
    if (stateCheck.isDiverged) return "its data differs from the majority's";
    if (this.#applyProgress.isOvertaken) {
      return "it is behind in applying the log";
    }
    if (this.#isStalled) return "its disk has stalled";
    return outputs.unfitReason(this.#options.core.role);
  }

  /**
   * True if a sync of the log is overdue. On a leader, the other replicas must also have committed
   * entries that its own disk hasn't synced.
   */
  get #isStalled(): boolean {
    const { core, syncs, settings: { electionTicksMin } } = this.#options;
    if (core.role !== "leader") return this.#ticks < this.#stalledUntilTick;
    return syncs.waitTicks >= STALL_TIMEOUTS.leader * electionTicksMin &&
      core.commit > core.stableIndex;
  }

  /** On a follower: notes a sync that is overdue. */
  #checkSyncs(): void {
    const { syncs, settings: { electionTicksMin } } = this.#options;
    if (syncs.waitTicks < STALL_TIMEOUTS.follower * electionTicksMin) return;
    this.#stalledUntilTick = this.#ticks +
      STALL_TIMEOUTS.stays * electionTicksMin;
  }

  /** On the leader: false if a member is behind in applying the log, or hasn't responded yet. */
  keepsUp(member: MemberId): boolean {
    return this.#applyProgress.keepsUp(member);
  }

  /**
   * True if the leader must refuse writes that need space: its own disk is full, or full disks of
   * followers leave no majority that could store them.
   */
  get lacksSpace(): boolean {
    return this.#room.is("full") ||
      this.#hasNoQuorumWithout(this.#full);
  }

  /**
   * True if the leader must also refuse the writes that a full disk still accepts, unless they
   * remove something: the reserved space runs low on its own disk, or on too many other disks.
   */
  get lacksReserve(): boolean {
    return this.#room.is("reserveLow") ||
      this.#hasNoQuorumWithout(this.#lowOnReserve);
  }

  /**
   * True if the leader must also refuse deletes, and pause the expiry: its own disk, or too many
   * other disks, only have the room for a compaction and a start.
   */
  get lacksDeleteRoom(): boolean {
    return this.#room.is("noDeleteRoom") ||
      this.#hasNoQuorumWithout(this.#withoutDeleteRoom);
  }

  /**
   * The most that one revision may delete; undefined if the disks have room for any transaction.
   * Followers don't report their exact room, so full followers count as nearly out of room.
   */
  get deleteBytesMax(): number | undefined {
    const isUnknown = this.#hasNoQuorumWithout(this.#lowOnReserve) ||
      (this.lacksSpace && !this.#room.is("full"));
    const bytes = Math.min(
      this.#room.deleteBytes,
      isUnknown ? DELETE_BYTES.unknown : Infinity,
    );
    if (bytes >= LIMITS.derivedBytesMax) return undefined;
    return Math.max(DELETE_BYTES.min, Math.floor(bytes));
  }

  /**
   * During bulk work: why the leader must hold back the steps that need headroom;
   * null if it needn't. One running follower without headroom is reason enough, because the other
   * databases on its node would lose a replica.
   */
  get headroomRefusal(): RefusalCode | null {
    const { core, outputs } = this.#options;
    if (!this.#hasBulkWork) return null;
    let worst = outputs.headroomRefusal();
    for (const [id, refusal] of this.#withoutHeadroom) {
      // A lack of disk space stops all steps, and a lack of memory only the steps with messages.
      if (worst === "noDiskHeadroom") break;
      if (core.progress().get(id)?.isActive) worst = refusal;
    }
    return worst;
  }

  /**
   * True during a restore, and the build, conversion or drop of an index. Measuring headroom is too
   * slow to do always.
   */
  get #hasBulkWork(): boolean {
    const store = this.#options.store(), { restore, indexWork } = store;
    return restore.isLoading || indexWork.isUnfinished ||
      (indexWork.hasOldWords && hasVersion17(store));
  }

  /**
   * True if the leader's own disk has just become full, and the other voters may be a majority with
   * room. The leader then neither appends nor refuses writes. They wait for the next leader, so
   * that programs see a pause instead of DISK_FULL.
   */
  get isHandingOver(): boolean {
    return this.needsTransferee &&
      this.#ticks - this.#spaceTick < HOLD_TICKS_MAX;
  }

  /**
   * True if this replica leads with a full disk, and the other voters may be a majority with room.
   */
  get needsTransferee(): boolean {
    return this.#options.core.role === "leader" && this.#room.is("full") &&
      !this.#hasNoQuorumWithout(new Set(this.#full).add(this.#options.core.id));
  }

  get #room(): DiskRoom {
    return this.#options.outputs.diskRoom();
  }

  /** The level of this replica's disk, as far as its leader can tell levels apart. */
  get #reportedLevel(): RoomLevel {
    const room = this.#room;
    return REPORTED_LEVELS.find((level) => room.is(level)) ?? "ample";
  }

  #hasNoQuorumWithout(voters: ReadonlySet<MemberId>): boolean {
    return voters.size > 0 &&
      !hasQuorum(this.#options.core.configuration, (id) => !voters.has(id));
  }

  /**
   * Call for every message of the Raft core before it is sent. A reply to a heartbeat gets the
   * applied index, and if this replica is unfit to lead, flags that tell the leader so. The message
   * that hands over the leadership gets the reason, which the new leader logs.
   */
  report(message: Message): Message {
    if (message.type === "timeoutNow") {
      const { id, configuration } = this.#options.core;
      // The Raft core hands over by itself when the leader's removal is committed.
      const isRemoved = !isVoter(configuration, id);
      return { ...message, reason: isRemoved ? REMOVED : this.#reason };
    }
    if (message.type !== "heartbeatReply") return message;
    this.#checkSyncs();
    this.#reported = { reply: message, level: this.#reportedLevel };
    const { core: { applied }, outputs, stateCheck } = this.#options;
    const headroomRefusal = this.#hasBulkWork && outputs.headroomRefusal();
    const reply = {
      ...message,
      applied,
      ...headroomRefusal && { headroomRefusal },
    };
    if (this.#unfitReason() === null) return reply;
    const isFull = this.#room.is("full");
    const canStandIn = !isFull && !stateCheck.isDiverged &&
      outputs.unfitReason(this.#options.core.role) !== STOPPING;
    return {
      ...reply,
      ...isFull && { diskFull: true },
      ...canStandIn && { canStandIn },
      ...this.#room.is("reserveLow") && { reserveLow: true },
      ...this.#room.is("noDeleteRoom") && { noDeleteRoom: true },
      unfit: true,
    };
  }

  /**
   * If this follower's space has changed since its last reply to a heartbeat, returns that reply
   * with the current flags; otherwise null. Raft takes it as a duplicate.
   */
  correctReport(): Message | null {
    const reported = this.#reported;
    if (reported === null || reported.level === this.#reportedLevel) {
      return null;
    }
    return this.report(reported.reply);
  }

  /** Call for every message from another member. */
  received(message: Message): void {
    // A follower sends this message only to pass on the request of an operator.
    if (message.type === "transferLeadership") this.#reason = REQUESTED;
    if (message.type !== "heartbeatReply") return;
    const { from, unfit, diskFull, reserveLow, canStandIn } = message;
    const { configuration } = this.#options.core;
    this.#applyProgress.reported(from, message.applied ?? 0);
    if (diskFull && isVoter(configuration, from)) this.#full.add(from);
    else this.#full.delete(from);
    if (reserveLow && this.#full.has(from)) this.#lowOnReserve.add(from);
    else this.#lowOnReserve.delete(from);
    if (message.noDeleteRoom && this.#full.has(from)) {
      this.#withoutDeleteRoom.add(from);
    } else this.#withoutDeleteRoom.delete(from);
    if (message.headroomRefusal && isVoter(configuration, from)) {
      this.#withoutHeadroom.set(from, message.headroomRefusal);
    } else this.#withoutHeadroom.delete(from);
    // A follower that has just restarted may not know yet that its data is wrong.
    const isWrong = this.#options.stateCheck.isOutvoted(from);
    if (unfit || diskFull || isWrong) this.#fit.delete(from);
    else if (configuration.voters.includes(from)) this.#fit.add(from);
    if (canStandIn && !isWrong && configuration.voters.includes(from)) {
      this.#standIns.add(from);
    } else this.#standIns.delete(from);
  }

  /** Call when the role or the term changes. The followers report their fitness to each leader. */
  roleChanged(): void {
    this.#applyProgress = new ApplyProgress(this.#options);
    this.#forgetCandidates();
    this.#isStandIn = this.#unfitReason() !== null;
    this.#reported = null;
    this.#full.clear();
    this.#lowOnReserve.clear();
    this.#withoutDeleteRoom.clear();
    this.#withoutHeadroom.clear();
    this.#sinceTick = this.#spaceTick = this.#ticks;
  }

  #forgetCandidates(): void {
    this.#fit.clear();
    this.#standIns.clear();
  }

  /** Call on each tick of the leader. If the disk is full or has stalled, hands over at once. */
  tick(): void {
    this.#applyProgress.tick();
    const isFull = this.#room.is("full");
    // Disks of equal size fill up together, so wait for new reports of the followers. A transfer to
    // a follower that has just become full, too, would gain nothing.
    if (isFull && !this.#wasFull) this.#forgetCandidates();
    this.#wasFull = isFull;
    if (!isFull) this.#spaceTick = this.#ticks;
    if (this.isHandingOver || this.#isStalled) this.stepDownIfUnfit();
  }

  /**
   * Call regularly on the leader. If this replica is unfit, hands over to a fit follower. Without
   * such a follower, the leader stays, unless its disk is full and another voter has room.
   */
  stepDownIfUnfit(): void {
    const reason = this.#unfitReason();
    this.#isStandIn &&= reason !== null;
    if (reason === null) return;
    if (this.#ticks - this.#last.tick < PAUSE_TICKS_MIN) return;
    const isFull = this.#room.is("full");
    const standIns = isFull && !this.#isStandIn ? this.#standIns : [];
    const candidates = [...this.#fit, ...standIns]
      .filter((id) => this.#mayTransferTo(id));
    // A transferee that is behind in applying the log makes clients wait. So this leader chooses
    // such a transferee only if it would otherwise refuse the clients' requests.
    const refusesClients = isFull || this.#options.stateCheck.isDiverged;
    const target = candidates.find((id) => this.keepsUp(id)) ??
      (refusesClients ? candidates[0] : undefined);
    if (target !== undefined) this.#transfer(target, reason);
  }

  /**
   * Call regularly on the leader, with the replica that should lead. Hands over to that replica
   * once it is fit and has caught up.
   */
  prefer(target: MemberId): void {
    // Wait a while after an election. The preferred replica may just have lost its leadership, for
    // a reason that still holds.
    if (this.#ticks - this.#sinceTick < PAUSE_TICKS_MIN) return;
    if (!this.#fit.has(target) || !this.keepsUp(target)) return;
    if (this.#mayTransferTo(target)) this.#transfer(target, PREFERRED);
  }

  /**
   * Starts the transfer that an operator asks for, on any replica. With null, the leader picks the
   * voter with the longest log.
   */
  request(target: MemberId | null): void {
    this.#reason = REQUESTED;
    this.#options.enqueue({ type: "transfer", target });
  }

  /**
   * Call regularly on the leader while its node stops. Hands over to a fit voter if possible.
   * Among equals, it prefers a voter that keeps up with applying the log, and then the voter with
   * the longest log. Returns false if no voter can take over.
   */
  resign(isConnected: (member: MemberId) => boolean): boolean {
    const { core, stateCheck } = this.#options;
    const fitness = (id: MemberId) =>
      2 * Number(this.#fit.has(id)) + Number(this.keepsUp(id));
    const [best] = [...core.progress()]
      .filter(([id, { isActive }]) =>
        isActive && core.configuration.voters.includes(id) &&
        isConnected(id) && !stateCheck.isOutvoted(id)
      )
      .sort(([a, progressOfA], [b, progressOfB]) =>
        fitness(b) - fitness(a) || progressOfB.match - progressOfA.match
      );
    if (best === undefined) return false;
    // Give the last transfer time to finish. A second target would campaign against the first.
    if (this.#ticks - this.#last.tick >= RESIGN_TICKS) {
      this.#transfer(best[0], STOPPING);
    }
    return true;
  }

  /** True if the target responds and has stored the log, and hasn't been tried too recently. */
  #mayTransferTo(target: MemberId): boolean {
    const { core } = this.#options;
    const last = this.#last;
    if (target === last.target && this.#ticks - last.tick < last.pauseTicks) {
      return false;
    }
    const follower = core.progress().get(target);
    return follower?.isActive === true &&
      follower.match >= core.lastIndex - PROMOTION_LAG_MAX;
  }

  #transfer(target: MemberId, reason: string): void {
    const tick = this.#ticks;
    const last = this.#last;
    const isRepeated = target === last.target &&
      tick - last.tick < BACKOFF_FACTOR * last.pauseTicks;
    const pauseTicks = isRepeated
      ? Math.min(BACKOFF_FACTOR * last.pauseTicks, PAUSE_TICKS_MAX)
      : PAUSE_TICKS_MIN;
    this.#last = { target, tick, pauseTicks };
    this.#sinceTick = tick;
    this.#reason = reason;
    this.#options.enqueue({ type: "transfer", target });
  }
}

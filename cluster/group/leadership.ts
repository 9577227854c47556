/**
 * Decides when a leader hands its group to another replica, and when it refuses writes for lack of
 * space.
 *
 * A replica is _unfit_ to lead if its disk is full, filling up or slow, or if its data is wrong.
 * Followers say so in their responses to heartbeats. An unfit leader steps down in favor of a fit
 * follower, and a leader hands over to the replica that the balancer prefers only if that replica
 * is fit.
 *
 * @module
 */

import { PROMOTION_LAG_MAX } from "../../replicate/leader.ts";
import { hasQuorum, isVoter } from "../../replicate/members.ts";
import type { MemberId, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { StateCheck } from "./state_check.ts";

/** The pause between two transfers, each of which holds up writes. */
const PAUSE_TICKS_MIN = 40;
/**
 * A node can also lose its groups again and again for a reason that it doesn't report, such as a
 * lack of CPU time. So each further transfer to the same replica waits longer by this factor.
 */
const BACKOFF_FACTOR = 8;
const PAUSE_TICKS_MAX = 6000;
/** The pause between the attempts of a node that stops. */
const RESIGN_TICKS = 10;

export interface LeadershipOptions {
  readonly core: Pick<
    ReplicaStatus,
    "configuration" | "lastIndex" | "progress"
  >;
  readonly clock: Pick<GroupClock, "givenTicks">;
  readonly stateCheck: Pick<StateCheck, "isDiverged" | "isOutvoted">;
  readonly outputs: Pick<GroupOutputs, "writeRefusal" | "isUnfit">;
  /** Queues a transfer of leadership for the next Ready cycle. */
  readonly enqueue: (input: { type: "transfer"; target: MemberId }) => void;
}

/** Tracks which replicas are fit to lead, and starts transfers of leadership. */
export class Leadership {
  readonly #options: LeadershipOptions;
  /** The voters that have told this leader that they could lead. */
  readonly #fit = new Set<MemberId>();
  /** The voters that have reported a full disk to this leader. */
  readonly #full = new Set<MemberId>();
  /** When this replica became the leader, or last tried a transfer. */
  #sinceTick = 0;
  /** The last transfer, and the pause before the next one to the same replica. */
  #last = { target: "", tick: -Infinity, pauseTicks: 0 };

  constructor(options: LeadershipOptions) {
    this.#options = options;
  }

  get #ticks(): number {
    return this.#options.clock.givenTicks;
  }

  #isUnfit(): boolean {
    return this.#options.outputs.writeRefusal() !== null ||
      this.#options.stateCheck.isDiverged || this.#options.outputs.isUnfit();
  }

  /**
   * True if the leader must refuse writes that need space: its own disk is full, or full disks of
   * followers leave no majority that could store them.
   */
  get lacksSpace(): boolean {
    const full = this.#full;
    return this.#options.outputs.writeRefusal() !== null || full.size > 0 &&
        !hasQuorum(this.#options.core.configuration, (id) => !full.has(id));
  }

  /** Call for every message to another member: adds this replica's fitness if it belongs there. */
  report(message: Message): Message {
    if (message.type !== "heartbeatReply" || !this.#isUnfit()) return message;
    const isFull = this.#options.outputs.writeRefusal() !== null;
    return { ...message, ...isFull && { diskFull: true }, unfit: true };
  }

  /** Call for every message from another member. */
  received(message: Message): void {
    if (message.type !== "heartbeatReply") return;
    const { from, unfit, diskFull } = message;
    const { configuration } = this.#options.core;
    if (diskFull && isVoter(configuration, from)) this.#full.add(from);
    else this.#full.delete(from);
    // A follower that has just restarted may not know yet that its data is wrong.
    const isWrong = this.#options.stateCheck.isOutvoted(from);
    if (unfit || diskFull || isWrong) this.#fit.delete(from);
    else if (configuration.voters.includes(from)) this.#fit.add(from);
  }

  roleChanged(): void {
    this.#fit.clear();
    this.#full.clear();
    this.#sinceTick = this.#ticks;
  }

  /** Call regularly on the leader. If all followers are unfit, too, the leader stays. */
  stepDownIfUnfit(): void {
    if (!this.#isUnfit()) return;
    if (this.#ticks - this.#last.tick < PAUSE_TICKS_MIN) return;
    const target = [...this.#fit].find((id) => this.#mayTransferTo(id));
    if (target !== undefined) this.#transfer(target);
  }

  /** Call regularly on the leader, with the replica that should lead. */
  prefer(target: MemberId): void {
    // Right after an election, the reason for it may persist.
    if (this.#ticks - this.#sinceTick < PAUSE_TICKS_MIN) return;
    if (this.#mayTransferTo(target)) this.#transfer(target);
  }

  /**
   * Call regularly on the leader while its node stops. Chooses a fit voter if there is one, and
   * then the longest log. False if no voter can take over.
   */
  resign(isConnected: (member: MemberId) => boolean): boolean {
    const { core, stateCheck } = this.#options;
    const fitness = (id: MemberId) => Number(this.#fit.has(id));
    const [best] = [...core.progress()]
      .filter(([id, { isActive }]) =>
        isActive && core.configuration.voters.includes(id) &&
        isConnected(id) && !stateCheck.isOutvoted(id)
      )
      .sort(([a, progressOfA], [b, progressOfB]) =>
        fitness(b) - fitness(a) || progressOfB.match - progressOfA.match
      );
    if (best === undefined) return false;
    // A second target would compete with the first.
    if (this.#ticks - this.#last.tick >= RESIGN_TICKS) this.#transfer(best[0]);
    return true;
  }

  #mayTransferTo(target: MemberId): boolean {
    const { core } = this.#options;
    const last = this.#last;
    if (!this.#fit.has(target)) return false;
    if (target === last.target && this.#ticks - last.tick < last.pauseTicks) {
      return false;
    }
    const follower = core.progress().get(target);
    return follower?.isActive === true &&
      follower.match >= core.lastIndex - PROMOTION_LAG_MAX;
  }

  #transfer(target: MemberId): void {
    const tick = this.#ticks;
    const last = this.#last;
    const isRepeated = target === last.target &&
      tick - last.tick < BACKOFF_FACTOR * last.pauseTicks;
    const pauseTicks = isRepeated
      ? Math.min(BACKOFF_FACTOR * last.pauseTicks, PAUSE_TICKS_MAX)
      : PAUSE_TICKS_MIN;
    this.#last = { target, tick, pauseTicks };
    this.#sinceTick = tick;
    this.#options.enqueue({ type: "transfer", target });
  }
}

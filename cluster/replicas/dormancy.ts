/**
 * Lets idle replicas lie dormant. An idle group becomes _quiescent_: it sends nothing, not even
 * heartbeats (`cluster/group/quiescence.ts`), but its node would still visit the replica in each
 * tick and in each regular check. With a thousand databases, these visits alone take a large part
 * of a core. No tick and no check visits a dormant replica.
 *
 * ```text
 *   awake ── quiescent, and no work left ──▶ dormant ── any use, or a deadline ──▶ awake
 * ```
 *
 * A dormant replica notices nothing by itself. So all replicas are _roused_ when their surroundings
 * change, such as the connections to other nodes. Rousing only resumes the ticks: the group stays
 * quiescent. Every few minutes, each replica is also _reviewed_: it does its housekeeping, because
 * its history grows old and must be compacted.
 *
 * A replica commits its file and lies dormant about ten seconds after its last request. A database
 * with a lease, such as the lease of a listener, is never idle. The price: an idle database keeps
 * its history up to five minutes longer. And its leader writes no entries just to record the log
 * time, so after a restart, the idle time doesn't count towards the age of that history. Further
 * restarts don't repeat that loss: a group with history from before a restart does write such
 * entries (`isEntryDue` in `cluster/group/leader_duties.ts`).
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { CLOCK_ERROR_MS_MAX } from "../../store/eras.ts";
import type { ReplicaSizes } from "../resources/disk_maintenance.ts";

/** A replica may lie dormant once it has been quiescent and unused for this many ticks. */
const QUIET_TICKS = 100;
/**
 * How often the node looks for replicas that may lie dormant, and for the deadlines of dormant
 * replicas.
 */
const CHECK_TICKS = 20;
/**
 * A dormant replica is reviewed this many times within `historyMs`, and at least every `ticksMax`.
 */
const REVIEWS = { perHistory: 12, ticksMax: 6000 } as const;

/** One check puts at most this many replicas to rest, so that it doesn't stall the node. */
const RESTS_PER_CHECK_MAX = 200;

/** The sums over the dormant replicas. */
export interface DormantTotals extends ReplicaSizes {
  readonly count: number;
}

/** What a node must know about a replica while it doesn't visit the replica. */
export interface DormantState extends ReplicaSizes {
  /** The Unix time at which a key expires or a timer is due; Infinity if never. */
  readonly dueWallMs: number;
  /** The nodes that expect heartbeats for the group (`cluster/node_heartbeats.ts`). */
  readonly followerNodes: readonly string[];
  /** The node of the group's leader. */
  readonly leaderNode: string;
}

export interface DormancyOptions<Replica> {
  readonly settings: Pick<Settings, "tickMs" | "historyMs">;
  /** The Unix time by the clocks of a majority, and the monotonic time. */
  readonly clocks: () => { readonly wallMs: number; readonly nowMs: number };
  /**
   * Describes all else that a quiescent replica would notice in its ticks. Null keeps all replicas
   * awake.
   */
  readonly surroundings: () => string | null;
  /**
   * Does the housekeeping of a quiescent replica. Returns null if the replica still needs ticks.
   */
  readonly review: (replica: Replica) => DormantState | null;
}

export interface IdleReplica {
  readonly isQuiescent: boolean;
  /** Advances the replica's clocks by the ticks that it has missed. */
  skipTicks(count: number): void;
}

export class Dormancy<Replica extends IdleReplica> {
  readonly #options: DormancyOptions<Replica>;
  readonly #reviewTicks: number;
  /** The awake replicas, each with the last tick in which it was used or wasn't quiescent. */
  readonly #awake = new Map<Replica, number>();
  /** The dormant replicas, each with the tick of its last review. The oldest review comes first. */
  readonly #dormant = new Map<
    Replica,
    DormantState & { readonly tick: number }
  >();
  readonly #totals = {
    count: 0,
    headBytes: 0,
    fileBytes: 0,
    pendingBytes: 0,
  };
  /** The size of the largest file of a dormant replica; null until it is needed again. */
  #largestFileBytes: number | null = null;
  /** By node: the number of dormant groups for which it expects heartbeats. */
  readonly #followerNodes = new Map<string, number>();
  /** By node: the number of dormant groups that it leads. */
  readonly #leaderNodes = new Map<string, number>();
  /** No dormant replica has an earlier deadline. */
  #dueWallMs = Infinity;
  #ticks = 0;
  #changes = 0;
  #surroundings: string | null = null;
  /** The Unix time minus the monotonic time at the last check. It changes when the clocks jump. */
  #clockOffsetMs = 0;

  constructor(options: DormancyOptions<Replica>) {
    const { historyMs, tickMs } = options.settings;
    this.#options = options;
    this.#reviewTicks = Math.min(
      historyMs / tickMs / REVIEWS.perHistory,
      REVIEWS.ticksMax,
    );
  }

  get awake(): Replica[] {
    return [...this.#awake.keys()];
  }

  get totals(): DormantTotals {
    return this.#totals;
  }

  /** The size of the largest file of a dormant replica; 0 without any. */
  get largestFileBytes(): number {
    return this.#largestFileBytes ??= this.#dormant.values()
      .reduce((largest, { fileBytes }) => Math.max(largest, fileBytes), 0);
  }

  /** The nodes that expect heartbeats for a dormant group. */
  get followerNodes(): Iterable<string> {
    return this.#followerNodes.keys();
  }

  /** True if a node leads the group of any dormant replica. */
  hasLeaderOn(nodeId: string): boolean {
    return (this.#leaderNodes.get(nodeId) ?? 0) > 0;
  }

  /** Rises whenever a replica begins or ceases to be dormant. */
  get changes(): number {
    return this.#changes;
  }

  isDormant(replica: Replica): boolean {
    return this.#dormant.has(replica);
  }

  /** Call when a replica has started. */
  add(replica: Replica): void {
    this.#awake.set(replica, this.#ticks);
  }

  /** Call when a replica stops. */
  delete(replica: Replica): void {
    this.rouse(replica);
    this.#awake.delete(replica);
  }

  /** Call before a quiescent replica is used. The replica then stays awake for a while. */
  rouse(replica: Replica): void {
    if (this.#dormant.has(replica)) {
      this.#wake(replica);
      this.#changes++;
    } else if (this.#awake.has(replica)) this.#awake.set(replica, this.#ticks);
  }

  /**
   * Rouses all dormant replicas. The awake replicas stay awake for a while, too, because one of
   * them could otherwise become dormant before it has noticed the change.
   */
  rouseAll(): void {
    for (const replica of this.awake) this.rouse(replica);
    for (const replica of this.#dormant.keys()) this.rouse(replica);
  }

  /** Call on every tick. Calls `tickOne` for each awake replica. */
  tick(tickOne: (replica: Replica) => void): void {
    this.#ticks++;
    for (const replica of this.awake) {
      if (!replica.isQuiescent) this.rouse(replica);
      tickOne(replica);
    }
    const isCheckDue = this.#ticks % CHECK_TICKS === 0;
    if (isCheckDue || this.#dormant.size > 0) this.#watchSurroundings();
    if (isCheckDue && this.#surroundings !== null) this.#check();
  }

  #watchSurroundings(): void {
    const before = this.#surroundings;
    this.#surroundings = this.#options.surroundings();
    if (this.#surroundings !== before) this.rouseAll();
  }

  #check(): void {
    const { clocks, settings: { tickMs } } = this.#options;
    const { wallMs, nowMs } = clocks();
    const jumpMs = wallMs - nowMs - this.#clockOffsetMs;
    this.#clockOffsetMs += jumpMs;
    if (Math.abs(jumpMs) > CLOCK_ERROR_MS_MAX) this.rouseAll();
    // A replica must be awake before its deadline, even if the clocks of its own group are ahead.
    const soonMs = wallMs + 2 * CHECK_TICKS * tickMs + CLOCK_ERROR_MS_MAX;
    if (this.#dueWallMs <= soonMs) this.#rouseDue(soonMs);
    this.#reviewOldest(soonMs);
    let rested = 0;
    for (const [replica, usedTick] of this.#awake) {
      const isQuiet = this.#ticks - usedTick >= QUIET_TICKS;
      if (isQuiet && this.#tryToRest(replica, soonMs)) rested++;
      if (rested === RESTS_PER_CHECK_MAX) break;
    }
    this.#changes += rested;
  }

  #reviewOldest(soonMs: number): void {
    for (
      const [replica, { tick }] of this.#dormant.entries().take(
        RESTS_PER_CHECK_MAX,
      )
    ) {
      if (this.#ticks - tick < this.#reviewTicks) return;
      this.#wake(replica);
      if (!this.#tryToRest(replica, soonMs)) this.#changes++;
    }
  }

  #rouseDue(soonMs: number): void {
    this.#dueWallMs = Infinity;
    for (const [replica, { dueWallMs }] of this.#dormant) {
      if (dueWallMs <= soonMs) this.rouse(replica);
      else this.#dueWallMs = Math.min(this.#dueWallMs, dueWallMs);
    }
  }

  /** Makes an awake replica dormant, unless it has work now or by the Unix time `soonMs`. */
  #tryToRest(replica: Replica, soonMs: number): boolean {
    const state = this.#options.review(replica);
    if (state === null || state.dueWallMs <= soonMs) return false;
    this.#awake.delete(replica);
    this.#dormant.set(replica, { ...state, tick: this.#ticks });
    this.#dueWallMs = Math.min(this.#dueWallMs, state.dueWallMs);
    this.#count(state, 1);
    return true;
  }

  #wake(replica: Replica): void {
    const state = this.#dormant.get(replica)!;
    this.#dormant.delete(replica);
    this.#awake.set(replica, this.#ticks);
    this.#count(state, -1);
    replica.skipTicks(this.#ticks - state.tick);
  }

  #count(state: DormantState, sign: 1 | -1): void {
    this.#largestFileBytes = null;
    this.#totals.count += sign;
    this.#totals.headBytes += sign * state.headBytes;
    this.#totals.fileBytes += sign * state.fileBytes;
    this.#totals.pendingBytes += sign * state.pendingBytes;
    const led = this.#leaderNodes.get(state.leaderNode) ?? 0;
    this.#leaderNodes.set(state.leaderNode, led + sign);
    for (const nodeId of state.followerNodes) {
      const groups = (this.#followerNodes.get(nodeId) ?? 0) + sign;
      if (groups === 0) this.#followerNodes.delete(nodeId);
      else this.#followerNodes.set(nodeId, groups);
    }
  }
}

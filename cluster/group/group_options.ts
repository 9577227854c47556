/**
 * What a group gets from the node that it runs on.
 *
 * @module
 */

import type { RefusalCode } from "../../proto/generated/peer.ts";
import type { GroupBudgets } from "../../base/resources/resources.ts";
import type { Priority, Step } from "../../base/resources/scheduler.ts";
import type { Settings } from "../../base/config.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { LargeEntries } from "../disk/large_entries.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { DiskRoom } from "../disk/room.ts";
import { LIMITS } from "../../base/limits.ts";
import type { TimeZones } from "../../base/time/time_zone.ts";
import type { ClockReading, RequestTimes } from "./request_timer.ts";
import type { ChangeRefusal } from "./join.ts";
import type { ClockReadings } from "./wall_clock.ts";
import type { ReplicaOptions } from "../../replicate/effect.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Message,
  SnapshotMeta,
} from "../../replicate/message.ts";
import type { StoreLoader } from "../../store/store_loader.ts";
import type { InitialShard } from "../../store/ownership.ts";
import type { StepLimits } from "../../store/budgets/step_budget.ts";
import type { Handover } from "../../store/rows.ts";

/** How a group reaches the network, the clocks and the rest of its node. */
export interface GroupOutputs {
  /** Sends a message, which may get lost. */
  send(message: Message): void;
  /** Schedules a Ready cycle. */
  wake(): void;
  /**
   * Calls `step` until it returns false, in the time slices of the node's scheduler. Returns true
   * if the work has ended before this call returns.
   */
  runJob(step: Step, priority: Priority): boolean;
  /** Whole milliseconds since the node last gave the group a tick. */
  sinceTickMs(): number;
  /** The Unix time by the clock of a member's node; see `ClockReadings` in `wall_clock.ts`. */
  readonly wallMsOf: ClockReadings["wallMsOf"];
  /** The configuration of the group `default`, to which every node of the cluster belongs. */
  clusterConfiguration(): Configuration;
  /** The node's monotonic clock, and the time that the node has spent waiting for its disk. */
  now(): ClockReading;
  /**
   * Reports where a request has spent its time. Of requests that were queued together, only the
   * first is reported, because it takes the longest.
   */
  timed(request: string, times: RequestTimes): void;
  /** The cluster version that the node knows (see `base/version.ts`). */
  clusterVersion(): number;
  /** The rules of time zones that the node has now. */
  timeZones(): TimeZones;
  /** Brings a snapshot to a member, with the help of `Group.snapshots`. */
  sendSnapshot(to: MemberId): void;
  /**
   * Begins to replace the state on disk with the snapshot that was received for `meta`. The step in
   * which the disk changes to the new state calls `onInstalled`, with the loader of that state.
   */
  installSnapshot(
    meta: SnapshotMeta,
    onInstalled: (loader: StoreLoader) => void,
  ): void;
  /** True if this node is connected to the node of a member. */
  isReachable(member: MemberId): boolean;
  /**
   * Called before an idle replica (`quiescence.ts`) is used. If its node has stopped its ticks,
   * they must resume.
   */
  rouse?(): void;
  /** Called when users or roles may have changed. Only `default` has any. */
  usersChanged(): void;
  /** Called when the catalogue has changed. Only `default` has a catalogue. */
  catalogueChanged(): void;
  /** Called when this replica's role, its term or the leader that it knows has changed. */
  roleChanged(): void;
  /**
   * Called while the last applied entry is a split. Returns false if the replica must apply nothing
   * more, because its node hasn't made the new shard from it yet. The node then wakes the group.
   */
  hasChild(handover: Handover): boolean;
  /** True once a majority has the shard that a split has created, as far as this node knows. */
  isSplitFinished(child: string): boolean;
  /** True if this replica has failed the check of its key index, and another replica has passed. */
  hasPassedPeer?(): boolean;
  /**
   * The copy of this replica from which a split makes its child (`../split/standby.ts`) needs the
   * log entries after this index; Infinity without a copy.
   */
  standbyIndex(): Index;
  /** Reports a message that no correct replica sends, and that the group has therefore ignored. */
  refused(message: Message, reason: string): void;
  /** The room of the node's disk, which decides what the group may still write. */
  diskRoom(): DiskRoom;
  /** True while a sync of the node doesn't end; see `../monitoring/slow_disk.ts`. */
  isDiskHung(): boolean;
  /** Why a restore would soon make this node refuse the writes of other databases; else null. */
  headroomRefusal(): RefusalCode | null;
  /**
   * Why another replica should lead, such as "its disk is slow"; null if this node is fit to lead.
   */
  unfitReason(role: ReplicaStatus["role"]): string | null;
  /**
   * Why these members must not leave the cluster, because other groups need their nodes; null if
   * they may. Only the leader of `default` asks.
   */
  refusalToRemove(members: readonly MemberId[]): ChangeRefusal | null;
  /** The zone of a member of `default`; see `MemberFacts` in `voters.ts`. */
  zoneOf(member: MemberId): string | null | undefined;
  log(
    level: "debug" | "info" | "warn",
    text: string,
    fields?: Record<string, unknown>,
  ): void;
}

export interface GroupOptions {
  id: string;
  member: MemberId;
  disk: ReplicaStorage;
  settings: Settings;
  /** True if this replica should be the first leader of its group; see `early_campaign.ts`. */
  isFirstFounder?: boolean;
  /** True if the group may stop its heartbeats while it is idle; see `quiescence.ts`. */
  quiesces?: boolean;
  /** The seed for the random election timeouts. */
  seed: number;
  /**
   * Identifies this process in its proposals, so that it recognizes them when they are applied.
   * Random, below 2^48, and new after each restart.
   */
  origin: number;
  /** A random id for the cluster, used if this node becomes its first leader. */
  clusterId: string;
  /**
   * If this replica leads a new cluster, it enables authentication with this secret; empty to leave
   * it disabled.
   */
  tokenSecret: string;
  outputs: GroupOutputs;
  /** Set if the node has loaded the store in steps. Otherwise, the group loads it at once. */
  loader?: StoreLoader | undefined;
  /** What the group owned when it was created. Absent in a database without shards. */
  initialShard?: InitialShard | undefined;
  /** How much one step of applying an entry may do. Default: `STEP_LIMITS`. */
  stepLimits?: StepLimits | undefined;
  /**
   * Makes the large entries of all groups of a node take turns. Default: an object for this group
   * alone.
   */
  largeEntries?: LargeEntries;
  /** Overrides the limits of the Raft core. */
  raft?: Partial<ReplicaOptions>;
  /** The limits for pending requests and watches, shared with the database's other shards. */
  budgets?: GroupBudgets | undefined;
}

/** The options of the group's Raft core, which continues from the disk. */
export function replicaOptions(
  { member, disk, seed, settings, raft }: GroupOptions,
): ReplicaOptions {
  return {
    id: member,
    storage: disk,
    hardState: disk.hardState,
    applied: disk.storeState.appliedIndex,
    configuration: disk.configuration.configuration,
    // The saved configuration is from the last applied configuration entry, so it is still in
    // effect at the applied index. The core then scans only the entries after that index.
    configurationIndex: disk.storeState.appliedIndex,
    seed,
    electionTicksMin: settings.electionTicksMin,
    heartbeatTicks: settings.heartbeatTicks,
    appendBytesMax: LIMITS.appendBytesMax,
    inflightMessagesMax: LIMITS.inflightMessagesMax,
    inflightBytesMax: LIMITS.inflightBytesMax,
    uncommittedBytesMax: LIMITS.uncommittedBytesMax,
    applyBytesMax: LIMITS.applyBytesMax,
    ...raft,
  };
}

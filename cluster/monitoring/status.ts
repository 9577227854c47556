/**
 * The status of a node, as the gRPC method `Cluster.Status` returns it. `cluster/host.ts` collects
 * the facts, and `StatusResponse` in `proto/kvstore.proto` describes the fields.
 *
 * @module
 */

import { type Config, isForDevelopment } from "../../base/config.ts";
import type { Readiness } from "../../base/monitoring/readiness.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import type {
  Copy,
  StatusResponse,
  ZoneLoss,
} from "../../proto/generated/kvstore.ts";
import { isJoint, isVoter, membersOf } from "../../replicate/members.ts";
import type { Configuration } from "../../replicate/message.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { Shortfall, WeakestGroup } from "../placement/redundancy.ts";
import type { ReplicaSummary } from "../replicas/replica_summary.ts";
import type { DiskSpace } from "../resources/disk_space.ts";
import type { VerificationState } from "../verification/verification.ts";

/** The facts from which the status of a node is made. */
export interface StatusFacts {
  /** The node's replica of `default`. */
  readonly main: ReplicaSummary;
  readonly readiness: Readiness;
  /** The size of the files of all running replicas. */
  readonly diskBytes: number;
  /** The size of their data, as the list of the databases counts it. */
  readonly dataBytes: number;
  /** Why the disk or the memory has no room for writes; null if both have room. */
  readonly writeRefusal: string | null;
  readonly space:
    & DiskSpace
    & Pick<
      StatusResponse,
      | "nodesWithoutCopyRoom"
      | "lacksDeleteRoom"
      | "isFreeingSpace"
      | "deletingDatabases"
    >;
  /** Each warning is empty if all is well. */
  readonly clockWarning: string;
  readonly diskWarning: string;
  /** The snapshots that this node is sending. */
  readonly copies: readonly Copy[];
  readonly verification: VerificationState;
  /** True if no database is waiting for a replica that would make the stop of a node safer. */
  readonly isReplicated: boolean;
  /** The group that can lose the fewest nodes; null if `default` is the only database. */
  readonly weakest: WeakestGroup | null;
  /** The zone of each member whose zone is known. */
  readonly zones: ReadonlyMap<string, string>;
  readonly zoneLosses: readonly ZoneLoss[];
  /** Why no majority can rely on a member's replica of `default`; null if a majority can. */
  readonly shortfallOf: (member: string) => Shortfall | null;
  readonly isConnected: (nodeId: string) => boolean;
  /** The address of a member; undefined if this node knows none that it may report. */
  readonly addressOf: (
    configuration: Configuration,
    member: string,
  ) => string | undefined;
}

/** Most fields of a `StatusResponse` about `default`, with `revision` in place of the header. */
export function statusOf(node: StatusFacts, config: Config) {
  const { cluster } = config;
  const { main, readiness: { isReady, reason }, weakest } = node;
  const configuration = main.latestConfiguration;
  const members = membersOf(configuration);
  const memberCount = members.length;
  // Until all have left a joint configuration, the old and the new voters each need a majority.
  const isChanging = [configuration, main.appliedConfiguration].some(isJoint);
  return {
    cluster,
    clusterId: main.clusterId,
    memberCount,
    learnerCount: members.filter((id) => !isVoter(configuration, id)).length,
    isForDevelopment: memberCount === 1 && isForDevelopment(config),
    restoredRevision: main.restoredRevision,
    defaultAppliedIndex: main.appliedIndex,
    role: roleOf(main),
    leader: main.leader === null ? "" : nodeOfMember(main.leader),
    ...replicaStatus(main),
    diskBytes: node.diskBytes,
    dataBytes: node.dataBytes,
    version: RELEASE,
    clusterVersion: main.clusterVersion,
    clusterVersionMax: CLUSTER_VERSION_MAX,
    members: memberStatus(main, node).map((member) => {
      const shortfall = node.shortfallOf(member.memberId) ??
        (isChanging ? "in a change of voters" : null);
      const zone = node.zones.get(member.memberId);
      return { ...member, zone, ...shortfall !== null && { shortfall } };
    }),
    writeRefusal: node.writeRefusal ?? "",
    ...node.space,
    notReady: isReady ? "" : reason,
    warning: isReady ? reason : "",
    isReplicated: node.isReplicated,
    clockWarning: node.clockWarning,
    timeMs: main.wallMs,
    diskWarning: node.diskWarning,
    copies: node.copies,
    verifiedAtMs: node.verification.verifiedAtMs,
    isVerificationOverdue: node.verification.isOverdue,
    damagedFiles: node.verification.damaged,
    weakestShard: weakest?.name ?? "",
    spareReplicas: weakest?.spareReplicas ?? 0,
    zoneLosses: node.zoneLosses,
    // The caller replaces these fields if the client asks about another database than `default`.
    shards: 0,
    proxies: false,
    database: "",
  };
}

/** The fields about the log and the data of a replica. Without a replica, the numbers are 0. */
export function replicaStatus(replica: ReplicaSummary | undefined) {
  return {
    revision: replica?.revision ?? 0,
    term: replica?.term ?? 0,
    commitIndex: replica?.commitIndex ?? 0,
    appliedIndex: replica?.appliedIndex ?? 0,
    firstIndex: replica?.firstIndex ?? 0,
    lastIndex: replica?.lastIndex ?? 0,
    compactRevision: replica?.compactRevision ?? 0,
    stateHash: replica?.stateHash.toString(16).padStart(8, "0") ?? "",
    keys: replica?.counts.keys ?? 0,
    messages: replica?.counts.messages ?? 0,
    indexes: replica?.indexes,
  };
}

function roleOf({ member, role, latestConfiguration }: ReplicaSummary): string {
  if (latestConfiguration.learners.includes(member)) return "learner";
  return role === "preCandidate" ? "pre-candidate" : role;
}

/**
 * Lists the members of a replica's group. Only the leader knows how far each member has copied the
 * log.
 */
export function memberStatus(
  { member, latestConfiguration: configuration, progress }: ReplicaSummary,
  { addressOf, isConnected }: Pick<StatusFacts, "addressOf" | "isConnected">,
) {
  const { learners } = configuration;
  return membersOf(configuration).map((memberId) => {
    const nodeId = nodeOfMember(memberId);
    const follower = progress.get(memberId);
    return {
      memberId,
      nodeId,
      address: addressOf(configuration, memberId) ?? "",
      suffrage: learners.includes(memberId) ? "learner" : "voter",
      matchIndex: follower?.match ?? 0,
      progress: follower?.state ?? "",
      // A paused process keeps its connections, but the leader soon misses its responses.
      connected: memberId === member ||
        (isConnected(nodeId) && follower?.isActive !== false),
    };
  });
}

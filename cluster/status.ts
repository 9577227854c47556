/**
 * The status of a node, as `Cluster.Status` returns it.
 *
 * @module
 */

import type { Config } from "../base/config.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import type { Group } from "./group/group.ts";
import { type MemberIdentity, nodeOfMember } from "./peer/identity.ts";
import type { Readiness } from "../base/readiness.ts";
import type { WeakestGroup } from "./placement/redundancy.ts";
import { membersOf, placeOf } from "../replicate/members.ts";

export interface StatusParts {
  readonly config: Pick<Config, "cluster" | "nodes">;
  readonly identity: Pick<MemberIdentity, "memberId">;
  readonly group: Group;
  readonly diskBytes: number;
  isConnected(nodeId: string): boolean;
  readonly uptimeMs: number;
  /** Why this node refuses writes; null if it accepts them. */
  readonly writeRefusal: string | null;
  readonly readiness: Readiness;
  /** Empty if there is nothing to do about the certificate. */
  readonly certificateWarning: string;
  /** Null if `default` is the only group. */
  readonly weakest: WeakestGroup | null;
  readonly isReplicated: boolean;
  readonly diskWarning: string;
}

/** A `StatusResponse` with `revision` in place of its header. */
export function statusOf(parts: StatusParts) {
  const { leader } = parts.group.core;
  const { isReady, reason } = parts.readiness;
  return {
    cluster: parts.config.cluster,
    role: roleOf(parts),
    leader: leader === null ? "" : nodeOfMember(leader),
    ...replicaStatus(parts.group),
    diskBytes: parts.diskBytes,
    version: RELEASE,
    clusterVersion: parts.group.clusterVersion,
    clusterVersionMax: CLUSTER_VERSION_MAX,
    members: memberStatus(parts),
    uptimeMs: parts.uptimeMs,
    writeRefusal: parts.writeRefusal ?? "",
    notReady: isReady ? "" : reason,
    warning: isReady ? reason : "",
    certificateWarning: parts.certificateWarning,
    isReplicated: parts.isReplicated,
    diskWarning: parts.diskWarning,
    weakestShard: parts.weakest?.name ?? "",
    spareReplicas: parts.weakest?.spareReplicas ?? 0,
    // These fields describe another database than `default`.
    shards: 0,
    proxies: false,
    database: "",
  };
}

/** The log and the data of a replica. If the node has none, the numbers are 0. */
export function replicaStatus(group: Group | undefined) {
  const { core, store } = group ?? {};
  return {
    revision: store?.revision ?? 0,
    term: core?.term ?? 0,
    commitIndex: core?.commit ?? 0,
    appliedIndex: store?.state.appliedIndex ?? 0,
    firstIndex: core?.firstIndex ?? 0,
    lastIndex: core?.lastIndex ?? 0,
    compactRevision: store?.state.compactRevision ?? 0,
    stateHash: store?.state.hash.toString(16).padStart(8, "0") ?? "",
    keys: store?.metrics.keys ?? 0,
  };
}

function roleOf({ group, identity }: StatusParts): string {
  const { role, configuration } = group.core;
  if (configuration.learners.includes(identity.memberId)) return "learner";
  return role === "preCandidate" ? "pre-candidate" : role;
}

function memberStatus(parts: StatusParts) {
  const { config, identity } = parts;
  const { core } = parts.group;
  const { learners } = core.configuration;
  const progress = core.progress();
  return membersOf(core.configuration).map((memberId) => {
    const nodeId = nodeOfMember(memberId);
    const known = config.nodes.find(({ id }) => id === nodeId);
    const follower = progress.get(memberId);
    return {
      memberId,
      nodeId,
      address: placeOf(core.configuration, memberId)?.address ??
        known?.address ?? "",
      suffrage: learners.includes(memberId) ? "learner" : "voter",
      matchIndex: follower?.match ?? 0,
      progress: follower?.state ?? "",
      // A paused process keeps its connections, but the leader soon misses its responses.
      connected: memberId === identity.memberId ||
        parts.isConnected(nodeId) && follower?.isActive !== false,
    };
  });
}

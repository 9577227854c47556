/**
 * The status of a node, as `Cluster.Status` returns it.
 *
 * @module
 */

import type { Config } from "../base/config.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import type { Group } from "./group/group.ts";
import type { NodeHost } from "./host.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { membersOf, placeOf } from "../replicate/members.ts";

/** The fields of a `StatusResponse` that the host knows, with `revision` in place of the header. */
export function statusOf(host: NodeHost, { cluster, nodes }: Config) {
  const { group, group: { core: { leader } }, redundancy } = host;
  const { isReady, reason } = host.health.readiness;
  const { clusterId, restore } = group.store.state;
  return {
    cluster,
    clusterId,
    memberCount: membersOf(group.core.configuration).length,
    restoredRevision: restore?.id ? restore.revision : 0,
    role: roleOf(group),
    leader: leader === null ? "" : nodeOfMember(leader),
    ...replicaStatus(group),
    diskBytes: host.replicas.all
      .reduce((sum, { disk }) => sum + disk.rows.bytes, 0),
    version: RELEASE,
    clusterVersion: group.clusterVersion,
    clusterVersionMax: CLUSTER_VERSION_MAX,
    members: memberStatus(group, nodes, (id) => host.peers.connected(id)),
    writeRefusal: host.writeRefusal ?? host.memory.refusal ?? "",
    notReady: isReady ? "" : reason,
    warning: isReady ? reason : "",
    isReplicated: redundancy.isReplicated,
    clockWarning: host.clockWarning,
    timeMs: group.wallMs,
    diskWarning: host.slowDisk.warning,
    weakestShard: redundancy.weakest?.name ?? "",
    spareReplicas: redundancy.weakest?.spareReplicas ?? 0,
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

function roleOf({ member, core: { role, configuration } }: Group): string {
  if (configuration.learners.includes(member)) return "learner";
  return role === "preCandidate" ? "pre-candidate" : role;
}

export function memberStatus(
  { core, member }: Group,
  nodes: Config["nodes"],
  isConnected: (nodeId: string) => boolean,
) {
  const { learners } = core.configuration;
  const progress = core.progress();
  return membersOf(core.configuration).map((memberId) => {
    const nodeId = nodeOfMember(memberId);
    const known = nodes.find(({ id }) => id === nodeId);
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
      connected: memberId === member ||
        isConnected(nodeId) && follower?.isActive !== false,
    };
  });
}

/**
 * What the status says about zones: whether the cluster survives the loss of each, and which are
 * down. The nodes compute the first, in `cluster/placement/zone_loss.ts`.
 *
 * @module
 */

import { listed } from "../../base/encoding/text.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";

/** A member of the cluster. */
export interface ZoneMember {
  readonly nodeId: string;
  /** Undefined if the node has no zone, or if no responding node knows it. */
  readonly zone?: string | undefined;
  /** False for a node that was added, and hasn't joined yet. */
  readonly isStarted: boolean;
  /** True if it responds, or if others are connected to it. */
  readonly isRunning: boolean;
}

/** Whether a cluster survives the loss of a zone. */
export type ZoneVerdict =
  /** No node has a zone, no node knows enough yet, or a node's release doesn't report on zones. */
  | { readonly type: "unknown" }
  | { readonly type: "survives" }
  /** A cluster in one zone isn't meant to survive its loss, so that is no reason to act. */
  | { readonly type: "oneZone"; readonly text: string }
  | { readonly type: "stops"; readonly text: string };

/**
 * Joins the reports of some nodes. The nodes can disagree, because they reach different replicas.
 * So the cluster only survives the loss of a zone if one node confirms that, and none denies it.
 */
export function zoneVerdictOf(
  statuses: readonly Pick<NodeStatus, "zoneLosses">[],
  members: readonly ZoneMember[],
): ZoneVerdict {
  const losses = statuses.flatMap(({ zoneLosses }) => zoneLosses);
  const zones = [...new Set(losses.map(({ zone }) => zone))].sort();
  const confirmed = losses.filter(({ isUnconfirmed }) => !isUnconfirmed);
  const zonesByShard = new Map<string, string[]>();
  for (const zone of zones) {
    const stop = confirmed.find((loss) =>
      loss.zone === zone && loss.stoppedShard
    );
    if (stop === undefined) continue;
    const shard = stop.stoppedShard;
    zonesByShard.set(shard, [...zonesByShard.get(shard) ?? [], zone]);
  }
  if (zonesByShard.size === 0) {
    const isKnown = zones.length > 0 &&
      statuses.every(({ zoneLosses }) => zoneLosses.length > 0) &&
      zones.every((zone) => confirmed.some((loss) => loss.zone === zone));
    return { type: isKnown ? "survives" : "unknown" };
  }
  const text = [
    ...[...zonesByShard].map(([shard, zones]) =>
      `the loss of zone ${zones.join(" or ")} would stop ${shard}`
    ),
    ...withoutZoneText(members),
  ].join("; ");
  return { type: zones.length === 1 ? "oneZone" : "stops", text };
}

/** Names the running nodes without a zone, if there are any. They count as lost with each zone. */
function withoutZoneText(members: readonly ZoneMember[]): string[] {
  const nodes = nodesOf(
    members.filter(({ zone, isStarted, isRunning }) =>
      isStarted && isRunning && zone === undefined
    ),
  );
  if (nodes.length === 0) return [];
  return [`${listed(nodes)} ${nodes.length === 1 ? "has" : "have"} no zone`];
}

/** A line for each zone in which no node is running. */
export function downZoneLinesOf(members: readonly ZoneMember[]): string[] {
  const started = members.filter(({ isStarted }) => isStarted);
  const zones = new Set(started.flatMap(({ zone }) => zone ?? []));
  return [...zones].sort().flatMap((zone) => {
    const inZone = started.filter((member) => member.zone === zone);
    if (inZone.some(({ isRunning }) => isRunning)) return [];
    return `Zone ${zone} is down, with ${listed(nodesOf(inZone))}`;
  });
}

/** While a node is replaced, it has two members. */
function nodesOf(members: readonly ZoneMember[]): string[] {
  return [...new Set(members.map(({ nodeId }) => nodeId))];
}

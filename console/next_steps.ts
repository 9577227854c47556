/**
 * What the console's page Overview advises below its verdict: about missing nodes, too few
 * replicas, and zones.
 *
 * @module
 */

import { listed } from "../base/encoding/text.ts";
import type {
  ClusterSummary,
  MemberCondition,
} from "../client/admin/cluster_summary.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";

/** The fewest voters, replicas or zones of which a majority is left after the loss of one. */
const FOR_ONE_LOSS = 3;

interface Cluster {
  readonly members: readonly Pick<
    MemberCondition,
    "nodeId" | "zone" | "isRunning"
  >[];
  readonly databases: readonly Pick<DatabaseInfo, "name" | "replicas">[];
}

/** A sentence or two for each risk that the verdict names. */
export function nextStepsOf(
  summary: ClusterSummary,
  cluster: Cluster,
): string[] {
  const down = idsOf(cluster.members.filter(({ isRunning }) => !isRunning));
  // The other risks may only follow from the missing nodes.
  if (down.length > 0) return [stepForDown(down, summary)];
  if (!summary.acceptsWrites || summary.isForDevelopment) return [];
  return [
    ...summary.survivesLoss ? [] : stepsForReplicas(cluster),
    ...summary.dependsOnZone ? [stepForZones(cluster)] : [],
  ];
}

/**
 * Marks the replicas on nodes that are down as unavailable. Without a majority, the list of
 * databases is from before the last failure, and lacks that node.
 */
export function withDown(
  database: DatabaseInfo,
  down: readonly string[],
): DatabaseInfo {
  const shards = database.shards.map((shard) => {
    const missing = shard.nodes.filter((nodeId) => down.includes(nodeId));
    const unavailable = [...new Set([...shard.unavailable, ...missing])];
    return { ...shard, unavailable };
  });
  return { ...database, shards };
}

function stepForDown(
  down: readonly string[],
  { acceptsWrites }: ClusterSummary,
): string {
  if (acceptsWrites) {
    const commands = down.map((nodeId) => `dkv member replace ${nodeId}`);
    return `Start ${listed(down)}. If a machine is lost, run: ${
      commands.join(", or ")
    }`;
  }
  // A node that is alone can't tell whether the other nodes are down or it is cut off from them, so
  // the advice covers both.
  return `This node can't reach ${down.join(" or ")}. ` +
    "If these nodes are running, the network has failed, and their own consoles may tell you more. " +
    "Otherwise start them. If their disks are lost, see docs/operations/restore.md.";
}

function stepsForReplicas({ members, databases }: Cluster): string[] {
  if (idsOf(members).length < FOR_ONE_LOSS) {
    return [
      `To survive the loss of a node, the cluster needs ${FOR_ONE_LOSS} nodes. Add them on the page Administration.`,
    ];
  }
  const [first, ...others] = databases
    .filter(({ replicas = FOR_ONE_LOSS }) => replicas < FOR_ONE_LOSS);
  if (first === undefined) return [];
  const more = others.length > 0
    ? `, like each other database with fewer than ${FOR_ONE_LOSS},`
    : "";
  return [
    `${first.name}${more} needs more replicas. Run: dkv database replicas ${first.name} --replicas ${FOR_ONE_LOSS}`,
  ];
}

function stepForZones({ members }: Cluster): string {
  const without = idsOf(members.filter(({ zone }) => zone === undefined));
  const zones = new Set(members.map(({ zone }) => zone));
  const step = without.length > 0
    ? `restart ${listed(without)} with a zone`
    : zones.size < FOR_ONE_LOSS
    ? "add a node in a third zone"
    : `give each database at least ${FOR_ONE_LOSS} replicas, with a majority outside each zone`;
  return `To survive the loss of a zone, ${step}. See docs/operations/zones.md.`;
}

/** While a node is replaced, it has two members. */
function idsOf(members: Cluster["members"]): string[] {
  return [...new Set(members.map(({ nodeId }) => nodeId))];
}

/**
 * The first line of `dkv status` and of the console: whether the cluster accepts writes, and how
 * many nodes it can lose before it doesn't, or which zones.
 *
 * The input has one `NodeRow` for each address that the client has asked. The nodes may disagree,
 * so the best informed status, the _view_, supplies the list of members. `membersOf` gives each
 * member at most one _problem_, such as `unreachable`, from the view and from the member's `own`
 * status. A voter without a problem is _complete_. `summaryOf` then chooses one verdict, and names
 * the problems in its text.
 *
 * `upgradeOf` and `timeZoneWarningOf` make two further lines, which don't affect the verdict.
 *
 * @module
 */

import {
  FAULT_WORDS,
  isLimited,
  type MemberStatus,
  type NodeStatus,
} from "../../proto/formats/node_status.ts";
import { counted, listed } from "../../base/encoding/text.ts";
import type { ConnectionFailure } from "../transport/unreachable.ts";
import { type ZoneMember, zoneVerdictOf } from "./zone_summary.ts";

/** The status of one node, or the reason why it is unknown. */
export interface NodeRow {
  readonly address: string;
  readonly status?: NodeStatus;
  /** {@linkcode UNREACHABLE}, or what a node without data is waiting for. */
  readonly error?: string;
  /** The client's error if the node is unreachable. */
  readonly cause?: string;
  /** The connection failure that `cause` describes, as structured data. */
  readonly failure?: ConnectionFailure | undefined;
  /** True if `error` is from the node itself, which can't take part yet. */
  readonly hasResponded?: boolean;
  /**
   * True if the unreachable node's port accepts connections: its process exists, but doesn't run.
   */
  readonly isStalled?: boolean;
  /** True if the node is in another cluster, which `error` names. */
  readonly isForeign?: boolean;
}

/**
 * Replaces the status of each node that belongs to another cluster than `clusterId` with an error.
 * Without `clusterId`, the cluster of most of the nodes counts as the right cluster.
 */
export function inOneCluster(
  rows: readonly NodeRow[],
  clusterId?: string,
): NodeRow[] {
  const ids = rows.flatMap(({ status }) => status?.clusterId || []);
  const count = (id: string) => ids.filter((other) => other === id).length;
  clusterId ||= ids.toSorted((a, b) => count(b) - count(a))[0];
  return rows.map((row) => {
    const id = row.status?.clusterId;
    if (!id || id === clusterId) return row;
    const error = `in another cluster, ${id}`;
    return { address: row.address, error, hasResponded: true, isForeign: true };
  });
}

export const UNREACHABLE = "unreachable";
/**
 * Describes a node that accepts connections, but doesn't respond. The text names several causes
 * because they look the same from outside: a node that waits for a read does nothing else.
 */
export const STALLED =
  "stalled (by a hanging disk, or a paused or overloaded process)";

export interface ClusterSummary {
  readonly acceptsWrites: boolean;
  /**
   * True if every database keeps its majority when any one node stops, or has too few replicas by
   * design.
   */
  readonly mayStopNode?: true;
  /** True if any one node can be lost and replaced, while every database accepts writes. */
  readonly survivesLoss?: true;
  /** True if the cluster has several zones, and the loss of one would stop a database. */
  readonly dependsOnZone?: true;
  /** True for a single node for development that accepts writes. It needn't survive a loss. */
  readonly isForDevelopment?: true;
  /** True if `text` is the warning of one node, and begins with the id of that node. */
  readonly isWarning?: true;
  /** True if that warning says that the replicas of a database have different data. */
  readonly dataDiffers?: true;
  readonly text: string;
}

/** If a node that isn't ready lacks more log entries, the summary shows its progress. */
const LAG_MAX = 1000;

/**
 * Summarizes the cluster from the status of its nodes. Returns null if no node has sent a status.
 * The summary is the warning of a node, if there is one, and otherwise the verdict of `verdictOf`.
 * But a verdict that writes are refused wins over a warning, unless the data differs.
 */
export function summaryOf(rows: readonly NodeRow[]): ClusterSummary | null {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const view = viewOf(statuses);
  if (view === undefined) return null;
  const verdict = verdictOf(rows, view);
  const warningOf = (...faults: string[]) =>
    statuses.find(({ warning }) =>
      faults.some((words) => warning.includes(words))
    );
  const differing = warningOf(FAULT_WORDS.outvoted, FAULT_WORDS.undecided);
  const refusing = warningOf(FAULT_WORDS.noMajority, FAULT_WORDS.restoring);
  const warned = differing ?? refusing ??
    statuses.find(({ warning }) => warning !== "");
  if (!warned || (!verdict.acceptsWrites && !differing)) return verdict;
  return {
    acceptsWrites: verdict.acceptsWrites && !refusing,
    isWarning: true,
    ...differing && { dataDiffers: true },
    text: `${warned.nodeId}: ${warned.warning}`,
  };
}

/**
 * Without a login, the verdict says only whether writes are accepted. Otherwise, the first verdict
 * that applies wins. With these verdicts, `acceptsWrites` is false:
 *
 * 1. `no majority`: too few voters of `default` are running.
 * 2. `cannot accept writes`: the view's node refuses writes, or no majority of the voters has room,
 *    or no node is both ready and has room.
 * 3. `no majority for SHARD`.
 *
 * With the verdicts of `survivalOf`, `acceptsWrites` is true, and a text about zones may follow:
 *
 * 4. `cannot lose another node`, because a node has a damaged file.
 * 5. `a single node, for development`.
 * 6. `cannot lose another node`, because the complete voters are at most a bare majority, or else a
 *    node has no room for a copy, or else a shard has no replica to spare.
 * 7. `survives the loss of N nodes`.
 */
function verdictOf(rows: readonly NodeRow[], view: NodeStatus): ClusterSummary {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  // Without a login, a node reports only its role and its health.
  if (isLimited(view)) {
    const acceptsWrites = statuses.some(isWritable);
    const verb = acceptsWrites ? "accepts" : "does not accept";
    return { acceptsWrites, text: `${verb} writes; log in to see more` };
  }
  const informed = statuses.filter((status) =>
    status === view || status.notReady === ""
  );
  // The weakest shard is the shard or database that can lose the fewest nodes, and `spareReplicas`
  // is that number, which is negative without a majority. Take the most pessimistic report. The
  // nodes can disagree, because they reach different replicas, and their information differs in
  // age.
  const [{ weakestShard, spareReplicas } = view] = informed.filter((status) =>
    status.weakestShard !== ""
  ).sort((a, b) => a.spareReplicas - b.spareReplicas);
  const members = membersOf(rows);
  const problems = problemText(members);
  const voters = members.filter(({ isVoter }) => isVoter);
  const majority = Math.floor(voters.length / 2) + 1;
  const missing = voters.filter(({ isRunning }) => !isRunning);
  if (voters.length - missing.length < majority) {
    const text = `no majority: ${problemText(missing)}`;
    return { acceptsWrites: false, text };
  }
  const full = voters.filter(({ nodeId }) =>
    statuses.some((status) => status.nodeId === nodeId && status.writeRefusal)
  );
  const acceptsWrites = view.writeRefusal === "" &&
    voters.length - full.length >= majority && statuses.some(isWritable);
  if (!acceptsWrites) {
    const text = `cannot accept writes: ${problems || view.writeRefusal}`;
    return { acceptsWrites, text };
  }
  if (weakestShard !== "" && spareReplicas < 0) {
    const cause = problems || "too few of its replicas are available";
    const text = `no majority for ${weakestShard}: ${cause}`;
    return { acceptsWrites: false, text };
  }
  const zones = zoneVerdictOf(informed, members);
  const survival = survivalOf(statuses, {
    members,
    weakestShard,
    spareReplicas,
    survivesZone: zones.type === "survives",
  });
  if (!("text" in zones)) return survival;
  return {
    ...survival,
    text: `${survival.text}; ${zones.text}`,
    ...zones.type === "stops" && { dependsOnZone: true },
  };
}

/** True if the summary gives no reason to act. */
export function isFine(summary: ClusterSummary): boolean {
  if (summary.dependsOnZone) return false;
  return summary.survivesLoss ?? summary.isForDevelopment ?? false;
}

/** How many nodes a cluster that accepts writes can lose. */
function survivalOf(
  statuses: readonly NodeStatus[],
  { members, weakestShard, spareReplicas, survivesZone }:
    & Pick<NodeStatus, "weakestShard" | "spareReplicas">
    & { members: readonly MemberCondition[]; survivesZone: boolean },
): ClusterSummary {
  const acceptsWrites = true;
  const problems = problemText(members);
  const voters = members.filter(({ isVoter }) => isVoter);
  const majority = Math.floor(voters.length / 2) + 1;
  // A node with damage stops by itself, as soon as the others can do without it.
  const damaged = statuses.find(({ damagedFiles }) => damagedFiles.length > 0);
  if (damaged !== undefined) {
    const causes = [`${damaged.nodeId} has a damaged file`, problems];
    const text = `cannot lose another node: ${
      causes.filter(Boolean).join("; ")
    }`;
    return { acceptsWrites, text };
  }
  const complete = voters.filter(({ problem }) => problem === "").length;
  // True if, by the reports of the ready nodes, every database can lose a node, or already has all
  // the replicas that its settings and the number of nodes allow.
  const isReplicated = statuses.every((status) =>
    status.isReplicated || status.notReady !== ""
  );
  if (problems === "" && statuses.every((status) => status.isForDevelopment)) {
    const text = "a single node, for development";
    return { acceptsWrites, text, mayStopNode: true, isForDevelopment: true };
  }
  if (complete <= majority) {
    const only = `only ${counted(voters.length, "node")} can vote`;
    const text = `cannot lose another node: ${problems || only}`;
    // One or two healthy nodes can never survive a loss. Without `mayStopNode`, `dkv status --wait`
    // would wait in vain.
    const isFinal = isReplicated && problems === "" && members.length < 3;
    return { acceptsWrites, text, ...isFinal && { mayStopNode: true } };
  }
  const more = problems === "" ? "" : `; ${problems}`;
  // These nodes lack the disk space to copy their largest replica for another node. So a lost disk
  // couldn't be replaced, and even a node that only restarts may need such a copy.
  const cramped = new Set(
    statuses.flatMap((status) => status.nodesWithoutCopyRoom),
  );
  if (cramped.size > 0) {
    const lack = `no room for a copy on ${listed([...cramped].sort())}`;
    return { acceptsWrites, text: `cannot lose another node: ${lack}${more}` };
  }
  if (weakestShard !== "" && spareReplicas === 0) {
    // With `isReplicated`, the replicas are few by design, so waiting would bring no more.
    const lack = isReplicated
      ? "has fewer than 3 replicas"
      : "has too few replicas";
    const text = `cannot lose another node: ${weakestShard} ${lack}${more}`;
    return { acceptsWrites, text, ...isReplicated && { mayStopNode: true } };
  }
  const spare = weakestShard === ""
    ? complete - majority
    : Math.min(complete - majority, spareReplicas);
  const zone = survivesZone ? ", or of any one zone" : "";
  const text = `survives the loss of ${counted(spare, "node")}${zone}${more}`;
  return { acceptsWrites, text, mayStopNode: true, survivesLoss: true };
}

/** True if a node is ready, and has room for writes on its disk and in its memory. */
function isWritable({ notReady, writeRefusal }: NodeStatus): boolean {
  return notReady === "" && writeRefusal === "";
}

/** All members, as the best informed node knows them. Empty without a response or a login. */
export function membersOf(rows: readonly NodeRow[]): MemberCondition[] {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const view = viewOf(statuses);
  const members = view?.members.map((member) =>
    conditionOf(member, { rows, view })
  );
  return withoutCutLinks(members ?? [], statuses);
}

/**
 * Chooses the best informed status: the leader's, or else the status with the highest term and the
 * longest log.
 */
function viewOf(statuses: readonly NodeStatus[]): NodeStatus | undefined {
  const rank = ({ role }: NodeStatus) => role === "leader" ? 1 : 0;
  return statuses.toSorted((a, b) =>
    rank(b) - rank(a) || b.term - a.term || b.lastIndex - a.lastIndex
  )[0];
}

export interface MemberCondition extends ZoneMember {
  readonly address: string;
  readonly isVoter: boolean;
  /** Why it isn't a complete copy that can vote; empty if it is. */
  readonly problem: string;
  /** The problem without its explanation, if it has an explanation. */
  readonly label?: string;
  /** The explanation of a node that waits to join. */
  readonly reason?: string;
}

function conditionOf(
  {
    nodeId,
    memberId,
    address,
    suffrage,
    connected,
    matchIndex,
    shortfall = "",
  }: MemberStatus,
  { rows, view }: {
    readonly rows: readonly NodeRow[];
    readonly view: NodeStatus;
  },
): MemberCondition {
  const own = rows.find(({ status }) => status?.nodeId === nodeId)?.status;
  const isVoter = suffrage === "voter";
  const row = rows.find((row) => row.address === address);
  // A stalled node keeps its connections, and even a leader needs a moment to notice that it
  // doesn't respond. So a claim to be connected to a stalled node is ignored.
  const isRunning = (connected && !row?.isStalled) || own !== undefined;
  // A member that was added has the id `NODE/invited` until its node joins.
  const isStarted = !memberId.endsWith("/invited");
  // The best informed node may run an older release, or may never have heard from this member.
  const zone = rows.flatMap(({ status }) => status?.members ?? [])
    .find((member) => member.nodeId === nodeId && member.zone)?.zone;
  const condition = { nodeId, address, zone, isVoter, isStarted, isRunning };
  if (!isRunning && row?.hasResponded) {
    return {
      ...condition,
      problem: row.isForeign ? "in another cluster" : "not serving",
      reason: row.error!,
    };
  }
  if (!isStarted) return { ...condition, problem: "not started yet" };
  if (!isRunning) {
    return { ...condition, problem: row?.isStalled ? STALLED : UNREACHABLE };
  }
  if (
    view.role === "leader" && !connected &&
    own && lacksOnlyLeader(own)
  ) {
    return {
      ...condition,
      problem: `running, but its link to the leader ${view.nodeId} is broken`,
    };
  }
  const index = Math.max(matchIndex, own?.appliedIndex ?? 0);
  // Only a leader knows the index of a node that doesn't respond to this command.
  const isKnown = own !== undefined || view.role === "leader";
  // `notReady` is empty if the node is ready, and a ready node never counts as behind.
  const isBehind = isKnown && own?.notReady !== "" &&
    view.lastIndex - index > LAG_MAX;
  const percent = Math.floor(100 * index / view.lastIndex);
  // `shortfall` says why the member's replica of `default` doesn't help the cluster to survive a
  // failure, such as `catching up`. A learner never votes, so the summary ignores `not voting` for
  // a learner.
  const reported = isVoter || shortfall !== "not voting" ? shortfall : "";
  if (isBehind) return { ...condition, problem: `catching up, ${percent} %` };
  if (own === undefined || isWritable(own)) {
    return { ...condition, problem: reported };
  }
  return { ...condition, ...refusalProblem(own, { isVoter }) };
}

/** The problem of a node that responds, but takes no writes. */
function refusalProblem(
  { notReady, writeRefusal }: NodeStatus,
  { isVoter }: { isVoter: boolean },
): Pick<MemberCondition, "problem" | "label"> {
  if (notReady !== "" && !isVoter) return { problem: "not a voter yet" };
  const label = notReady === "" ? "full" : "not ready";
  return { label, problem: `${label} (${notReady || writeRefusal})` };
}

/** True if a node isn't ready, and knows no leader although it reaches a majority. */
function lacksOnlyLeader(status: NodeStatus): boolean {
  const voters = status.members.filter(({ suffrage }) => suffrage === "voter");
  const reached = voters.filter(({ nodeId, connected }) =>
    connected || nodeId === status.nodeId
  );
  return status.notReady !== "" && status.leader === "" &&
    2 * reached.length > voters.length;
}

/**
 * Marks a voter as having a problem if it isn't connected to an earlier healthy voter in the list.
 * Two voters that can't reach each other must not both count as healthy: if the other nodes failed,
 * these two couldn't form a majority together.
 */
function withoutCutLinks(
  members: readonly MemberCondition[],
  statuses: readonly NodeStatus[],
): MemberCondition[] {
  const isCut = (from: string, to: string) =>
    statuses.some((status) =>
      status.nodeId === from &&
      status.members.some(({ nodeId, connected }) =>
        nodeId === to && !connected
      )
    );
  const complete: string[] = [];
  return members.map((member) => {
    const { nodeId, isVoter, problem } = member;
    if (!isVoter || problem !== "") return member;
    const cut = complete.find((other) =>
      isCut(nodeId, other) || isCut(other, nodeId)
    );
    if (cut !== undefined) {
      return { ...member, problem: `not connected to ${cut}` };
    }
    complete.push(nodeId);
    return member;
  });
}

/**
 * Lists the problems of members, such as `node2 is catching up, 80 %` or
 * `node2 and node3 are unreachable`.
 */
function problemText(members: readonly MemberCondition[]): string {
  const nodesOf = new Map<string, string[]>();
  for (const { nodeId, problem } of members) {
    // While a node is replaced, it has two members.
    if (problem === "" || nodesOf.get(problem)?.includes(nodeId)) continue;
    nodesOf.set(problem, [...nodesOf.get(problem) ?? [], nodeId]);
  }
  return [...nodesOf].map(([problem, nodes]) =>
    `${listed(nodes)} ${nodes.length === 1 ? "is" : "are"} ${problem}`
  ).join(", ");
}

/**
 * How far an upgrade has come. The cluster version says which formats the nodes use. Once all nodes
 * support a newer version, `dkv upgrade finalize` raises it.
 */
export interface Upgrade {
  readonly clusterVersion: number;
  /** True if a node supports a newer cluster version. */
  readonly isPending: boolean;
  /** The release is null, and the version 0, for a member that doesn't respond. */
  readonly nodes: readonly {
    readonly nodeId: string;
    readonly release: string | null;
    readonly clusterVersionMax: number;
  }[];
  /** One line with the next step. */
  readonly summary: string;
}

export function upgradeOf(rows: readonly NodeRow[]): Upgrade {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const ids = statuses.flatMap(({ members }) => members)
    .filter(({ memberId }) => !memberId.endsWith("/invited"))
    .map(({ nodeId }) => nodeId);
  const nodes = [...new Set(ids)].sort().map((nodeId) => {
    const status = statuses.find((status) => status.nodeId === nodeId);
    const clusterVersionMax = status?.clusterVersionMax ?? 0;
    return { nodeId, release: status?.version ?? null, clusterVersionMax };
  });
  const clusterVersion = Math.max(
    ...statuses.map((status) => status.clusterVersion),
  );
  const newest = Math.max(...nodes.map((node) => node.clusterVersionMax));
  const awaited = nodes.filter((node) => node.clusterVersionMax < newest).map((
    { nodeId },
  ) => nodeId);
  const isPending = newest > clusterVersion;
  const step = !isPending
    ? "no upgrade is pending"
    : awaited.length > 0
    ? `the upgrade waits for ${awaited.join(", ")}`
    : "all nodes are upgraded. Finish with: dkv upgrade finalize";
  return {
    clusterVersion,
    isPending,
    nodes,
    summary: `cluster version ${clusterVersion}: ${step}`,
  };
}

/**
 * A warning if the nodes have different rules for time zones; null if they agree. The time of a
 * schedule may then depend on which node leads.
 */
export function timeZoneWarningOf(
  statuses: readonly Pick<NodeStatus, "nodeId" | "timeZoneVersion">[],
): string | null {
  const known = statuses.filter(({ timeZoneVersion }) => timeZoneVersion);
  const newest = known.map(({ timeZoneVersion }) => timeZoneVersion).sort().at(
    -1,
  );
  const outdated = known.filter(({ timeZoneVersion }) =>
    timeZoneVersion !== newest
  )
    .map(({ nodeId }) => nodeId);
  if (outdated.length === 0) return null;
  return `Schedules may run at wrong times: update tzdata to ${newest} on ${
    outdated.join(", ")
  }`;
}

/**
 * Decides whether a node is ready, from its state: it is if it could serve a linearizable read now,
 * accepts writes and is not far behind. It need not be a voter. Health checks, metrics and `dkv status` report the result.
 *
 * @module
 */

import type { StateVerdict } from "../group/state_check.ts";

/** What a node knows about itself. */
export interface NodeCondition {
  /**
   * What keeps the node out of its cluster, such as "waiting for the founders node2 and node3" or
   * "the cluster has rejected this node: …"; null if nothing does.
   */
  readonly obstacle: string | null;
  readonly isStopping: boolean;
  /** Why the node refuses writes, such as a full disk; null if it accepts them. */
  readonly writeRefusal: string | null;
  /** True if the node is a member in the last configuration that it has applied. */
  readonly isMember: boolean;
  /** True if the node is a learner that the leader soon promotes. */
  readonly awaitsVote: boolean;
  /** True if the node knows a leader. */
  readonly hasLeader: boolean;
  /** The number of nodes that vote, including this one if it does. */
  readonly voters: number;
  /** Those that this node can't send to, with their addresses: `node3 at 10.0.0.3:50051`. */
  readonly unreachableVoters: readonly string[];
  /** Why one of these refuses this node, or is refused by it; null if none does. */
  readonly refusal: string | null;
  /** Voters that this node can send to, but that haven't connected to it. */
  readonly silentVoters: readonly string[];
  /** Where the other nodes should connect to this one. */
  readonly address: string;
  /**
   * True if a linearizable read has succeeded recently. During an election, reads only take longer,
   * so the node stays ready.
   */
  readonly hasRead: boolean;
  /** How messages of other nodes have contradicted the log of this one since that read; or null. */
  readonly conflict: string | null;
  /** True if writes are waiting, and none has been committed for a while. */
  readonly isStalled: boolean;
  /** Whether the node has the same data as the others. */
  readonly stateVerdict: StateVerdict;
  readonly appliedIndex: number;
  /** The highest index that this node knows to be committed. */
  readonly commitIndex: number;
}

export interface Readiness {
  readonly isReady: boolean;
  /** Why the node isn't ready. If it is: what an operator must correct anyway, usually empty. */
  readonly reason: string;
}

const OTHER_DATA =
  "the node has other data than the majority. Save what only it has with " +
  "`dkv export --serializable`. Then stop it, empty its data directory and start it again: it " +
  "copies the data from the other nodes";
const UNDECIDED =
  "the nodes have different data, and no majority has the same. Start the nodes that are down. If " +
  "all are running, save the data of the right one with `dkv export --serializable`, start all " +
  "nodes with empty data directories, and import it";

/** Decides whether a node in this condition is ready. */
export function readinessOf(condition: NodeCondition): Readiness {
  const reason = reasonOf(condition);
  if (reason !== "") return { isReady: false, reason };
  // The node stays ready: perhaps only one other node disagrees, and is itself wrong or hostile. It
  // must not be able to take this one down.
  const isUndecided = condition.stateVerdict === "undecided";
  return { isReady: true, reason: isUndecided ? UNDECIDED : "" };
}

function reasonOf(condition: NodeCondition): string {
  const { obstacle, isStopping, writeRefusal } = condition;
  if (isStopping) return "the node is stopping";
  if (obstacle !== null) return obstacle;
  if (condition.stateVerdict === "minority") return OTHER_DATA;
  if (!condition.hasRead) {
    if (condition.conflict !== null) return condition.conflict;
    return condition.hasLeader
      ? behindReason(condition)
      : noLeaderReason(condition);
  }
  if (condition.awaitsVote) {
    return "the node has the data, and becomes a voter within seconds";
  }
  if (condition.isStalled) {
    return "writes are not committed: too few nodes acknowledge them";
  }
  return writeRefusal ?? "";
}

function noLeaderReason(condition: NodeCondition): string {
  const { voters, unreachableVoters, silentVoters, isMember } = condition;
  const missing = condition.refusal ??
    `cannot reach ${listed(unreachableVoters)}`;
  const reached = voters - unreachableVoters.length;
  if (2 * reached <= voters) return `no majority: ${missing}`;
  if (silentVoters.length > 0) {
    const have = silentVoters.length === 1 ? "has" : "have";
    const silence = `${
      listed(silentVoters)
    } ${have} not connected to this node`;
    return `no leader: ${silence} at ${condition.address}. Compare this address with the ` +
      "configuration files of the other nodes";
  }
  if (!isMember) {
    return "the cluster has not accepted this node yet. If it was removed or is new, add it";
  }
  const text = "no leader: an election is in progress";
  return unreachableVoters.length === 0 ? text : `${text}; ${missing}`;
}

function behindReason({ appliedIndex, commitIndex }: NodeCondition): string {
  if (appliedIndex >= commitIndex) {
    return "the leader doesn't respond to reads in time";
  }
  const percent = Math.floor(100 * appliedIndex / commitIndex);
  return `the node is catching up: ${percent} % of the log is applied`;
}

/** `node1`, `node1 and node2`, `node1, node2 and node3`. */
function listed(names: readonly string[]): string {
  const last = names.at(-1) ?? "";
  return names.length < 2
    ? last
    : `${names.slice(0, -1).join(", ")} and ${last}`;
}

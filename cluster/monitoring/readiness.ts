/**
 * Decides whether a node is ready, and words the reason. These are functions of plain data:
 * `health.ts` collects the data.
 *
 * @module
 */

import type { Readiness } from "../../base/monitoring/readiness.ts";
import { listed } from "../../base/encoding/text.ts";
import { FAULT_WORDS } from "../../proto/formats/node_status.ts";
import { isJoint } from "../../replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
} from "../../replicate/message.ts";
import type { StateVerdict } from "../group/state_check.ts";
import { type MemberFacts, voterChange } from "../group/voters.ts";
import { MAJORITY_WARNING } from "../../base/errors.ts";

const OTHER_DATA =
  `the node ${FAULT_WORDS.outvoted}, and serves no reads. Stop it, move its data directory ` +
  `aside, which may have writes that the others lack, and start it again: it copies their data. ${MAJORITY_WARNING}`;
const UNDECIDED =
  `${FAULT_WORDS.undecided}, and no majority has the same. Keep all data directories, and start ` +
  "the nodes that are down. If all are running, see docs/operations/damage.md";

/** How the data of a replica compares with the data of the other replicas of its group. */
export interface DataComparison {
  /**
   * "minority" if a majority agrees on other data; "undecided" if the replicas differ, and no
   * majority agrees.
   */
  readonly verdict: StateVerdict;
  /**
   * True if the replica must not serve clients: it is in the minority, or the verdict is
   * "undecided" and its data differs from the leader's data.
   */
  readonly isDiverged: boolean;
}

/** The facts that decide whether a node is ready. Most are about its replica of `default`. */
export interface NodeCondition {
  readonly isStopping: boolean;
  /** A problem that only an operator can solve, such as a lost majority; otherwise null. */
  readonly obstacle: string | null;
  readonly data: DataComparison;
  /** Why no linearizable read has succeeded lately; null if a read has succeeded. */
  readonly cutOff: string | null;
  /** True if the node isn't a member yet, or has started and is about to become a voter. */
  readonly isJoining: boolean;
  /** True if writes have waited for long, and nothing was committed meanwhile. */
  readonly isStalled: boolean;
  /** The databases and shards that the node has been waiting for since its start; or null. */
  readonly awaited: string | null;
  /** The result of {@linkcode databaseWarning}. */
  readonly databaseWarning: string;
  /** The names of the databases whose restore hasn't finished. */
  readonly restoring: readonly string[];
}

/** For a node that is ready, the reason is a warning, or empty. */
export function readinessOf(node: NodeCondition): Readiness {
  const reason = unreadyReason(node);
  if (reason !== "") return { isReady: false, reason };
  // The node stays ready: perhaps only one other node disagrees, and is itself wrong or hostile.
  // That node must not be able to take this node down.
  if (node.data.verdict === "undecided") {
    return { isReady: true, reason: UNDECIDED };
  }
  const warnings = [node.databaseWarning, restoreWarning(node.restoring)];
  return { isReady: true, reason: warnings.filter(Boolean).join("; ") };
}

/** The most important reason why a node isn't ready; empty if it is ready. */
function unreadyReason(node: NodeCondition): string {
  if (node.isStopping) return "the node is stopping";
  if (node.obstacle !== null) return node.obstacle;
  if (node.data.verdict === "minority") return OTHER_DATA;
  if (node.data.isDiverged) return UNDECIDED;
  if (node.cutOff !== null) return node.cutOff;
  if (node.isJoining) {
    return "the node has the data, and becomes a voter within seconds";
  }
  if (node.isStalled) {
    return "writes are not committed: too few nodes acknowledge them";
  }
  if (node.awaited === null) return "";
  return `the node is still opening, verifying or copying ${node.awaited}. Stop no other node yet`;
}

/**
 * Names the databases that a restore still hides; returns "" if there are none. The node stays
 * ready, so that a load balancer still sends `dkv restore` to it.
 */
function restoreWarning([first, ...others]: readonly string[]): string {
  if (first === undefined) return "";
  const names = others.length === 0
    ? `${first} is`
    : `${first} and ${others.length} more are`;
  return `${names} ${FAULT_WORDS.restoring}. If it was interrupted, repeat or cancel it`;
}

// ---------------------------------------------------------------- a node that can't read

/** The connections between this node and another voter of `default`. */
export interface VoterContact {
  readonly nodeId: string;
  /** Undefined if the address is unknown. */
  readonly address: string | undefined;
  /** True if this node is connected to the voter, and the voter has answered the last ping. */
  readonly isResponsive: boolean;
  /** True if the voter has its own connection to this node. */
  readonly hasConnected: boolean;
  /** Why the two nodes refuse each other; null if they don't. */
  readonly refusal: string | null;
}

/** What a node whose reads fail knows about its cluster. */
export interface ClusterContact {
  /** The address at which the other nodes should reach this node. */
  readonly ownAddress: string;
  readonly isMember: boolean;
  /** True if this node and the responsive voters together could elect a leader. */
  readonly hasMajority: boolean;
  readonly otherVoters: readonly VoterContact[];
  readonly hasLeader: boolean;
  readonly appliedIndex: Index;
  readonly commitIndex: Index;
}

/** Tells an operator the most likely reason why the linearizable reads of a node fail. */
export function cutOffReason(contact: ClusterContact): string {
  const { otherVoters } = contact;
  const unreachable = otherVoters.filter(({ isResponsive }) => !isResponsive);
  const withAddress = ({ nodeId, address }: VoterContact) =>
    address === undefined
      ? `${nodeId} (not in this node's configuration)`
      : `${nodeId} at ${address}`;
  const missing = unreachable.find(({ refusal }) => refusal)?.refusal ??
    `cannot reach ${listed(unreachable.map(withAddress))}`;
  if (!contact.hasMajority) return `no majority: ${missing}`;
  if (contact.hasLeader) return behindReason(contact);
  const silent = otherVoters
    .filter(({ isResponsive, hasConnected }) => isResponsive && !hasConnected)
    .map(({ nodeId }) => nodeId);
  if (silent.length > 0) {
    const subject = listed(silent) + (silent.length === 1 ? " has" : " have");
    return `no leader: ${subject} not connected to this node at ${contact.ownAddress}. Compare this address with the ` +
      "configuration files of the other nodes";
  }
  if (!contact.isMember) {
    return "the cluster has not accepted this node yet. If it was removed or is new, add it with: dkv member add";
  }
  // Reads have failed for longer than an election takes. So if a voter is unreachable, that voter
  // is probably the leader of the other nodes.
  return unreachable.length === 0
    ? "no leader: an election is in progress"
    : `no leader: ${missing}. If the leader is there, the network between the two is broken`;
}

function behindReason({ appliedIndex, commitIndex }: ClusterContact): string {
  // Until a snapshot has arrived, an empty node knows of no committed entry.
  if (commitIndex === 0) {
    return "the node is catching up: it waits for the leader's data";
  }
  if (appliedIndex >= commitIndex) {
    return "the leader doesn't respond to reads in time";
  }
  const percent = Math.floor(100 * appliedIndex / commitIndex);
  return `the node is catching up: ${percent} % of the log is applied`;
}

// ---------------------------------------------------------------- votes and databases

/**
 * For a member that doesn't vote: true if it is going to. False if it stays a learner, because the
 * leader wouldn't promote it with the learners that are running now.
 */
export function willVote(
  member: MemberId,
  { configuration, ...facts }:
    & Omit<MemberFacts, "hasCaughtUp">
    & { readonly configuration: Configuration },
): boolean {
  // Only a learner of a settled configuration can be known to stay a learner.
  if (isJoint(configuration) || !configuration.learners.includes(member)) {
    return true;
  }
  const isPromotedIf = (hasCaughtUp: MemberFacts["hasCaughtUp"]) =>
    voterChange(configuration, { ...facts, hasCaughtUp }).promote
      .includes(member);
  // Only the leader knows which learners have caught up. Two learners may be promoted together,
  // although neither would be alone.
  return isPromotedIf(facts.isRunning) || isPromotedIf((id) => id === member);
}

/** The faults of the databases that a node knows about. Groups are given by their ids. */
export interface DatabaseFaults {
  /** The groups whose replica on this node has other data than the majority. */
  readonly outvoted: readonly string[];
  /** The groups whose replicas have different data, without a majority for any version. */
  readonly undecided: readonly string[];
  /** The groups whose file on this node is damaged. */
  readonly damaged: readonly string[];
  /** The name of a database or shard that has lost its majority; null if none has. */
  readonly withoutMajority: string | null;
}

/**
 * Describes the worst faults, which leave the node ready; empty if there are none.
 *
 * @param namesOf Returns the names by which an operator knows some groups.
 */
export function databaseWarning(
  { outvoted, undecided, damaged, withoutMajority }: DatabaseFaults,
  namesOf: (groups: readonly string[]) => string,
): string {
  const [first] = outvoted;
  if (first !== undefined) {
    const names = namesOf(outvoted);
    return `the replica of ${names} ${FAULT_WORDS.outvoted}, and serves no reads. ` +
      `Stop the node. If the database still accepts writes, make a copy of the data directory, and move ${first}.db out of it. ` +
      "Then start the node again";
  }
  if (undecided.length > 0) return `${namesOf(undecided)}: ${UNDECIDED}`;
  return [
    withoutMajority !== null && `${FAULT_WORDS.noMajority} ${withoutMajority}`,
    damaged.length > 0 && `the replica of ${namesOf(damaged)} is damaged`,
  ].filter(Boolean).join("; ");
}

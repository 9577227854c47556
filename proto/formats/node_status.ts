/**
 * The status of a node, as the client library and the console return it.
 *
 * @module
 */

import type { StatusResponse } from "../generated/kvstore_client.ts";

export type {
  IndexCounts,
  Member as MemberStatus,
} from "../generated/kvstore_client.ts";

/** The state of one node. */
export interface NodeStatus extends Omit<StatusResponse, "header"> {
  /** The node's id in the configuration. */
  readonly nodeId: string;
  /** The revision of the node's data. On a follower it may be behind the leader's. */
  readonly revision: number;
}

/** @internal */
export function nodeStatusOf(
  { header, ...status }: StatusResponse,
): NodeStatus {
  return { ...status, nodeId: header.nodeId, revision: header.revision };
}

/** True if the node reported only its role and its health, as it does without a login. */
export function isLimited({ members }: NodeStatus): boolean {
  return members.length === 0;
}

/**
 * The words by which a node's `warning` names each fault that is worse than a damaged replica.
 * Nodes of all releases use them, and also report them without a login.
 *
 * @internal
 */
export const FAULT_WORDS = {
  outvoted: "has other data than the majority",
  undecided: "the nodes have different data",
  noMajority: "no majority for",
  restoring: "unavailable until dkv restore has finished",
} as const;

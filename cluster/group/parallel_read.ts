/**
 * A linearizable read in one round trip: the client reads at the leader, and asks a follower, the
 * _witness_, for its term at the same time. docs/decisions.md has the argument.
 *
 * ```text
 *   client ── get ───▶ leader ──▶ value, and the statements that would confirm it
 *          └─ term? ─▶ follower ─▶ its statement
 * ```
 *
 * @module
 */

import { hasQuorum } from "../../replicate/members.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Store } from "../../store.ts";

/** The leader or the witness of a read. */
export interface ParallelReader {
  /** The id of the group. */
  readonly id: string;
  readonly member: MemberId;
  readonly core: Pick<
    ReplicaStatus,
    | "role"
    | "term"
    | "leader"
    | "commit"
    | "configuration"
    | "hasCommittedInTerm"
  >;
  readonly store: Pick<Store, "appliedIndex" | "state">;
}

/** True if this replica is a follower that may make a majority with its leader. */
export function isWitness({ core, member }: ParallelReader): boolean {
  const { role, configuration: { voters } } = core;
  return role === "follower" && voters.length <= 3 && voters.includes(member);
}

/** What this replica says about its term and its leader now. */
export function ownStatement(group: ParallelReader): string {
  return statementOf(group, group.member);
}

/**
 * The statements of which any one proves that this replica has applied every acknowledged write, if
 * the witness made it after the read began. Empty if the read needs a read index.
 */
export function confirmingStatements(group: ParallelReader): string[] {
  const { core, store, member } = group;
  if (!core.hasCommittedInTerm || store.appliedIndex < core.commit) return [];
  const { configuration } = core;
  const makesMajority = (witness: MemberId) =>
    witness !== member &&
    hasQuorum(configuration, (id) => id === member || id === witness);
  return configuration.voters.filter(makesMajority)
    .map((witness) => statementOf(group, witness));
}

/** Members and terms repeat in other groups, in other clusters, and after a restore. */
function statementOf(
  { id, core, store }: ParallelReader,
  witness: MemberId,
): string {
  const { clusterId, restore } = store.state;
  const group = `${clusterId},${restore?.revision ?? 0},${id}`;
  return `${group},${witness},${core.term},${core.leader}`;
}

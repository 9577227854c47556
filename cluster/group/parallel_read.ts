/**
 * A linearizable read in one round trip: the client reads at the leader, and asks a follower, the
 * _witness_, for its term at the same time. The witness responds with a _statement_: a text with
 * its term and its leader.
 *
 * ```text
 *   client ── get ───▶ leader ──▶ value, and the statements that would confirm it
 *          └─ term? ─▶ follower ─▶ its statement
 * ```
 *
 * The leader responds at once if it has committed in its term, and has applied all that it has
 * committed. The value counts if the witness and the leader are a majority, and the witness has the
 * same term and leader.
 *
 * Both nodes respond after the read began, and terms never decrease. So when the read began, a
 * majority had not voted in a later term, no later leader existed, and this leader had every
 * acknowledged write. That is the argument for a read index (Raft thesis, 6.4), with the client as
 * the messenger. It needs no clocks.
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

/**
 * True if this replica can act as a witness: it is a voting follower in a group of at most three
 * voters, so it and the leader may be a majority.
 */
export function isWitness({ core, member }: ParallelReader): boolean {
  const { role, configuration: { voters } } = core;
  return role === "follower" && voters.length <= 3 && voters.includes(member);
}

/** The statement of this replica as a witness. */
export function ownStatement(group: ParallelReader): string {
  return statementOf(group, group.member);
}

/**
 * Call on the leader when it reads. Returns the statements that its followers would make if they
 * still follow it. If a witness made one of them after the read began, no later leader existed
 * then, and the value is linearizable. Empty if this replica may lack an acknowledged write, or if
 * this replica and one follower don't form a majority. The read then needs a read index.
 *
 * The argument of the opening comment holds in these cases, too:
 *
 * - The leader names the followers that count, by the newest configuration in its log, and by both
 *   halves of a joint configuration. Learners never count, and a node with a new disk is another
 *   member.
 * - A transfer of the leadership needs the vote of the leader or of the witness, which raises the
 *   voter's term.
 * - If the key or its lease has expired, the leader deletes the key through the log first.
 * - The leader checks the permission as for any read. A refusal, or a read of an old revision,
 *   takes a read index.
 * - In a database with a limit of requests per second, no follower offers to confirm gets, because
 *   a repeated get would count twice.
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

/**
 * A statement also names the cluster, its last restore and the group. The same members and terms
 * occur in other groups and clusters, whose statements must not confirm a read of this group.
 */
function statementOf(
  { id, core, store }: ParallelReader,
  witness: MemberId,
): string {
  const { clusterId, restore } = store.state;
  const group = `${clusterId},${restore?.revision ?? 0},${id}`;
  return `${group},${witness},${core.term},${core.leader}`;
}

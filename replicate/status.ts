/**
 * What code outside the Raft core may know about a replica. Everything here is read-only: a replica
 * changes only through `Replica.step`.
 *
 * @module
 */

import type { Role } from "./effect.ts";
import type { Configuration, Index, MemberId, Term } from "./message.ts";
import type { ProgressState } from "./progress.ts";

/** What a leader knows about the log of one member. */
export interface MemberProgress {
  /** The member has the leader's log on its disk up to this index. */
  readonly match: Index;
  /** The index of the next entry that the leader will send to the member. */
  readonly next: Index;
  readonly state: ProgressState;
  /** False if the member hasn't responded within an election timeout. */
  readonly isActive: boolean;
}

/** The current state of a replica. The values are live: they change with each step. */
export interface ReplicaStatus {
  readonly id: MemberId;
  readonly role: Role;
  /** The latest term that this replica has seen. It never decreases. */
  readonly term: Term;
  /** The leader of `term`, which may be this replica; null while the leader is unknown. */
  readonly leader: MemberId | null;
  /** The highest index that this replica knows to be committed. */
  readonly commit: Index;
  /** The highest index that the group has reported as applied to its store. */
  readonly applied: Index;
  /** The index of the oldest entry that is still in the log. */
  readonly firstIndex: Index;
  /** The index of the newest entry, durable or not; `firstIndex - 1` if the log is empty. */
  readonly lastIndex: Index;
  /** The log is durable on this replica's disk up to this index. */
  readonly stableIndex: Index;
  /** The configuration in effect: the last configuration in the log, committed or not. */
  readonly configuration: Configuration;
  /** The number of the newest read round (see `read_index.ts`); 0 unless this replica leads. */
  readonly readRound: number;
  /** In how many ticks a leader sends its heartbeats, or another replica campaigns. */
  readonly ticksUntilDue: number;
  /** True if this replica leads and no leadership transfer is in progress. */
  readonly canPropose: boolean;
  /**
   * True if this replica leads and has committed an entry of its own term. Only then does its
   * commit index cover everything that earlier leaders have committed (Raft thesis, 6.4).
   */
  readonly hasCommittedInTerm: boolean;
  /** The term of an entry that is committed and still in the log; otherwise null. */
  committedTerm(index: Index): Term | null;
  /**
   * True if a follower's acknowledgement of `index` may wait, because it can't lead to a commit or
   * a message: the follower has the whole log, and the whole log is committed already.
   */
  canDeferAck(index: Index): boolean;
  /** The progress of every member, including the leader; empty unless this replica leads. */
  progress(): Map<MemberId, MemberProgress>;
  /** Throws if an invariant of the core is broken. Tests and the simulator call it. */
  assertInvariants(): void;
}

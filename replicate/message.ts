/**
 * The messages between the replicas of a group, and the log entries and configurations in them.
 * Types only; `proto/peer.proto` defines most of them.
 *
 * The {@linkcode HardState} is stored as JSON, so renaming one of its fields changes the file
 * format.
 *
 * @module
 */

export type {
  Configuration,
  ConfigurationChange,
  LogEntry,
  Message,
  Place,
  SnapshotMeta,
} from "../proto/generated/peer.ts";

/** Identifies a replica. Never reused: a node that lost its disk rejoins with a new id. */
export type MemberId = string;

/** A term of Raft; 0 until the first election. */
export type Term = number;

/** A position in the log, starting at 1. */
export type Index = number;

/**
 * What a replica saves besides its log. The term and the vote must be durable before the replica
 * sends a message that depends on them (Raft thesis, 3.8).
 */
export interface HardState {
  readonly term: Term;
  /** The candidate this replica voted for in `term`; null if none. */
  readonly vote: MemberId | null;
  /**
   * The log is committed up to this index. The saved value may be outdated, which is safe: after a
   * restart, the replica learns the commit index from the leader.
   */
  readonly commit: Index;
}

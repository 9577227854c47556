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
  Entry,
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
 * The state that must be durable before a replica sends messages based on it (Raft paper, figure
 * 2).
 */
export interface HardState {
  readonly term: Term;
  /** The candidate this replica voted for in `term`; null if none. */
  readonly vote: MemberId | null;
  /**
   * Everything up to here is committed. May be behind, since Raft doesn't need it after a crash.
   */
  readonly commit: Index;
}

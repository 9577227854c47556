/**
 * The messages between the replicas of a group, and the log entries and configurations in them.
 * Types only.
 *
 * The applied {@linkcode Configuration} and the {@linkcode HardState} are stored as JSON, so
 * renaming one of their fields changes the file format.
 *
 * @module
 */

/** Identifies a replica. Never reused: a node that lost its disk rejoins with a new id. */
export type MemberId = string;

/** A term of Raft; 0 until the first election. */
export type Term = number;

/** A position in the log, starting at 1. */
export type Index = number;

/**
 * The members of a group (Raft thesis, 4.3: joint consensus). All lists are sorted and without
 * duplicates.
 */
export interface Configuration {
  /** Never empty. */
  readonly voters: readonly MemberId[];
  /** The previous voters during a change; empty unless the configuration is joint. */
  readonly votersOutgoing: readonly MemberId[];
  /** Members that receive the log but don't vote. None of them is in either list of voters. */
  readonly learners: readonly MemberId[];
  /** Previous voters that become learners at the end of the change. */
  readonly learnersNext: readonly MemberId[];
  /** Learners that the leader doesn't promote automatically. */
  readonly learnersHeld?: readonly MemberId[];
  /**
   * Members whose address is known to the cluster. These addresses override the configuration
   * files.
   */
  readonly places?: readonly Place[];
}

/** The address of a member. The core only stores it. */
export interface Place {
  readonly member: MemberId;
  /** `host:port`. */
  readonly address: string;
  /** The node's provisional name, if it was invited by address before its own name was known. */
  readonly invitedAs?: string;
}

/**
 * A membership change. Its parts can be combined: to replace a member, promote one and remove
 * another.
 */
export interface ConfigurationChange {
  /** New members, which start as learners. */
  readonly addLearners?: readonly MemberId[];
  /** The new members that must not be promoted automatically. */
  readonly hold?: readonly MemberId[];
  /** Learners to make voters. They must have caught up. */
  readonly promote?: readonly MemberId[];
  /** Voters to make learners. */
  readonly demote?: readonly MemberId[];
  /** Voters or learners to remove. */
  readonly remove?: readonly MemberId[];
  /** New addresses of members, replacing the known ones. */
  readonly places?: readonly Place[];
}

/** An entry of the log. */
export type Entry =
  & {
    readonly index: Index;
    readonly term: Term;
  }
  & (
    | {
      /** Appended by each new leader, to commit the entries of earlier terms. */
      readonly type: "empty";
    }
    | {
      /** Encoded commands for the store (`store/command.ts`). */
      readonly type: "batch";
      readonly data: Uint8Array;
    }
    | {
      /** A membership change, in effect as soon as the entry is appended. */
      readonly type: "configuration";
      readonly configuration: Configuration;
    }
  );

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

/** Identifies the state in a snapshot. */
export interface SnapshotMeta {
  /** The last entry contained in the snapshot. */
  readonly index: Index;
  /** The term of that entry. */
  readonly term: Term;
  /** The configuration at that entry. */
  readonly configuration: Configuration;
}

/** A message between two replicas of a group. `term` is the sender's unless stated otherwise. */
export type Message =
  & {
    readonly from: MemberId;
    readonly to: MemberId;
    readonly term: Term;
  }
  & (
    | {
      /**
       * Leader to follower: append these entries after (previousIndex, previousTerm). May be empty.
       */
      readonly type: "append";
      readonly previousIndex: Index;
      readonly previousTerm: Term;
      readonly entries: readonly Entry[];
      readonly commit: Index;
    }
    | {
      /** Follower to leader: the log matches and is durable up to `index`. */
      readonly type: "appendReply";
      readonly index: Index;
      /**
       * The follower's clients are waiting for commits, so the leader must send new commit indexes
       * immediately.
       */
      readonly awaitsCommit?: true;
    }
    | {
      /**
       * Follower to leader: the log has no entry (previousIndex, previousTerm). It may match at or
       * below the hint.
       */
      readonly type: "appendReject";
      /** The `previousIndex` of the rejected append. */
      readonly index: Index;
      readonly hintIndex: Index;
      readonly hintTerm: Term;
      /** The last index of the follower's log. */
      readonly lastIndex: Index;
    }
    | {
      /** Leader to follower. `commit` is at most what the follower has acknowledged. */
      readonly type: "heartbeat";
      readonly commit: Index;
      /** The newest round of linearizable reads. */
      readonly readRound: number;
    }
    | {
      readonly type: "heartbeatReply";
      readonly readRound: number;
      /** The follower's disk is nearly full. If most are, the leader refuses writes. */
      readonly diskFull?: true;
      /** The follower should not become the leader (`cluster/group/leadership.ts`). */
      readonly unfit?: true;
    }
    | {
      /** Candidate to voter. In a pre-vote, `term` is the one the candidate would campaign in. */
      readonly type: "vote";
      readonly preVote: boolean;
      readonly lastIndex: Index;
      readonly lastTerm: Term;
      /**
       * The leader requested this campaign, so voters must respond even though the leader is alive.
       */
      readonly transfer: boolean;
    }
    | {
      /** A granted pre-vote has the candidate's term, a refused one the voter's own. */
      readonly type: "voteReply";
      readonly preVote: boolean;
      readonly granted: boolean;
    }
    | {
      /** Leader to follower: campaign immediately, to take over leadership. */
      readonly type: "timeoutNow";
    }
    | {
      /** Follower to leader: requests the read index for a linearizable read. */
      readonly type: "readIndex";
      readonly id: number;
    }
    | {
      /** Leader to follower; `index` is null if the read failed. */
      readonly type: "readIndexReply";
      readonly id: number;
      readonly index: Index | null;
    }
    | {
      /** Leader to follower, delivered once the snapshot's file has been received and verified. */
      readonly type: "snapshot";
      readonly meta: SnapshotMeta;
    }
    | {
      /**
       * Follower to leader: proposals of the follower's clients, valid only in `term`. Handled by
       * the group, not the core.
       */
      readonly type: "forward";
      /** Identifies the run of the sending node; `id`s are unique within it. */
      readonly origin: number;
      /**
       * All proposals with lower ids are done, so the leader doesn't have to remember them to
       * detect duplicates.
       */
      readonly settledBelow: number;
      readonly commands: readonly {
        readonly id: number;
        readonly data: Uint8Array;
      }[];
    }
    | {
      /** Leader to follower: these proposals were not appended and will not be in this term. */
      readonly type: "forwardRefused";
      readonly origin: number;
      readonly ids: readonly number[];
      readonly code: "OVERLOADED" | "DISK_FULL" | "MALFORMED";
    }
    | {
      /**
       * Any node to the leader: transfer leadership to `target`, or to the most advanced voter if
       * null.
       */
      readonly type: "transferLeadership";
      readonly target: MemberId | null;
    }
    | {
      /** Any node to the leader: change the membership. Handled by the group, not the core. */
      readonly type: "configure";
      readonly change: ConfigurationChange;
      /** The sender's number for this request. */
      readonly id: number;
    }
    | {
      /** Leader to any node: the change was refused. Handled by the group, not the core. */
      readonly type: "configureRefused";
      readonly id: number;
      readonly reason: string;
      readonly isBusy: boolean;
    }
    | {
      /**
       * Any member to any other: the hash of its state after an entry, so that replicas notice if their
       * data differs. Handled by the group, not the core.
       */
      readonly type: "stateHash";
      readonly index: Index;
      readonly hash: number;
    }
    | {
      /**
       * Leader to follower: the group is idle, and the log ends at `index`. Handled by the group, not the
       * core.
       */
      readonly type: "sleep";
      readonly index: Index;
    }
    | {
      /**
       * Any node to any other: the state of its replicas. The leader of `default` also gets the load of
       * the groups that the node leads. Handled by the node.
       */
      readonly type: "load";
      readonly isDiskFull: boolean;
      /** The epoch of the sender's catalogue; 0 from versions without `notVoting`. */
      readonly epoch: number;
      /** The groups in which the sender should have a voting replica, but hasn't. */
      readonly notVoting: readonly string[];
      readonly groups: readonly {
        readonly group: string;
        /** Writes and reads per second. Only the reads of this node's own clients count. */
        readonly writes: number;
        readonly reads: number;
        readonly bytes: number;
        readonly voters: readonly MemberId[];
      }[];
    }
  );

/**
 * The inputs and effects of the Raft core (`replicate.ts`), which does no I/O itself. Its group
 * (`cluster/group/group.ts`) passes each input to `Replica.step`, and performs the returned effects
 * strictly in order. One Ready cycle of the group:
 *
 * ```text
 *   step(input) … step(input) step(flush)   persist: write to the journal; send: send right away
 *   start to sync the journal               other cycles may run meanwhile
 *   send the sendAfterPersist messages, in order, when the sync has ended
 *   step(persisted)                         unless the term or the vote has changed meanwhile
 * ```
 *
 * @module
 */

import type {
  Configuration,
  ConfigurationChange,
  HardState,
  Index,
  LogEntry,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "./message.ts";
import type { LogStorage } from "./log.ts";

/**
 * The role of a replica. A pre-candidate asks whether it could win before it starts an election. A
 * learner has the role of a follower, but never campaigns.
 */
export type Role = "leader" | "follower" | "candidate" | "preCandidate";

/** The messages that the core processes; the group handles the others itself. */
export type CoreMessage = Exclude<
  Message,
  {
    type:
      | "forward"
      | "forwardRefused"
      | "configure"
      | "configureRefused"
      | "stateHash"
      | "sleep"
      | "snapshotOffer"
      | "snapshotAnswer"
      | "keepLog"
      | "holdHistory"
      | "overrideHolds"
      | "load"
      | "alive";
  }
>;

/** The messages of one type. */
export type Received<Type extends CoreMessage["type"]> = Extract<
  CoreMessage,
  { type: Type }
>;

/** A message without sender, receiver and term. */
export type MessageBody = Message extends infer M
  ? M extends Message ? Omit<M, "from" | "to" | "term"> : never
  : never;

/** The initial state and the limits of a replica. */
export interface ReplicaOptions {
  readonly id: MemberId;
  readonly storage: LogStorage;
  /** The term, vote and commit index on disk; term 0 and no vote for a new member. */
  readonly hardState: HardState;
  /** The index of the last entry that the store on disk has applied. */
  readonly applied: Index;
  /**
   * The configuration at `configurationIndex`. It must be committed: the bootstrap configuration,
   * or one from a snapshot or an applied entry.
   */
  readonly configuration: Configuration;
  /**
   * The index at which `configuration` is in effect; 0 for the bootstrap configuration. The replica
   * scans the log for configuration entries after this index.
   */
  readonly configurationIndex: Index;
  /** Seeds the election timeouts. Members with the same seed still draw different timeouts. */
  readonly seed: number;
  /** The shortest election timeout. Each timeout is drawn at random from [min, 2 * min). */
  readonly electionTicksMin: number;
  /** The ticks between two heartbeats. Less than `electionTicksMin`, usually a tenth of it. */
  readonly heartbeatTicks: number;
  /** The most bytes of entries in one append. A larger entry is sent in a message of its own. */
  readonly appendBytesMax: number;
  /** The most appends that a leader sends to a follower without an acknowledgement. */
  readonly inflightMessagesMax: number;
  /** A leader stops sending to a follower while this many bytes are unacknowledged. */
  readonly inflightBytesMax: number;
  /** Bytes of uncommitted entries beyond which a leader refuses proposals. */
  readonly uncommittedBytesMax: number;
  /** The most bytes of entries in one "apply" effect. A larger entry gets an effect of its own. */
  readonly applyBytesMax: number;
  /** The bytes of entries to cache in memory; older entries come from `storage`. Default: 8 MiB. */
  readonly recentBytesMax?: number;
}

/** An event for the core to process. */
export type Input =
  | { readonly type: "tick" }
  | { readonly type: "message"; readonly message: CoreMessage }
  | {
    /**
     * Proposes an entry with this data. The leader appends it at the end of the log, or emits a
     * "refused" effect.
     */
    readonly type: "propose";
    readonly data: Uint8Array;
  }
  | {
    /**
     * Requests a linearizable read, in any role. Each attempt needs a new `id`, unique across
     * restarts of this replica, because a response may arrive late.
     */
    readonly type: "read";
    readonly id: number;
  }
  | {
    /**
     * Makes a leader send the appends and heartbeats that the inputs since the last flush call for.
     *
     * Every append carries the commit index. A follower that needs no entries gets an empty append
     * only if it doesn't know yet that `announceCommit` is committed. So the group can let a higher
     * commit index wait for the next entries, and save a message.
     */
    readonly type: "flush";
    readonly announceCommit: Index;
    /**
     * If true, the leader sends entries only to the followers that were in the last majority that
     * committed an entry, which is enough to commit and saves messages. It still sends them to a
     * follower that is catching up or lacks many entries, and to all followers if heartbeats are
     * due or a transfer is in progress. A flush without this option sends all withheld entries.
     * Default: false.
     */
    readonly isThrifty?: boolean;
  }
  | {
    /**
     * An fsync has ended. The term and the vote of the last "persist" effect are durable, and so is
     * the log up to the entry with this index and term.
     */
    readonly type: "persisted";
    readonly term: Term;
    readonly index: Index;
  }
  | { readonly type: "applied"; readonly index: Index }
  | {
    /**
     * A member's node is running, but the messages to or from it are late. This replica waits
     * longer for that member before it campaigns or steps down. Only timers change.
     */
    readonly type: "delayed";
    readonly member: MemberId;
  }
  | {
    /**
     * The connection from a member has ended. If that member is the leader, this replica campaigns
     * without waiting for the election timeout.
     */
    readonly type: "disconnected";
    readonly member: MemberId;
    /**
     * True if the connection is still open, but the member's node has stopped responding. The
     * replica acts the same; only the cause in the node's log differs.
     */
    readonly isSilent?: boolean;
  }
  | {
    /**
     * The storage has dropped the entries up to and including `index`, which were applied and
     * durable.
     */
    readonly type: "compacted";
    readonly index: Index;
  }
  | {
    /** Changes the membership. The result is a "configuration" or a "configureRefused" effect. */
    readonly type: "configure";
    readonly change: ConfigurationChange;
  }
  | {
    /**
     * Transfers leadership to `target`, or to the most advanced voter if null. A follower forwards
     * the request to the leader.
     */
    readonly type: "transfer";
    readonly target: MemberId | null;
  }
  | {
    /** Campaigns immediately, as if the election timeout had passed. */
    readonly type: "campaign";
  }
  | {
    /** The connection to the member broke or its queue is full, so messages may be lost. */
    readonly type: "unreachable";
    readonly member: MemberId;
  }
  | {
    /**
     * The transfer requested by "sendSnapshot" has ended; `index` is the last index in the snapshot
     * that was sent.
     */
    readonly type: "snapshotSent";
    readonly member: MemberId;
    readonly ok: boolean;
    readonly index: Index;
  }
  | {
    /**
     * The group has durably replaced its state with this snapshot. The snapshot is a copy of the
     * leader's file, but the group must keep its own term and vote: with the leader's, this replica
     * could vote twice in a term.
     */
    readonly type: "snapshotInstalled";
    readonly meta: SnapshotMeta;
  };

/** An action that the group must perform for the core. */
export type Effect =
  | {
    /** Write the hard state and the entries. They become durable together, with the next sync. */
    readonly type: "persist";
    readonly hardState: HardState | null;
    /** Before the write, delete the entries from this index on; null if none must be deleted. */
    readonly truncateFrom: Index | null;
    readonly entries: readonly LogEntry[];
  }
  | {
    /** Send this message once everything emitted so far is durable. */
    readonly type: "sendAfterPersist";
    readonly message: Message;
  }
  | { readonly type: "send"; readonly message: Message }
  | {
    /**
     * Apply these committed entries. Each entry is emitted once, in order. The core emits no more
     * entries until an "applied" input has covered these entries.
     */
    readonly type: "apply";
    readonly entries: readonly LogEntry[];
  }
  | {
    /** The proposal of this step was not appended. */
    readonly type: "refused";
    readonly reason: RefusedReason;
  }
  | {
    /**
     * The membership change of this step was refused; `message` contains the reason. Unless the
     * code is MEMBERSHIP_REFUSED, the same change may be accepted soon.
     */
    readonly type: "configureRefused";
    readonly code: "NOT_LEADER" | "BUSY" | "MEMBERSHIP_REFUSED";
    readonly message: string;
  }
  | {
    /** The read can be served from the state once `index` is applied. */
    readonly type: "readReady";
    readonly id: number;
    readonly index: Index;
  }
  | {
    /**
     * The read failed because there is no leader, the leader changed, or too many reads are
     * pending. Retry it with a new id.
     */
    readonly type: "readLost";
    readonly id: number;
  }
  | {
    /** The follower needs a snapshot. The group creates and sends it, then steps "snapshotSent". */
    readonly type: "sendSnapshot";
    readonly member: MemberId;
  }
  | {
    /** Replace the state with the received snapshot, then step "snapshotInstalled". */
    readonly type: "installSnapshot";
    readonly meta: SnapshotMeta;
  }
  | {
    /** The role, the term or the leader changed. */
    readonly type: "role";
    readonly role: Role;
    readonly term: Term;
    readonly leader: MemberId | null;
  }
  | {
    /** This configuration is now in effect, committed or not. */
    readonly type: "configuration";
    readonly configuration: Configuration;
    readonly index: Index;
  };

/** Why a proposal was not appended. */
export type RefusedReason = "NOT_LEADER" | "OVERLOADED" | "TRANSFERRING";

/**
 * The inputs and effects of the Raft core (`replicate.ts`). The group performs the effects strictly
 * in order. One Ready cycle of the group:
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
  Entry,
  HardState,
  Index,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "./message.ts";
import type { LogStorage } from "./log.ts";

/** The state of a replica. A learner is a follower that never campaigns. */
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
      | "load";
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
  /** As read from disk; term 0 and no vote for a new member. */
  readonly hardState: HardState;
  /** As read from disk: every entry up to here is contained in the state. */
  readonly applied: Index;
  /**
   * The configuration at `configurationIndex`. It must be committed: the bootstrap configuration,
   * or one from a snapshot or an applied entry.
   */
  readonly configuration: Configuration;
  /**
   * 0 for the bootstrap configuration. The replica scans the storage for later configuration
   * entries.
   */
  readonly configurationIndex: Index;
  /** Seeds the election timeouts. Members with the same seed still draw different timeouts. */
  readonly seed: number;
  /** Each election timeout is drawn from [min, 2 * min). */
  readonly electionTicksMin: number;
  /** Less than `electionTicksMin`, usually a tenth of it. */
  readonly heartbeatTicks: number;
  /** Per append message. A larger entry is sent in its own message. */
  readonly appendBytesMax: number;
  /** Per follower: unacknowledged appends. */
  readonly inflightMessagesMax: number;
  /** Per follower: bytes of the entries in unacknowledged appends. */
  readonly inflightBytesMax: number;
  /** Bytes of uncommitted entries beyond which a leader refuses proposals. */
  readonly uncommittedBytesMax: number;
  /** Per apply effect. A larger entry is emitted in its own effect. */
  readonly applyBytesMax: number;
  /** Applied entries that stay in memory; older ones are read from `storage`. Default: 8 MiB. */
  readonly recentBytesMax?: number;
}

/** An event for the core to process. */
export type Input =
  | { readonly type: "tick" }
  | { readonly type: "message"; readonly message: CoreMessage }
  | {
    /**
     * Proposes one batch entry, which is appended at the new `lastIndex` or refused with "refused".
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
     * Ends the inputs of a Ready cycle and sends the messages they require. A follower that needs
     * no entries gets a message just for a new commit index only up to `announceCommit`. Later
     * commit indexes are sent along with the next entries, or by a later flush.
     */
    readonly type: "flush";
    readonly announceCommit: Index;
    /**
     * Sends only to the followers whose answers made up the last majority, unless heartbeats are
     * due. A follower that is catching up still gets entries. The next flush without this option
     * sends the rest. Default: false.
     */
    readonly isThrifty?: boolean;
  }
  | {
    /**
     * The last term and vote that were emitted are durable, and so is the log up to the entry with
     * this index and term.
     */
    readonly type: "persisted";
    readonly term: Term;
    readonly index: Index;
  }
  | { readonly type: "applied"; readonly index: Index }
  | {
    /**
     * The connection from a member has ended. If it is the leader, the replica asks for pre-votes.
     */
    readonly type: "disconnected";
    readonly member: MemberId;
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
    /** Campaigns immediately. Only tests send this input. */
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
     * The group has durably replaced its state with this snapshot. It must keep its own hard state
     * and never take the term and vote in the leader's file.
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
    /** Delete the entries from this index on first; null if there are none to delete. */
    readonly truncateFrom: Index | null;
    readonly entries: readonly Entry[];
  }
  | {
    /** Send this message once everything emitted so far is durable. */
    readonly type: "sendAfterPersist";
    readonly message: Message;
  }
  | { readonly type: "send"; readonly message: Message }
  | {
    /**
     * Apply these committed entries. Each entry is emitted once, in order; the next ones follow
     * after the "applied" input.
     */
    readonly type: "apply";
    readonly entries: readonly Entry[];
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

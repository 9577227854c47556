/**
 * The state of a replica at one moment, as plain data. The status and the metrics of a node report
 * it, and so needn't know where a group keeps each number.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { LimitUsages } from "../../base/monitoring/metrics.ts";
import type { Role } from "../../replicate/effect.ts";
import type { MemberProgress } from "../../replicate/status.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Term,
} from "../../replicate/message.ts";
import { DEFAULT, type GroupId } from "../../store/catalogue/catalogue.ts";
import type { Contents } from "../../store/key_index/key_census.ts";
import type { QueueReader } from "../../store/queues/reader.ts";
import type { GroupHistory } from "../../proto/generated/peer.ts";
import type { Group } from "../group/group.ts";

export interface ReplicaSummary {
  readonly group: GroupId;
  readonly member: MemberId;
  readonly role: Role;
  /** Null if the replica knows no leader. */
  readonly leader: MemberId | null;
  readonly term: Term;
  /** The newest configuration in the log, which may not be committed yet. */
  readonly latestConfiguration: Configuration;
  /** The newest configuration that is committed and applied. */
  readonly appliedConfiguration: Configuration;
  /** On the leader: how far each other member has copied the log. Otherwise empty. */
  readonly progress: ReadonlyMap<MemberId, MemberProgress>;

  /** The first and the last entry that the log holds. */
  readonly firstIndex: Index;
  readonly lastIndex: Index;
  readonly commitIndex: Index;
  readonly appliedIndex: Index;
  /** The number of this node's writes that have no result yet. */
  readonly pendingWrites: number;
  /** The number of this node's writes that have failed for other reasons than their content. */
  readonly failedWrites: number;
  /**
   * How often this replica has become the leader, except in the first election or by a handover for
   * a restart or the balancer.
   */
  readonly takeovers: number;

  /** Empty until the first leader has written the id. */
  readonly clusterId: string;
  readonly clusterVersion: number;
  /** The Unix time by the clocks of a majority. */
  readonly wallMs: number;
  readonly revision: number;
  readonly compactRevision: number;
  /** The revision of the backup from which the data was restored; 0 if it wasn't restored. */
  readonly restoredRevision: number;
  /** A hash of the data. Replicas that have applied the same entries have the same hash. */
  readonly stateHash: number;
  /** False if a comparison of hashes has found that the replicas of the group differ. */
  readonly hasSameData: boolean;
  /** The replica's numbers of messages, client sessions, leases, watches and application keys. */
  readonly counts: Readonly<
    Record<"keys" | "messages" | "sessions" | "leases" | "watchers", number>
  >;
  /** The secondary indexes; undefined if there are none. */
  readonly indexes?: Contents["indexes"];
  /** The number that a quota of keys counts. */
  readonly quotaKeys: number;
  readonly limits: LimitUsages;
}

export function summaryOf(
  group: Group,
  { indexes, ...contents }: Contents,
): ReplicaSummary {
  const { core, store } = group;
  const { appliedIndex, clusterId, compactRevision, hash, restore } =
    store.state;
  return {
    group: group.id,
    member: group.member,
    role: core.role,
    leader: core.leader,
    term: core.term,
    latestConfiguration: core.configuration,
    appliedConfiguration: group.configuration,
    progress: core.progress(),
    firstIndex: core.firstIndex,
    lastIndex: core.lastIndex,
    commitIndex: core.commit,
    appliedIndex,
    pendingWrites: group.pending.proposals,
    failedWrites: group.failedProposals,
    takeovers: group.takeovers,
    clusterId,
    clusterVersion: group.clusterVersion,
    wallMs: group.clock.wallMs,
    revision: store.revision,
    compactRevision,
    restoredRevision: restore?.id ? restore.revision : 0,
    stateHash: hash,
    hasSameData: group.stateCheck.verdict === "same",
    counts: {
      ...store.usage.metrics,
      ...contents,
      watchers: group.watchers.size,
    },
    indexes,
    quotaKeys: store.usage.quotaKeys,
    limits: limitsOf(group, indexes),
  };
}

function limitsOf(
  { id, store, budgets }: Group,
  indexes: Contents["indexes"],
): LimitUsages {
  const { leases, sessions } = store.usage.metrics;
  const { ready = 0, building = 0, failed = 0 } = indexes ?? {};
  return {
    leasesMax: { used: leases, limit: LIMITS.leasesMax },
    sessionsMax: { used: sessions, limit: LIMITS.sessionsMax },
    indexesMax: { used: ready + building + failed, limit: LIMITS.indexesMax },
    watchersMax: budgets.watches,
    pendingProposalsMax: budgets.proposals,
    pendingProposalBytesMax: budgets.proposalBytes,
    pendingReadsMax: budgets.reads,
    ...id === DEFAULT &&
      { usersMax: { used: store.users.size, limit: LIMITS.usersMax } },
  };
}

/** A running replica on this node. */
export interface ReplicaFigures extends ReplicaSummary {
  readonly database: string;
  /** The size that a quota of bytes counts. */
  readonly quotaBytes: number;
  readonly history: GroupHistory;
  /** The number of snapshots that this replica sends, and that were refused or interrupted. */
  readonly failingCopies: number;
}

/** The keys and queues of a group that this node leads. */
export interface LedKeys {
  readonly database: string;
  /** The id of the group. */
  readonly group: string;
  readonly queues: Pick<QueueReader, "ungroupedNames" | "status" | "others">;
  /** The numbers of keys and indexes, as users count them. */
  readonly contents: Contents;
  /** The Unix time by which the group decides which messages are due. */
  readonly wallMs: number;
}

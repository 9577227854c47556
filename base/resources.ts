/**
 * The time and memory of a node, which all its databases, shards and connections share.
 *
 * @module
 */

import { TokenBucket } from "./token_bucket.ts";
import { SYSTEM_CLOCK } from "./clock.ts";
import { Scheduler } from "./scheduler.ts";
import { Budget } from "./budget.ts";
import { LIMITS, MIB } from "./limits.ts";

/** The part of the unsent bytes that large responses may take. */
const STREAMED_PART = 3 / 4;
/**
 * A node with less memory gets a share of the budgets in `LIMITS`. The least share fits the largest
 * request.
 */
const FULL_MEMORY_BYTES = 1024 * MIB;
const SHARE_MIN = 1 / 4;

/** One connection's share of the node's budgets with the same names. */
export interface OutputBudgets {
  readonly unsentBytes: Budget;
  readonly streamedBytes: Budget;
  readonly largeResponses: Budget;
}

/**
 * What the calls of clients use.
 *
 * ```text
 *   requestBytes ── connection
 *   unsentBytes ── unsentRangeBytes ── streamedBytes ── connection ── its streamedBytes
 * ```
 */
export class NodeResources {
  readonly scheduler: Scheduler;
  /** The requests of open calls. */
  readonly requestBytes: Budget;
  /** Watches and the like, which would otherwise leave no room for requests. */
  readonly longLivedCalls: Budget;
  /** The announced sizes of the large requests that clients may send now. */
  readonly uploadBytes: Budget;
  readonly wideConnections: Budget;
  /** Responses that clients have not read yet, and results that wait for them. */
  readonly unsentBytes: Budget;
  /** The same bytes with a lower limit, so that reads of ranges leave room for reads of one key. */
  readonly unsentRangeBytes: Budget;
  /**
   * The same bytes with the lowest limit. Large responses pause first, so that small reads never
   * wait for them.
   */
  readonly streamedBytes: Budget;
  /**
   * Large responses being sent. Each holds its position in the range, and up to a page of entries.
   */
  readonly largeResponses = new Budget(LIMITS.largeResponsesMax);
  /** One read at a time may sort many keys, or collect its result in memory over many steps. */
  readonly collectingReads = new Budget(1);
  /** The order of the keys in sorted responses that clients have not read yet. */
  readonly sortedKeyBytes: Budget;
  /** Unread responses to unauthenticated clients. Users never wait for these. */
  readonly unauthenticatedBytes = new Budget(
    LIMITS.unauthenticatedUnsentBytesMax,
  );
  /** Compressed requests, after decompression. */
  readonly inflatedBytes: TokenBucket;
  readonly #share: number;

  constructor(
    scheduler = new Scheduler(SYSTEM_CLOCK),
    memoryBytesMax = Infinity,
  ) {
    const share = Math.max(
      SHARE_MIN,
      Math.min(1, memoryBytesMax / FULL_MEMORY_BYTES),
    );
    const budget = (limit: number) => new Budget(Math.floor(share * limit));
    this.#share = share;
    this.requestBytes = budget(LIMITS.requestBytesMax);
    this.longLivedCalls = budget(LIMITS.longLivedCallsMax);
    this.uploadBytes = budget(LIMITS.uploadBytesMax);
    this.wideConnections = budget(LIMITS.wideConnectionsMax);
    this.unsentBytes = budget(LIMITS.unsentBytesMax);
    this.unsentRangeBytes = this.unsentBytes.child(this.unsentBytes.limit / 2);
    this.streamedBytes = this.unsentRangeBytes.child(
      STREAMED_PART * this.unsentRangeBytes.limit,
    );
    this.sortedKeyBytes = budget(LIMITS.unsentBytesMax / 2);
    this.scheduler = scheduler;
    this.inflatedBytes = new TokenBucket(scheduler.clock, {
      perSecond: LIMITS.inflatedBytesPerSecond,
    });
  }

  /** The budgets for a new connection. */
  newOutput(
    bytesMax: number = this.#share * LIMITS.connectionUnsentBytesMax,
  ): OutputBudgets {
    const unsentBytes = this.streamedBytes.child(bytesMax);
    const streamedBytes = unsentBytes.child(STREAMED_PART * bytesMax);
    const largeResponses = this.largeResponses.child(
      bytesMax === Infinity ? Infinity : LIMITS.largeResponsesMax / 4,
    );
    return { unsentBytes, streamedBytes, largeResponses };
  }
}

/**
 * A node admits the load of this many databases at their limits, so that one database can't block
 * the others.
 */
const FULL_DATABASES_MAX = 2;
const UNVERIFIED_MAX = 1000;

/**
 * Bounds the requests that wait in Raft groups: in all groups of a node, or in the shards of one
 * database.
 */
export class GroupBudgets {
  /** Writes of this node's clients without a result. */
  readonly proposals: Budget;
  readonly proposalBytes: Budget;
  /** Writes of other nodes' clients that wait for a log entry. */
  readonly forwardedBytes: Budget;
  /** Reads that wait for their read index. */
  readonly reads: Budget;
  readonly watches: Budget;
  /**
   * Refused callers that wait until this node knows the current users. Further callers are refused
   * at once, so that they don't use up the reads of `default`.
   */
  readonly unverified: Budget;

  /**
   * Without an argument, creates the budgets of a node; otherwise the budgets of one of the node's
   * databases.
   */
  constructor(node?: GroupBudgets) {
    const budget = (name: keyof GroupBudgets, limit: number) =>
      node?.[name].child(limit) ?? new Budget(FULL_DATABASES_MAX * limit);
    this.proposals = budget("proposals", LIMITS.pendingProposalsMax);
    this.proposalBytes = budget(
      "proposalBytes",
      LIMITS.pendingProposalBytesMax,
    );
    this.forwardedBytes = budget(
      "forwardedBytes",
      LIMITS.pendingProposalBytesMax,
    );
    this.reads = budget("reads", LIMITS.pendingReadsMax);
    this.watches = budget("watches", LIMITS.watchersMax);
    this.unverified = budget("unverified", UNVERIFIED_MAX);
  }
}

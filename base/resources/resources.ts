/**
 * The time and memory of a node, which all its databases, shards and connections share.
 *
 * Limits for each group would grow with the number of groups. Only replicated state, such as
 * sessions and leases, is limited per group, because all replicas must decide alike.
 *
 * @module
 */

import { TokenBucket } from "./token_bucket.ts";
import { SYSTEM_CLOCK } from "../time/clock.ts";
import { Scheduler } from "./scheduler.ts";
import { Budget } from "./budget.ts";
import { LIMITS, MIB } from "../limits.ts";

/** The fraction of a budget for unsent bytes that large, streamed responses may fill. */
const STREAMED_PART = 3 / 4;
/**
 * A node with at least this much memory gets the full budgets of `LIMITS`. A node with less memory
 * gets proportionally smaller budgets.
 */
const FULL_MEMORY_BYTES = 1024 * MIB;
/** The budgets never shrink below this fraction, which still has room for the largest request. */
const SHARE_MIN = 1 / 4;

/** One connection's share of the node's budgets with the same names. */
export interface OutputBudgets {
  readonly unsentBytes: Budget;
  readonly streamedBytes: Budget;
  readonly largeResponses: Budget;
  /** The node's own budget, because a connection of HTTP/1.1 has only one call at a time. */
  readonly heldBytes: Budget;
}

/**
 * The scheduler and the memory budgets that the calls of all clients share. In the drawing, each
 * budget is the parent of the next, so bytes that are charged on the right also count on the left:
 *
 * ```text
 *   requestBytes ── connection
 *   unsentBytes ─┬─ unsentRangeBytes ── streamedBytes ── connection ── its streamedBytes
 *                └─ heldBytes
 * ```
 */
export class NodeResources {
  readonly scheduler: Scheduler;
  /** The memory of the requests of all open calls. */
  readonly requestBytes: Budget;
  /**
   * Slots for watches and other calls that stay open for long. A call with a slot doesn't count for
   * `requestBytes`, so that idle watches leave room for other requests.
   */
  readonly longLivedCalls: Budget;
  /** The memory that is reserved for large requests while clients send them. */
  readonly uploadBytes: Budget;
  /** Like `uploadBytes`, for the requests that the node passes on to other nodes. */
  readonly proxiedUploadBytes: Budget;
  /**
   * Slots for connections whose calls begin with a large HTTP/2 window. See
   * `LIMITS.wideWindowBytes`.
   */
  readonly wideConnections: Budget;
  /** Responses that clients have not read yet, and results that wait to be sent. */
  readonly unsentBytes: Budget;
  /**
   * Counts unread responses like `unsentBytes`, but has half its limit. Reads of ranges wait for
   * this budget, so that they leave room for reads of one key.
   */
  readonly unsentRangeBytes: Budget;
  /**
   * Counts unread responses like `unsentRangeBytes`, but has an even lower limit. Large responses
   * wait for this budget, so they pause first, and small reads never wait for them.
   */
  readonly streamedBytes: Budget;
  /**
   * The JSON that etcd's gateway holds back until its response is complete. It doesn't count for
   * `streamedBytes`: a few slow readers fill that budget, and no response could then be held.
   */
  readonly heldBytes: Budget;
  /**
   * Slots for large responses that are being sent. They are limited because each holds its position
   * in the range, and up to a page of entries.
   */
  readonly largeResponses = new Budget(LIMITS.largeResponsesMax);
  /**
   * A single slot for reads that collect their whole result in memory. Such reads take turns, so
   * that their memory doesn't add up.
   */
  readonly collectingReads = new Budget(1);
  /**
   * A second such slot, for sorts of many keys, and for reads that have had `collectingReads` for
   * too long while other reads wait (`service/read_queue.ts`).
   */
  readonly longReads = new Budget(1);
  /**
   * The memory of the sorted lists of keys, which sorted responses keep until their clients have
   * read them.
   */
  readonly sortedKeyBytes: Budget;
  /**
   * Unread responses to unauthenticated clients. They have a budget of their own, so that clients
   * with a login never wait for them.
   */
  readonly unauthenticatedBytes = new Budget(
    LIMITS.unauthenticatedUnsentBytesMax,
  );
  /** Limits the bytes per second that compressed requests may decompress to. */
  readonly inflatedBytes: TokenBucket;
  /** This node's share of `LIMITS.idleConnectionsMax`. */
  readonly idleConnectionsMax: number;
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
    this.idleConnectionsMax = Math.floor(share * LIMITS.idleConnectionsMax);
    this.requestBytes = budget(LIMITS.requestMemoryBytesMax);
    this.longLivedCalls = budget(LIMITS.longLivedCallsMax);
    this.uploadBytes = budget(LIMITS.uploadBytesMax);
    this.proxiedUploadBytes = budget(LIMITS.uploadBytesMax / 2);
    this.wideConnections = budget(LIMITS.wideConnectionsMax);
    this.unsentBytes = budget(LIMITS.unsentBytesMax);
    this.unsentRangeBytes = this.unsentBytes.child(this.unsentBytes.limit / 2);
    this.streamedBytes = this.unsentRangeBytes.child(
      STREAMED_PART * this.unsentRangeBytes.limit,
    );
    this.heldBytes = this.unsentBytes.child(this.unsentBytes.limit / 4);
    this.sortedKeyBytes = budget(LIMITS.unsentBytesMax / 2);
    this.scheduler = scheduler;
    this.inflatedBytes = new TokenBucket(scheduler.clock, {
      perSecond: LIMITS.inflatedBytesPerSecond,
    });
  }

  /**
   * The budgets for a new connection. With a `bytesMax` of Infinity, only the node's limits apply.
   * That is for a connection on which another node passes on the calls of all its clients.
   */
  newOutput(
    bytesMax: number = this.#share * LIMITS.connectionUnsentBytesMax,
  ): OutputBudgets {
    const unsentBytes = this.streamedBytes.child(bytesMax);
    const streamedBytes = unsentBytes.child(STREAMED_PART * bytesMax);
    const largeResponses = this.largeResponses.child(
      bytesMax === Infinity ? Infinity : LIMITS.largeResponsesMax / 4,
    );
    return {
      unsentBytes,
      streamedBytes,
      largeResponses,
      heldBytes: this.heldBytes,
    };
  }
}

/**
 * The budgets of a node are this many times the budgets of one database. So a single database at
 * its limits leaves room for the other databases.
 */
const FULL_DATABASES_MAX = 2;
/** The limit of {@linkcode GroupBudgets.unverified}. */
const UNVERIFIED_MAX = 1000;

/**
 * Bounds the requests that wait in Raft groups: in all groups of a node, or in the shards of one
 * database.
 */
export class GroupBudgets {
  /** The writes of this node's clients that have no result yet, and their size. */
  readonly proposals: Budget;
  readonly proposalBytes: Budget;
  /** Writes of other nodes' clients that wait for a log entry. */
  readonly forwardedBytes: Budget;
  /** Reads that wait for their read index. */
  readonly reads: Budget;
  readonly watches: Budget;
  /** The results of queues' jobs that haven't been sent to the programs that wait for them. */
  readonly resultBytes: Budget;
  /**
   * Slots for callers that seem to lack a permission. Such a caller waits until this node has
   * caught up, because the permission may have just been granted. Without a free slot, the caller
   * is refused at once, so that such callers can't use up the budget for reads of `default`.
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
    this.resultBytes = budget("resultBytes", LIMITS.heldResultBytesMax);
    this.unverified = budget("unverified", UNVERIFIED_MAX);
  }
}

/**
 * The time and memory of a node, which all its databases, shards and connections share.
 *
 * @module
 */

import { Budget } from "./budget.ts";
import { LIMITS } from "./limits.ts";

/** A node admits as much as so many databases at their limits, so that one can't block the others. */
const FULL_DATABASES_MAX = 2;

/** What waits in Raft groups: in all those of a node, or in the shards of one database. */
export class GroupBudgets {
  /** Writes of this node's clients without a result. */
  readonly proposals: Budget;
  readonly proposalBytes: Budget;
  /** Writes of other nodes' clients that wait for a log entry. */
  readonly forwardedBytes: Budget;
  /** Reads that wait for their read index. */
  readonly reads: Budget;
  readonly watches: Budget;

  /** Without an argument, the budgets of a node; otherwise those of one of its databases. */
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
  }
}

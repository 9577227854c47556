/**
 * Lets two kinds of replica campaign without waiting for the election timeout: the only voter of a
 * group, and one of the first members, or _founders_, of a new group. Otherwise, every new database
 * or shard, and every start of a single node, would be without a leader for up to two election
 * timeouts.
 *
 * Only the timing changes. The campaign is an ordinary pre-vote, which deposes no leader. If that
 * founder is down, the other founders campaign after their timeouts.
 *
 * @module
 */

import { isJoint } from "../../replicate/members.ts";
import type { MemberId, Term } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

export interface EarlyCampaignOptions {
  readonly member: MemberId;
  readonly core: Pick<
    ReplicaStatus,
    "role" | "term" | "leader" | "configuration"
  >;
  /**
   * True if this member is the first in the list of members with which the group began. Only that
   * member campaigns early, because several candidates at once could split the votes.
   */
  readonly isFirstFounder?: boolean | undefined;
  /** Queues a campaign for the next Ready cycle. */
  readonly enqueue: (input: { type: "campaign" }) => void;
}

export class EarlyCampaign {
  readonly #options: EarlyCampaignOptions;
  /** The term before the group's first election; null unless this replica should win that. */
  #foundingTerm: Term | null;

  constructor(options: EarlyCampaignOptions) {
    this.#options = options;
    this.#foundingTerm = options.isFirstFounder ? 0 : null;
  }

  /**
   * Makes this replica the founder that campaigns, in a shard that a split has made. Such a shard
   * begins in the term of the split. Its clients are waiting, so the campaign begins at once.
   */
  begin(foundingTerm: Term): void {
    if (this.#foundingTerm === foundingTerm) return;
    this.#foundingTerm = foundingTerm;
    if (this.isDue) this.#options.enqueue({ type: "campaign" });
  }

  /**
   * True if the replica should campaign in this tick. A founder asks in every tick, because the
   * other founders open their replicas at other times, and may miss the earlier requests.
   */
  get isDue(): boolean {
    const { member, core } = this.#options;
    if (core.term === this.#foundingTerm) return true;
    // The only voter can still have a leader, which is removing itself from the group and will then
    // hand over. A campaign would depose that leader, and drop the writes that it has in flight.
    if (core.role !== "follower" || core.leader !== null) return false;
    const { configuration } = core;
    return !isJoint(configuration) && configuration.voters.length === 1 &&
      configuration.voters[0] === member;
  }
}

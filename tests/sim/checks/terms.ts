/**
 * A term starts only with a candidate: a pre-vote doesn't raise any term (Raft thesis, 9.6).
 *
 * @module
 */

import type { Message, Term } from "../../../replicate/message.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";

/** The highest term in which a member has campaigned. */
export class Terms {
  #campaigned: Term = 0;

  /** Checks a message that a replica sends. */
  sent(message: Message): void {
    if (message.type === "vote" && !message.preVote) this.#rose(message.term);
    // A single voter sends no vote requests, and may die before its first cycle as leader ends.
    const leads = message.type === "heartbeat" || message.type === "append";
    if (leads) this.#rose(message.term);
  }

  /** Checks a replica after a cycle. */
  afterCycle(replica: SimReplica): void {
    const { role, term } = replica.group!.core;
    // A candidate that died before it sent a request has at least voted for itself.
    if (role === "candidate" || role === "leader") this.#rose(term);
    const { hardState } = replica.disk.durable;
    if (hardState.vote === replica.member) this.#rose(hardState.term);
    must(
      term <= this.#campaigned,
      "only candidates raise terms",
      () =>
        `${replica.member} is in term ${term}, but no node campaigned after term ${this.#campaigned}`,
    );
  }

  #rose(term: Term): void {
    this.#campaigned = Math.max(this.#campaigned, term);
  }
}

/**
 * Chooses the writes of a leader's next log entry from its own queue and that of forwarded ones.
 *
 * An entry must fit into one message to a follower. It has at most `batchBytesMax` of commands and a
 * larger one, because none is added once that size is reached.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import type {
  ForwardedProposal,
  ForwardedProposals,
} from "./forwarded_proposals.ts";
import type { Proposal, Proposals } from "./proposals.ts";

export class Batches {
  readonly #own: Proposals;
  readonly #forwarded: ForwardedProposals;
  /** The queues take turns at being first, so that neither has to wait for the other to end. */
  #isOwnFirst = false;

  constructor(own: Proposals, forwarded: ForwardedProposals) {
    this.#own = own;
    this.#forwarded = forwarded;
  }

  /** The writes of the next entry. They stay queued. */
  next(): { own: Proposal[]; forwarded: ForwardedProposal[] } {
    const { batchBytesMax: bytesMax } = LIMITS;
    this.#isOwnFirst = !this.#isOwnFirst;
    if (this.#isOwnFirst) {
      const own = this.#own.next(bytesMax);
      return { own, forwarded: this.#forwarded.next(bytesMax - bytesOf(own)) };
    }
    const forwarded = this.#forwarded.next(bytesMax);
    return { own: this.#own.next(bytesMax - bytesOf(forwarded)), forwarded };
  }
}

function bytesOf(proposals: readonly { readonly data: Uint8Array }[]): number {
  return proposals.reduce((sum, { data }) => sum + data.length, 0);
}

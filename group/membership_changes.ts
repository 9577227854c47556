/**
 * How a replica learns that the leader has refused its membership change. Accepted changes have no
 * response: they appear in the configuration.
 *
 * @module
 */

import type { Effect } from "../replicate/effect.ts";
import type { Message } from "../replicate/message.ts";

/** Why the leader refused a membership change. */
export interface ChangeRefusal {
  readonly reason: string;
  /** True if the same change may be accepted soon. */
  readonly isBusy: boolean;
}

/** The changes that this replica has sent to the leader. Only the last one can get a refusal. */
export class MembershipChanges {
  #lastId = 0;
  #refused: (refusal: ChangeRefusal) => void = () => {};

  /** Returns the id to send the change with. */
  add(refused: (refusal: ChangeRefusal) => void): number {
    this.#refused = refused;
    return ++this.#lastId;
  }

  refused({ id, reason, isBusy }: ChangeRefusal & { id: number }): void {
    if (id === this.#lastId) this.#refused({ reason, isBusy });
  }
}

/** The response to a change that another replica has sent. */
export function refusalMessage(
  { from, to, term, id }: Message & { type: "configure" },
  { reason, isBusy }: ChangeRefusal,
): Message {
  return {
    type: "configureRefused",
    from: to,
    to: from,
    term,
    id,
    reason,
    isBusy,
  };
}

/** Calls `refused` if the core has refused the change of a step with these effects. */
export function reportRefusal(
  effects: readonly Effect[],
  refused: (refusal: ChangeRefusal) => void,
): void {
  for (const effect of effects) {
    if (effect.type !== "configureRefused") continue;
    const { code, message: reason } = effect;
    refused({ reason, isBusy: code !== "MEMBERSHIP_REFUSED" });
  }
}

/**
 * Collects the effects of one call of `Replica.step` (`replicate.ts`), and decides which messages
 * must wait for the disk. An _effect_ is an action, such as a write or a send, that the Raft core
 * leaves to "the group": the class `Group` in `cluster/group/group.ts`.
 *
 * @module
 */

import type { Effect, MessageBody } from "./effect.ts";
import type { Index, MemberId, Message, Term } from "./message.ts";

/** The state of the replica that sends the messages. */
interface Sender {
  readonly id: MemberId;
  readonly termAndVote: { readonly term: Term; readonly isDurable: boolean };
  /** The log is durable up to the index `stable`. */
  readonly log: { readonly stable: Index };
}

/** The effects of the current step, in the order in which the group must perform them. */
export class Outbox {
  readonly #sender: Sender;
  #effects: Effect[] = [];

  constructor(sender: Sender) {
    this.#sender = sender;
  }

  /** Begins a step, and returns the array to which the effects of that step are added. */
  begin(): Effect[] {
    return this.#effects = [];
  }

  emit(effect: Effect): void {
    this.#effects.push(effect);
  }

  /**
   * Puts an effect before all other effects of this step. The write to the disk goes there, because
   * the messages of the step may wait until that write is durable.
   */
  emitFirst(effect: Effect): void {
    this.#effects.unshift(effect);
  }

  /** Sends a message without waiting for the disk. It must promise nothing that a crash undoes. */
  send(to: MemberId, body: MessageBody): void {
    const message = this.#messageTo(to, body, this.#sender.termAndVote.term);
    this.emit({ type: "send", message });
  }

  /**
   * Sends a message that must still be true after a crash, such as a vote or an acknowledgement.
   * The message leaves once this replica's term, its vote, and its log up to `index` are durable
   * (Raft thesis, 3.8).
   *
   * `term` is the term in the message. It is the current term, except in pre-votes.
   */
  sendWhenDurable(
    to: MemberId,
    body: MessageBody,
    index = 0,
    term = this.#sender.termAndVote.term,
  ): void {
    const { termAndVote, log } = this.#sender;
    const mustWait = !termAndVote.isDurable || index > log.stable;
    const message = this.#messageTo(to, body, term);
    this.emit({ type: mustWait ? "sendAfterPersist" : "send", message });
  }

  #messageTo(to: MemberId, body: MessageBody, term: Term): Message {
    // A spread would be slower here, because the bodies have many different shapes.
    return Object.assign({ from: this.#sender.id, to, term }, body) as Message;
  }
}

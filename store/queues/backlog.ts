/**
 * The ready messages from which one hand-out chooses: the messages of one queue (`QueueBacklog`),
 * or the messages of all tenants of a declaration (`tenant_backlog.ts`). A backlog is a cursor over
 * the heads of these messages (`head.ts`).
 *
 * A _suspect_ is a message that may be what crashes its listeners, and so waits to run alone on a
 * listener that holds no other message.
 *
 * Each hand-out gets a new backlog, which `hand_out.ts` uses in this order:
 *
 * 1. It chooses a listener with room, and calls `peek` to see the next message for that listener.
 * 2. If it assigns the message, it calls `take`. If the message is a suspect that can't run yet, it
 *    calls `skipSuspects` instead. Then it goes on with the next message.
 * 3. At the end, it reads `hasSuspects`. If that is false, it stops _draining_: keeping a listener
 *    without new messages, so that the listener becomes empty for a suspect.
 *
 * Only the backlog of a declaration looks at the listener, and at what the suspects wait for.
 *
 * @module
 */

import type { Head } from "./head.ts";
import type { ListenerLoad } from "./listener_loads.ts";
import { firstReady, type QueueIndex } from "./queue_index.ts";
import type { Versioned } from "../rules_of_13.ts";

/** What a suspect waits for: a listener to become empty, or the end of another suspect's run. */
export type SuspectWait = "drain" | "isolation";

/** No message may change while a backlog is in use. */
export interface Backlog {
  /** About how many messages the backlog had at first. It only sizes the batches. */
  readonly size: number;
  /** False if no suspect needs a listener to become empty. Ask after the last {@linkcode take}. */
  readonly hasSuspects: boolean;
  /** The message whose turn has come; undefined if this listener may get no further message. */
  peek(listener: ListenerLoad): Head | undefined;
  /** Moves past the message that {@linkcode peek} has just returned for this listener. */
  take(listener: ListenerLoad): void;
  /** From now on, {@linkcode peek} returns no suspect. */
  skipSuspects(wait: SuspectWait): void;
}

/** The ready messages of one queue, in the order of their priorities and turns (`head.ts`). */
export class QueueBacklog implements Backlog {
  readonly size: number;
  readonly hasSuspects: boolean;
  #taken = 0;
  readonly #unsuspected: Iterator<Head, undefined>;
  readonly #suspects: Iterator<Head, undefined>;
  #nextUnsuspected: Head | undefined;
  #nextSuspect: Head | undefined;

  /**
   * `allowed` is how many messages the queue's rate limit lets through. The cluster version of
   * `store` decides which messages are suspects.
   */
  constructor(queue: QueueIndex, allowed: number, store: Versioned) {
    this.size = Math.min(queue.count("ready"), allowed);
    this.#unsuspected = queue.unsuspected(store);
    this.#suspects = queue.suspects(store);
    this.#nextUnsuspected = this.#unsuspected.next().value;
    this.#nextSuspect = this.#suspects.next().value;
    this.hasSuspects = this.#nextSuspect !== undefined;
  }

  get taken(): number {
    return this.#taken;
  }

  peek(): Head | undefined {
    if (this.#taken === this.size) return undefined;
    return firstReady(this.#nextUnsuspected, this.#nextSuspect);
  }

  take(): void {
    if (this.peek() === this.#nextSuspect) {
      this.#nextSuspect = this.#suspects.next().value;
    } else this.#nextUnsuspected = this.#unsuspected.next().value;
    this.#taken++;
  }

  skipSuspects(): void {
    this.#nextSuspect = undefined;
  }
}

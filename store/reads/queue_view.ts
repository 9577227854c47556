/**
 * The queues of a store, after its last complete command. Each method reads in one step, so its
 * result is consistent. Two calls in different steps may see different revisions.
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore.ts";
import {
  baseOf,
  basesIn,
  firstKeys,
  KIND,
  listenerOf,
  queueOf,
  rangeWith,
} from "../queues/keys.ts";
import { readListener, runningRange } from "../queues/listeners.ts";
import * as reads from "../queues/reads.ts";
import type { Key } from "../range.ts";

/** A message that a listener holds: the key of its state, and the revision of its delivery. */
export interface Delivery {
  readonly key: Key;
  readonly modRevision: number;
}

export class QueueView {
  readonly #source: () => reads.QueueSource;
  readonly #clocks: { readonly wallMs: number };

  /** `source` returns the current keys: a snapshot may replace the store between two steps. */
  constructor(
    source: () => reads.QueueSource,
    clocks: { readonly wallMs: number },
  ) {
    this.#source = source;
    this.#clocks = clocks;
  }

  /** Marks the present moment, for the `all_through` of a later request. */
  get sequence(): number {
    return this.#source().revision;
  }

  /** The names of the queues that begin with `prefix`, from the queue `start` on. */
  names(range: { prefix: Key; start: Key }): IteratorObject<Key> {
    return basesIn(this.#source, range).map(queueOf);
  }

  status(queue: Key): api.QueueStatus {
    const { wallMs } = this.#clocks;
    return reads.queueStatus(this.#source(), baseOf(queue), wallMs);
  }

  listeners(queue: Key): api.QueueListener[] {
    return reads.queueListeners(this.#source(), baseOf(queue));
  }

  schedules(queue: Key): api.QueueSchedule[] {
    return reads.queueSchedules(this.#source(), baseOf(queue));
  }

  messages(
    request: api.ListMessagesRequest,
  ): Pick<api.ListMessagesResponse, "messages" | "next"> {
    return reads.listMessages(this.#source(), baseOf(request.queue), request);
  }

  /** Null if the queue has no message with this id. */
  message(queue: Key, id: string): api.QueueMessage | null {
    return reads.findMessage(this.#source(), baseOf(queue), id);
  }

  /** True if a message waits for a listener. */
  hasReady(queue: Key): boolean {
    const ready = rangeWith(baseOf(queue) + KIND.ready);
    return firstKeys(this.#source(), ready, 1).length > 0;
  }

  /** The id of the stream that serves the listener with this lease; null without that listener. */
  streamOf(queue: Key, lease: bigint): number | null {
    const name = listenerOf(lease);
    return readListener(this.#source(), baseOf(queue), name)?.stream ?? null;
  }

  /** The messages that the listener with this lease holds, the oldest delivery first. */
  deliveries(queue: Key, lease: bigint): Delivery[] {
    const running = runningRange(baseOf(queue), listenerOf(lease));
    return firstKeys(this.#source(), running)
      .sort((a, b) => a.modRevision - b.modRevision);
  }

  /** The message of a delivery; null if the listener no longer holds the message. */
  delivered(queue: Key, delivery: Delivery): api.QueueMessage | null {
    const source = this.#source();
    const record = source.find(delivery.key);
    if (record?.modRevision !== delivery.modRevision) return null;
    return reads.messageAt(source, baseOf(queue), record);
  }
}

/**
 * Reads the queues of a store, for everything outside the store. Each method reads in one step, so
 * its result is consistent. Don't keep a reader between two steps: a snapshot replaces the store.
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore.ts";
import type { Delivery } from "../footprint.ts";
import type { Key } from "../range.ts";
import {
  baseOf,
  basesIn,
  firstKeys,
  KIND,
  listenerOf,
  queueOf,
  rangeWith,
} from "./keys.ts";
import { heldKey, readListener, runningRange } from "./listeners.ts";
import * as reads from "./reads.ts";

export class QueueReader {
  readonly #keys: reads.QueueSource;

  constructor(parts: { keys: reads.QueueSource }) {
    this.#keys = parts.keys;
  }

  /** Marks the present moment, for the `all_through` of a later request. */
  get sequence(): number {
    return this.#keys.revision;
  }

  /** The names of the queues that begin with `prefix`, from the queue `start` on. */
  names(range: { prefix?: Key; start?: Key } = {}): IteratorObject<Key> {
    return basesIn(() => this.#keys, range).map(queueOf);
  }

  /** Counts the messages in each state. `nowMs` is the Unix time, for the age of the backlog. */
  status(queue: Key, nowMs: number): api.QueueStatus {
    return reads.queueStatus(this.#keys, baseOf(queue), nowMs);
  }

  settings(_queue: Key): api.QueueSettings {
    return { isPaused: false, rateLimit: null, defaults: null, keep: null };
  }

  listeners(queue: Key): api.QueueListener[] {
    return reads.queueListeners(this.#keys, baseOf(queue));
  }

  schedules(queue: Key): api.QueueSchedule[] {
    return reads.queueSchedules(this.#keys, baseOf(queue));
  }

  messages(
    request: api.ListMessagesRequest,
  ): Pick<api.ListMessagesResponse, "messages" | "next"> {
    return reads.listMessages(this.#keys, baseOf(request.queue), request);
  }

  /** Null if the queue has no message with this id. */
  message(queue: Key, id: string): api.QueueMessage | null {
    return reads.findMessage(this.#keys, baseOf(queue), id);
  }

  /** What a running message takes in the store. Null if its listener no longer holds it. */
  held(
    delivery: Delivery,
  ): { bytes: number; hasUsedAllowance: boolean } | null {
    if (heldKey(this.#keys, delivery) === undefined) return null;
    const key = baseOf(delivery.queue) + KIND.message + delivery.id;
    const bytes = this.#keys.find(key)!.valueBytes + 2 * (key.length + 32);
    return { bytes, hasUsedAllowance: false };
  }

  /** True if a message waits for a listener. */
  hasReady(queue: Key): boolean {
    const ready = rangeWith(baseOf(queue) + KIND.ready);
    return firstKeys(this.#keys, ready, 1).length > 0;
  }

  /** The id of the stream that serves the listener with this lease; null without that listener. */
  streamOf(queue: Key, lease: bigint): number | null {
    const name = listenerOf(lease);
    return readListener(this.#keys, baseOf(queue), name)?.stream ?? null;
  }

  /**
   * The messages that the listener with this lease holds, and whose `delivery` is above `after`,
   * the oldest delivery first. The list ends at about `bytesMax`.
   */
  deliveries(
    queue: Key,
    lease: bigint,
    { after, bytesMax }: { after: number; bytesMax: number },
  ): { messages: api.QueueMessage[]; hasMore: boolean } {
    const base = baseOf(queue);
    const held = firstKeys(this.#keys, runningRange(base, listenerOf(lease)))
      .filter(({ modRevision }) => modRevision > after)
      .sort((a, b) => a.modRevision - b.modRevision);
    const messages: api.QueueMessage[] = [];
    let bytes = 0;
    for (const record of held) {
      const isNext = record.modRevision !== messages.at(-1)?.delivery;
      if (isNext && bytes >= bytesMax) return { messages, hasMore: true };
      messages.push(reads.messageAt(this.#keys, base, record));
      bytes += reads.messageBytes(messages.at(-1)!);
    }
    return { messages, hasMore: false };
  }
}

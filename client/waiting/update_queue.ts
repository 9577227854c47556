/**
 * Lets the updates of one key in one client run one after the other, so that they don't conflict.
 * An _update_ reads the key, passes the value to a function of the program, and writes the result
 * unless the key has changed meanwhile (`../transactions/update.ts`). Each update passes the key's
 * latest value to the next update, which can then skip its read.
 *
 * ```text
 *   first    get ─▶ change ─▶ write ─┐
 *   second                           └─▶ change ─▶ write ─┐
 *   third                                                 └─▶ change ─▶ write
 * ```
 *
 * An update only gets the outcome of a request that was made after the update was called, because
 * its own read could have returned the same. An older value might lack a write that the caller
 * knows of, and if the update's function throws because of that value, no conflict makes it run
 * again.
 *
 * The queue only saves requests. Each write compares the revision of its key, so an update may
 * leave the queue at any time and go on alone.
 *
 * @module
 */

import type { Entry } from "../calls/result.ts";
import type { Deadline } from "../transport/deadline.ts";
import type { LineClient } from "../transport/line.ts";
import { Slots, type Ticket } from "../transport/slots.ts";

/**
 * One in this many updates gives way: it lets the client's calls that have lost a conflict on the
 * key go first, and then reads the key, which leaves a gap between two writes for other clients. A
 * queue that never runs empty could otherwise keep all transactions, and all updates with
 * asynchronous functions, from committing. Another client's transaction has to hit such a gap with
 * one of the attempts that fit into its timeout, so the gaps must not be much rarer. A gap lasts
 * one round trip, which is too short for a transaction that does more between its read of the key
 * and its commit.
 */
const GIVE_WAY_EVERY = 10;

/** What an update needs to know of its key; null if the key doesn't exist. @internal */
export type KeyState = Pick<Entry, "value" | "modRevision" | "lease"> | null;

/** The updates of one key. */
interface UpdateQueue {
  /** Its one slot belongs to the first update. */
  readonly slots: Slots;
  /** The id of the newest ticket. */
  lastId: number;
  /** How many updates have not ended, including the updates that have left the queue. */
  unfinished: number;
  /** The outcome of the latest request; undefined while it is in flight, or if it has failed. */
  state: KeyState | undefined;
  /** `lastId` when that request was made. Updates with higher ids can't use `state`. */
  coveredId: number;
}

/** The queues of one client, by the name of their key. @internal */
export type UpdateQueues = Map<string, UpdateQueue>;

/** The place of one update in the queue of its key. @internal */
export class QueuePlace {
  readonly #queues: UpdateQueues;
  readonly #name: string;
  readonly #queue: UpdateQueue;
  readonly #ticket: Ticket;
  /**
   * After an update has waited this long without progress of the queue, such as in an outage, it
   * takes the slot. An update that hangs would otherwise make the updates behind it time out.
   */
  readonly #takeOverMs: number;

  /** Joins the queue of the key with this name, at its end. @throws {DkvError} OVERLOADED */
  constructor(
    queues: UpdateQueues,
    { name, deadline, client }: {
      name: string;
      deadline: Deadline;
      client: LineClient;
    },
  ) {
    this.#queues = queues;
    this.#name = name;
    const queue = this.#queue = queues.get(name) ?? {
      slots: new Slots(client),
      lastId: 0,
      unfinished: 0,
      state: undefined,
      coveredId: 0,
    };
    this.#ticket = queue.slots.take(deadline);
    this.#takeOverMs = Math.min(client.timeoutMs, deadline.ms) / 2;
    queues.set(name, queue);
    queue.lastId = this.#ticket.id;
    queue.unfinished++;
  }

  /** False while the update waits, and after it has left the queue. */
  get isFirst(): boolean {
    return this.#ticket.state === "served";
  }

  /** What the earlier updates have handed over; undefined if this update must read the key. */
  get handedOver(): KeyState | undefined {
    const { state, coveredId } = this.#queue;
    return this.#ticket.id <= coveredId ? state : undefined;
  }

  /** True if this update must let other calls go first: see {@linkcode GIVE_WAY_EVERY}. */
  get givesWay(): boolean {
    return this.#ticket.id % GIVE_WAY_EVERY === 0 && this.isFirst;
  }

  /**
   * Resolves when the update has become the first.
   *
   * @throws {DkvError} OVERLOADED, DEADLINE_EXCEEDED, or the reason of the abort.
   */
  wait(): Promise<void> {
    return this.#queue.slots.wait(this.#ticket, {
      takeOverMs: this.#takeOverMs,
    });
  }

  /** Call just before each request of the update. */
  noteRequest(): void {
    if (!this.isFirst) return;
    this.#queue.state = undefined;
    this.#queue.coveredId = this.#queue.lastId;
  }

  /** Call with the outcome of each request. Nobody may change its bytes afterwards. */
  noteOutcome(state: KeyState): void {
    if (this.isFirst) this.#queue.state = state;
  }

  /** Call when the update has succeeded, before it leaves. Tells the line how fast the store is. */
  measure(): void {
    this.#queue.slots.measure(this.#ticket);
  }

  /** Leaves the queue, which lets the next update run. Further calls do nothing. */
  leave(): void {
    this.#queue.slots.release(this.#ticket);
  }

  /** Call once, when the update ends. */
  end(): void {
    this.leave();
    if (--this.#queue.unfinished === 0) this.#queues.delete(this.#name);
  }
}

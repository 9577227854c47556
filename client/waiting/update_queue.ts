/**
 * Lets the updates of one key in one client run one after the other, so that they don't conflict.
 * Each update passes the key's latest value to the next update, which can then skip its read.
 *
 * ```text
 *   first    get ─▶ change ─▶ write ─┐
 *   second                           └─▶ change ─▶ write ─┐
 *   third                                                 └─▶ change ─▶ write
 * ```
 *
 * An update only gets the outcome of a request that was made after the update was called, because
 * its own read could have returned the same. An older value might lack a write that the caller
 * knows of, and a function that throws because of that value would never be corrected.
 *
 * The queue only saves requests. Each write compares the revision of its key, so an update may
 * leave the queue at any time and go on alone.
 *
 * @module
 */

import { SlidingMap } from "../../base/collections/sliding_map.ts";
import { performance } from "../../base/time/timer.ts";
import type { Entry } from "../calls/result.ts";
import { watchDeadlines } from "../transport/deadline_watcher.ts";
import { checkRoomInLine } from "../transport/line.ts";

/**
 * One in this many updates gives way: it lets the client's calls that have lost a conflict on the
 * key go first, and then reads the key, which leaves a gap for other clients. A queue that never
 * runs empty could otherwise keep all transactions and asynchronous functions from committing.
 * Another client's transaction has to hit such a gap with one of the attempts that fit into its
 * timeout, so the gaps must not be much rarer. A gap lasts one round trip, which is too short for
 * a transaction that does more between its read of the key and its commit.
 */
const GIVE_WAY_EVERY = 10;

/** What an update needs to know of its key; null if the key doesn't exist. @internal */
export type KeyState = Pick<Entry, "value" | "modRevision" | "lease"> | null;

/** The updates of one key. Each has a ticket, and the update with the lowest ticket runs. */
interface UpdateQueue {
  readonly places: SlidingMap<QueuePlace>;
  lastTicket: number;
  /** How many updates have not ended, including the updates that have left the queue. */
  unfinished: number;
  /** The outcome of the latest request; undefined while it is in flight, or if it has failed. */
  state: KeyState | undefined;
  /** `lastTicket` when that request was made. Updates with higher tickets can't use `state`. */
  coveredTicket: number;
  /** When that request was made, by `performance.now()`. */
  requestedMs: number;
  /** How long the latest successful request took. */
  roundTripMs: number;
  /** When the running update last left after a successful request, by `performance.now()`. */
  advancedMs: number;
}

/** The queues of one client, by the name of their key. @internal */
export type UpdateQueues = Map<string, UpdateQueue>;

/** The place of one update in the queue of its key. @internal */
export class QueuePlace {
  readonly #queues: UpdateQueues;
  readonly #name: string;
  readonly #queue: UpdateQueue;
  readonly #ticket: number;
  readonly #joinedMs = performance.now();
  #endWait: (() => void) | undefined;

  /** Joins the queue of the key with this name, at its end. */
  constructor(queues: UpdateQueues, name: string) {
    this.#queues = queues;
    this.#name = name;
    this.#queue = queues.get(name) ?? {
      places: new SlidingMap(),
      lastTicket: 0,
      unfinished: 0,
      state: undefined,
      coveredTicket: 0,
      requestedMs: 0,
      roundTripMs: 0,
      advancedMs: 0,
    };
    checkRoomInLine(this.#queue.unfinished);
    queues.set(name, this.#queue);
    this.#ticket = ++this.#queue.lastTicket;
    this.#queue.places.set(this.#ticket, this);
    this.#queue.unfinished++;
  }

  /** False while the update waits, and after it has left the queue. */
  get isFirst(): boolean {
    return this.#queue.places.first === this.#ticket;
  }

  /** What the earlier updates have handed over; undefined if this update must read the key. */
  get handedOver(): KeyState | undefined {
    const { state, coveredTicket } = this.#queue;
    return this.#ticket <= coveredTicket && !this.givesWay ? state : undefined;
  }

  /** True if this update must let other calls go first: see {@linkcode GIVE_WAY_EVERY}. */
  get givesWay(): boolean {
    return this.#ticket % GIVE_WAY_EVERY === 0 && this.isFirst;
  }

  /** How long the latest successful request of the queue took; 0 if there was none. */
  get roundTripMs(): number {
    return this.#queue.roundTripMs;
  }

  /** For how long this update has seen the queue stand still. `nowMs` is `performance.now()`. */
  stalledMs(nowMs: number): number {
    return nowMs - Math.max(this.#joinedMs, this.#queue.advancedMs);
  }

  /**
   * Resolves when the update has become the first, or has left. It leaves if the queue stands still
   * for `stalledMsMax`. Otherwise, the timeouts of all updates would add up during an outage.
   */
  wait(stalledMsMax: number): Promise<void> {
    return new Promise((resolve) => {
      const stopWatching = watchDeadlines((nowMs) => {
        if (this.stalledMs(nowMs) >= stalledMsMax) this.leave();
      });
      this.#endWait = () => {
        stopWatching();
        resolve();
      };
    });
  }

  /** Call just before each request of the update. */
  noteRequest(): void {
    if (!this.isFirst) return;
    this.#queue.state = undefined;
    this.#queue.requestedMs = performance.now();
    this.#queue.coveredTicket = this.#queue.lastTicket;
  }

  /** Call with the outcome of each request. Nobody may change its bytes afterwards. */
  noteOutcome(state: KeyState): void {
    if (!this.isFirst) return;
    const queue = this.#queue;
    queue.state = state;
    queue.roundTripMs = performance.now() - queue.requestedMs;
  }

  /** Leaves the queue, which lets the next update run. Further calls do nothing. */
  leave(): void {
    const { places, state } = this.#queue;
    const wasFirst = this.isFirst;
    places.delete(this.#ticket);
    this.#endWait?.();
    if (!wasFirst) return;
    if (state !== undefined) this.#queue.advancedMs = performance.now();
    if (places.first !== undefined) places.get(places.first)!.#endWait?.();
  }

  /** Call once, when the update ends. */
  end(): void {
    this.leave();
    if (--this.#queue.unfinished === 0) this.#queues.delete(this.#name);
  }
}

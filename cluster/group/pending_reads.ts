/**
 * The pending linearizable reads of this node's clients. A read needs a read index: the leader's
 * commit index, returned after a majority has confirmed that it still leads. The read can run once
 * this replica has applied that index (Raft thesis, section 6.4).
 *
 * ```text
 *   add ─▶ waiting ─start(id)─▶ requested ─confirm(id, index)─▶ confirmed ─applied─▶ done(null)
 *             ▲                     │
 *             └─────────────────────┘ lost or timed out: requested again under a new id
 * ```
 *
 * @module
 */

import type { Budget } from "../../base/budget.ts";
import { DkvError } from "../../base/errors.ts";
import type { Index } from "../../replicate/message.ts";
import { SlidingMap } from "../../base/sliding_map.ts";

/** Called once: with null when this replica's state may be read, or with an error. */
export type ReadCallback = (error: DkvError | null) => void;

interface Read {
  readonly done: ReadCallback;
  readonly deadlineTick: number;
  /** Set if the read is timed. */
  onEnd: (() => void) | null;
}

/** The reads that share one request for a read index. */
interface Round {
  readonly reads: Read[];
  readonly startedTick: number;
}

/** The linearizable reads that wait for a read index, or for this replica to apply it. */
export class PendingReads {
  readonly #budget: Budget;
  /** The reads that will share the next round. */
  #waiting: Read[] = [];
  /** Rounds without a response, by id. */
  readonly #rounds = new SlidingMap<Round>();
  /** Reads whose index is not applied yet. */
  #confirmed: { index: Index; reads: Read[] }[] = [];
  #lastId: number;
  #size = 0;

  constructor(options: { budget: Budget; firstId: number }) {
    this.#budget = options.budget;
    this.#lastId = options.firstId;
  }

  /** All pending reads. */
  get size(): number {
    return this.#size;
  }

  /** The reads that aren't part of a round yet. */
  get waiting(): number {
    return this.#waiting.length;
  }

  /** @throws {DkvError} OVERLOADED */
  add(done: ReadCallback, deadlineTick: number): Read {
    this.#budget.check(1, "reads are pending on this node");
    this.#size++;
    this.#budget.charge(1);
    const read = { done, deadlineTick, onEnd: null };
    this.#waiting.push(read);
    return read;
  }

  /**
   * Starts a round for all waiting reads and returns its id. Ids are never reused: a late response
   * to an older round has an index that may be too old for these reads.
   */
  start(tick: number): number {
    const id = ++this.#lastId;
    this.#rounds.set(id, { reads: this.#waiting, startedTick: tick });
    this.#waiting = [];
    return id;
  }

  /** Call when the read index of a round has arrived. */
  confirm(id: number, index: Index): void {
    const round = this.#rounds.get(id);
    if (round === undefined) return;
    this.#rounds.delete(id);
    this.#confirmed.push({ index, reads: round.reads });
  }

  /** Call when a round has failed: its reads wait for the next one. */
  lose(id: number): void {
    const round = this.#rounds.get(id);
    if (round === undefined) return;
    this.#rounds.delete(id);
    this.#waiting = [...round.reads, ...this.#waiting];
  }

  /** Gives up on the rounds that started before `tick`: a message was probably lost. */
  loseBefore(tick: number): void {
    const lost: number[] = [];
    this.#rounds.forEach(({ startedTick }, id) => {
      if (startedTick < tick) lost.push(id);
    });
    for (const id of lost) this.lose(id);
  }

  /** Call when this replica has applied the log up to `index`. */
  applied(index: Index): void {
    if (this.#confirmed.length === 0) return;
    const ready = this.#confirmed.filter((group) => group.index <= index);
    this.#confirmed = this.#confirmed.filter((group) => group.index > index);
    for (const { reads } of ready) {
      for (const read of reads) this.#end(read, null);
    }
  }

  /** Ends the reads whose deadline has passed. */
  expire(tick: number): void {
    if (this.#size === 0) return;
    this.#waiting = this.#unexpired(this.#waiting, tick);
    this.#rounds.forEach((round, id) => {
      const reads = this.#unexpired(round.reads, tick);
      this.#rounds.set(id, { ...round, reads });
    });
    this.#confirmed = this.#confirmed.map(({ index, reads }) => ({
      index,
      reads: this.#unexpired(reads, tick),
    }));
  }

  /** Ends all reads, because this replica serves no more requests. */
  close(error = new DkvError("SHUTTING_DOWN", "The node is stopping")): void {
    const all = [
      ...this.#waiting,
      ...this.#rounds.values().flatMap(({ reads }) => reads),
      ...this.#confirmed.flatMap(({ reads }) => reads),
    ];
    this.#waiting = [];
    this.#rounds.clear();
    this.#confirmed = [];
    for (const read of all) this.#end(read, error);
  }

  /** Ends the expired reads and returns the rest. */
  #unexpired(reads: Read[], tick: number): Read[] {
    if (!reads.some((read) => read.deadlineTick <= tick)) return reads;
    return reads.filter((read) => {
      if (read.deadlineTick > tick) return true;
      this.#end(
        read,
        new DkvError(
          "NO_LEADER",
          "The read was not confirmed before its deadline: this node cannot reach a leader. " +
            "Serializable reads work without one",
        ),
      );
      return false;
    });
  }

  #end(read: Read, error: DkvError | null): void {
    this.#size--;
    this.#budget.release(1);
    read.onEnd?.();
    read.done(error);
  }
}

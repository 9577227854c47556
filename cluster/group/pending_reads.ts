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

import { DkvError } from "../../base/errors.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { Index } from "../../replicate/message.ts";

const NOT_CONFIRMED =
  "The read was not confirmed before its deadline: this node cannot reach a leader. " +
  "Stale reads work without one";
const CONFIRMED_LATE =
  "The leader did not confirm the read before its deadline. Retry with a longer timeout";
const NOT_APPLIED =
  "The leader has confirmed the read, but this node didn't apply the earlier writes before the " +
  "deadline: it is catching up, or busy with a large delete. Retry with a longer timeout";

/** Called once: with null when this replica's state may be read, or with an error. */
export type ReadCallback = (error: DkvError | null) => void;

interface Read {
  readonly done: ReadCallback;
  readonly deadlineTick: number;
  /** True if the read needs the users, the catalogue and the members, but no keys. */
  skipsData: boolean;
  /** Reports the times of the read when it ends; null unless `RequestTimer` has chosen the read. */
  onEnd: (() => void) | null;
}

/** The reads that share one request for a read index. */
interface Round {
  readonly id: number;
  reads: Read[];
  readonly startedTick: number;
  /** The read index; Infinity until it has arrived. */
  index: Index;
}

/** The linearizable reads that wait for a read index, or for this replica to apply it. */
export class PendingReads {
  readonly #budget: Budget;
  /** The reads that will share the next round. */
  #waiting: Read[] = [];
  /** The rounds that wait for their read index, or for the store to reach it; the oldest first. */
  #rounds: Round[] = [];
  #lastId: number;
  /** True if another round must start, even without reads of its own. */
  #mustAskAgain = false;
  #size = 0;
  #dueTick = Infinity;

  /**
   * The ids of rounds begin after `firstId`, which must differ after a restart. Otherwise, a late
   * response to the earlier process could confirm a read.
   */
  constructor(options: { budget: Budget; firstId: number }) {
    this.#budget = options.budget;
    this.#lastId = options.firstId;
  }

  /** All pending reads. */
  get size(): number {
    return this.#size;
  }

  /** True if reads wait for the start of a round. */
  get needsRound(): boolean {
    return this.#waiting.length > 0 || this.#mustAskAgain;
  }

  /** True if a round that started at `tick` or earlier still waits for its read index. */
  isUnconfirmedSince(tick: number): boolean {
    return this.#rounds.some(({ index, startedTick }) =>
      index === Infinity && startedTick <= tick
    );
  }

  /** @throws {DkvError} OVERLOADED */
  add(done: ReadCallback, deadlineTick: number): Read {
    this.#budget.check(1, "reads are pending on this node");
    this.#size++;
    this.#budget.charge(1);
    const read = { done, deadlineTick, skipsData: false, onEnd: null };
    this.#dueTick = Math.min(this.#dueTick, deadlineTick);
    this.#waiting.push(read);
    return read;
  }

  /**
   * Starts a round for all waiting reads and returns its id. Ids are never reused: a late response
   * to an older round has an index that may be too old for these reads.
   */
  start(startedTick: number): number {
    const id = ++this.#lastId;
    const reads = this.#waiting;
    this.#rounds.push({ id, reads, startedTick, index: Infinity });
    this.#waiting = [];
    this.#mustAskAgain = false;
    return id;
  }

  /**
   * Call when the read index of a round has arrived. It also serves the earlier rounds, whose reads
   * all began before it was requested.
   */
  confirm(id: number, index: Index): void {
    if (!this.#rounds.some((round) => round.id === id)) return;
    for (const round of this.#rounds) {
      if (round.id <= id && round.index === Infinity) round.index = index;
    }
  }

  /** Call when a round has failed. Its reads join the next round. */
  lose(id: number): void {
    const lost = this.#take((round) =>
      round.index === Infinity && round.id === id
    );
    for (const { reads } of lost) this.#waiting = [...reads, ...this.#waiting];
  }

  /**
   * Asks for another round if the newest round started before `tick`, and has no answer: a message
   * may be lost. The old rounds stay, or no read would ever succeed on a slow link.
   */
  repeatBefore(tick: number): void {
    if (this.#size === 0) this.#rounds = [];
    const newest = this.#rounds.at(-1);
    this.#mustAskAgain = newest?.index === Infinity &&
      newest.startedTick < tick;
  }

  /** Call when this replica has applied the log up to `index`. */
  applied(index: Index): void {
    if (this.#rounds.length === 0) return;
    for (const { reads } of this.#take((round) => round.index <= index)) {
      for (const read of reads) this.#end(read, null);
    }
  }

  /** True if a round that began before `tick` has a read that skips data. */
  hasSkippingBefore(tick: number): boolean {
    return this.#rounds.some(({ startedTick, reads }) =>
      startedTick < tick && reads.some(({ skipsData }) => skipsData)
    );
  }

  /** Like {@linkcode applied}, if the entries that are missing up to `index` change only data. */
  appliedExceptData(index: Index): void {
    for (const round of this.#rounds.filter((round) => round.index <= index)) {
      const { reads } = round;
      round.reads = reads.filter(({ skipsData }) => !skipsData);
      for (const read of reads) if (read.skipsData) this.#end(read, null);
    }
  }

  /** Removes and returns the rounds that pass a test. */
  #take(test: (round: Round) => boolean): Round[] {
    const taken = this.#rounds.filter(test);
    if (taken.length > 0) {
      this.#rounds = this.#rounds.filter((round) => !test(round));
    }
    return taken;
  }

  /** No read times out before this tick. */
  get dueTick(): number {
    return this.#dueTick;
  }

  /** Ends the reads whose deadline has passed: with `error`, or else with the cause of the wait. */
  expire(
    tick: number,
    { hasLeader = false, error }: { hasLeader?: boolean; error?: DkvError } =
      {},
  ): void {
    if (tick < this.#dueTick) return;
    this.#dueTick = Infinity;
    const expired = new Map<Read, string>();
    const withoutExpired = (reads: Read[], reason: string) =>
      reads.filter((read) => {
        if (read.deadlineTick <= tick) expired.set(read, reason);
        else this.#dueTick = Math.min(this.#dueTick, read.deadlineTick);
        return read.deadlineTick > tick;
      });
    const unconfirmed = hasLeader ? CONFIRMED_LATE : NOT_CONFIRMED;
    this.#waiting = withoutExpired(this.#waiting, unconfirmed);
    for (const round of this.#rounds) {
      const reason = round.index === Infinity ? unconfirmed : NOT_APPLIED;
      round.reads = withoutExpired(round.reads, reason);
    }
    const code = hasLeader ? "DEADLINE_EXCEEDED" : "NO_LEADER";
    // The callbacks come last, because they may add reads.
    for (const [read, reason] of expired) {
      this.#end(read, error ?? new DkvError(code, reason));
    }
  }

  /** Ends all reads, because this replica serves no more requests. */
  close(error = new DkvError("SHUTTING_DOWN", "The node is stopping")): void {
    this.expire(Infinity, { error });
  }

  #end(read: Read, error: DkvError | null): void {
    this.#size--;
    this.#budget.release(1);
    read.onEnd?.();
    read.done(error);
  }
}

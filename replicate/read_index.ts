/**
 * Linearizable reads without log entries (ReadIndex; Raft thesis, 6.4).
 *
 * The leader notes its commit index when a read arrives. But another leader may have replaced it
 * and committed more, unnoticed. So it begins a _read round_: heartbeats with a new round number.
 * When a majority has replied with that number, no later leader existed when the read arrived, and
 * the read is ready. All reads of one Ready cycle share a round:
 *
 * ```text
 *   add a, add b | flush: round 7 -> heartbeats | add c | flush: round 8 -> heartbeats
 *   a majority acknowledged round 8: a, b and c are ready, since that confirms round 7 as well
 * ```
 *
 * @see docs/decisions.md#reads-need-no-synchronized-clocks
 * @module
 */

import { assert } from "../base/errors.ts";
import { committedIndex } from "./members.ts";
import type { Configuration, Index, MemberId } from "./message.ts";
import { Silence } from "./silence.ts";

/** The maximum number of pending reads on a replica. Further reads fail immediately. */
export const READS_MAX = 16_384;

/** A read that is pending on the leader. */
export interface Read {
  /** The follower that forwarded the read; null if it is the leader's own. */
  readonly from: MemberId | null;
  readonly id: number;
}

/** A read that can be served once `index` is applied. */
export interface ReadAt extends Read {
  /** The leader's commit index when the read arrived. */
  readonly index: Index;
}

/**
 * The leader's pending reads, in heartbeat rounds. Each leadership has its own rounds, so a late
 * response can't confirm a read of another term.
 */
export class ReadRounds {
  /**
   * The number of the newest round. A number is never reused. Otherwise, a delayed reply could
   * confirm a read that arrived after the reply was sent.
   */
  #round = 0;
  /**
   * Reads that arrived before this leader had committed an entry of its term. Until then, its
   * commit index may be lower than what earlier leaders have committed, so the reads have no index
   * yet.
   */
  #postponed: Read[] = [];
  /** Reads that arrived after the last round began, and wait for the next round. */
  #unassigned: ReadAt[] = [];
  /** Reads waiting for a majority, in order of their rounds. */
  #waiting: { round: number; reads: ReadAt[] }[] = [];
  /** The number of pending reads. */
  #count = 0;
  /** The newest round that a majority has acknowledged. */
  #confirmed = 0;
  /** The newest round that each member has acknowledged. */
  readonly #replied = new Map<MemberId, number>();

  get round(): number {
    return this.#round;
  }
  get count(): number {
    return this.#count;
  }

  /**
   * Adds a read; returns false if there are too many. `index` is null until an entry of the current
   * term is committed.
   */
  add(read: Read, index: Index | null): boolean {
    if (this.#count >= READS_MAX) return false;
    this.#count += 1;
    if (index === null) this.#postponed.push(read);
    else this.#unassigned.push({ from: read.from, id: read.id, index });
    return true;
  }

  /**
   * Call when the leader has committed the first entry of its term, with the commit index. The
   * postponed reads get that index, and join the next round.
   */
  release(index: Index): void {
    for (const read of this.#postponed) {
      this.#unassigned.push({ ...read, index });
    }
    this.#postponed = [];
  }

  /**
   * Begins a round if reads are waiting for one; returns true if heartbeats must be sent for it.
   */
  begin(): boolean {
    if (this.#unassigned.length === 0) return false;
    this.#round += 1;
    this.#waiting.push({ round: this.#round, reads: this.#unassigned });
    this.#unassigned = [];
    return true;
  }

  /** A member has replied to a heartbeat of `round`. */
  acknowledged(member: MemberId, round: number): void {
    assert(
      round <= this.#round,
      `Round ${round} acknowledged, but the newest is ${this.#round}`,
    );
    if (round > (this.#replied.get(member) ?? 0)) {
      this.#replied.set(member, round);
    }
  }

  /**
   * Removes and returns the reads that a majority has confirmed. The leader `id` confirms its own
   * rounds.
   */
  takeConfirmed(configuration: Configuration, id: MemberId): ReadAt[] {
    if (this.#waiting.length === 0) return [];
    this.#confirmed = committedIndex(
      configuration,
      (member) => member === id ? this.#round : this.#replied.get(member) ?? 0,
    );
    const taken: ReadAt[] = [];
    while ((this.#waiting[0]?.round ?? Infinity) <= this.#confirmed) {
      for (const read of this.#waiting.shift()!.reads) taken.push(read);
    }
    this.#count -= taken.length;
    return taken;
  }

  /**
   * True if a member was in the majority that the last call of {@linkcode takeConfirmed} found. The
   * leader normally sends the next rounds only to these members, apart from its regular heartbeats.
   */
  hasConfirmed(member: MemberId): boolean {
    return (this.#replied.get(member) ?? 0) >= this.#confirmed;
  }

  /** Removes and returns all reads, because the leadership has ended. */
  takeAll(): Read[] {
    const all = [
      ...this.#waiting.flatMap((waiting) => waiting.reads),
      ...this.#unassigned,
      ...this.#postponed,
    ];
    this.#waiting = [];
    this.#unassigned = [];
    this.#postponed = [];
    this.#count = 0;
    return all;
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      round: this.#round,
      postponed: [...this.#postponed],
      unassigned: [...this.#unassigned],
      waiting: this.#waiting.map(({ round, reads }) => ({
        round,
        reads: [...reads],
      })),
      count: this.#count,
      replied: [...this.#replied],
    };
  }
}

/** A follower's pending reads, which it has forwarded to the leader. */
export class ForwardedReads {
  /** For how many ticks each read has been pending, by id. */
  readonly #ages = new Map<number, Silence>();

  /** Adds a read; returns false if there are too many. */
  add(id: number): boolean {
    if (this.#ages.size >= READS_MAX) return false;
    assert(!this.#ages.has(id), `Read ${id} is already pending`);
    this.#ages.set(id, new Silence());
    return true;
  }

  /** Removes a read; returns false if it is no longer pending. */
  take(id: number): boolean {
    return this.#ages.delete(id);
  }

  /**
   * Call on each tick. Removes and returns the reads that have waited for more than `ticksMax`: the
   * request or its reply was probably lost.
   */
  tick(ticksMax: number): number[] {
    const late: number[] = [];
    for (const [id, age] of this.#ages) {
      if (age.ticks < ticksMax) age.tick();
      else if (this.take(id)) late.push(id);
    }
    return late;
  }

  /**
   * Restarts the wait of each read, up to a limit (`silence.ts`). Call when the leader's messages
   * are late. Otherwise, each read would be given up and repeated before its reply arrives, and no
   * read would ever succeed.
   */
  excuse(electionTicksMin: number): void {
    for (const age of this.#ages.values()) age.excuse(electionTicksMin);
  }

  /** Removes and returns all reads, because the leader changed. */
  takeAll(): number[] {
    const all = [...this.#ages.keys()];
    this.#ages.clear();
    return all;
  }

  /** See `Replica.dump`. */
  dump() {
    return { ages: [...this.#ages].map(([id, age]) => [id, age.dump()]) };
  }
}

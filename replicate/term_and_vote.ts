/**
 * A replica's current term, and its vote in that term (Raft thesis, 3.8). Both must be on disk
 * before another replica hears of them. Otherwise, the replica could forget them in a crash, and
 * then vote twice in one term, or accept entries from a leader that has been replaced.
 *
 * The core doesn't write them itself. It returns them as the _hard state_ in a "persist" effect
 * (`effect.ts`), and "the group" (`cluster/group/group.ts`) reports when they are durable:
 *
 * ```text
 *   advanceTo, voteFor ──▶ changed ──emit──▶ in a "persist" effect ──persisted──▶ durable
 * ```
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { HardState, Index, MemberId, Term } from "./message.ts";

/** The term and the vote of one replica, and how far they are on their way to the disk. */
export class TermAndVote {
  /** Never decreases. */
  #term: Term;
  /** The candidate that this replica has voted for in the current term; null if there is none. */
  #vote: MemberId | null;
  /** The hard state that the group was last told to write, or that was on the disk at the start. */
  #emittedHardState: HardState;
  /** True while the group is writing a new term or vote, and hasn't reported it as durable. */
  #isHardStatePending = false;

  constructor(hardState: HardState) {
    this.#term = hardState.term;
    this.#vote = hardState.vote;
    this.#emittedHardState = hardState;
  }

  get term(): Term {
    return this.#term;
  }
  get vote(): MemberId | null {
    return this.#vote;
  }

  /** True if the term or the vote has changed, and the group hasn't been told to write it yet. */
  get isChanged(): boolean {
    const { term, vote } = this.#emittedHardState;
    return this.#term !== term || this.#vote !== vote;
  }

  /** True if the current term and vote would survive a crash. */
  get isDurable(): boolean {
    return !this.#isHardStatePending && !this.isChanged;
  }

  /** Enters a later term, in which this replica hasn't voted. The current term changes nothing. */
  advanceTo(term: Term): void {
    assert(
      term >= this.#term,
      `Term ${term} is below the current term ${this.#term}`,
    );
    if (term === this.#term) return;
    this.#term = term;
    this.#vote = null;
  }

  voteFor(candidate: MemberId): void {
    this.#vote = candidate;
  }

  /**
   * Returns the hard state for a "persist" effect; null if the last effect had the same. A new
   * commit index is written along, but no message waits for it: after a crash, the leader tells it
   * again.
   */
  emitIfChanged(commit: Index): HardState | null {
    if (this.isChanged) return this.emit(commit);
    if (commit === this.#emittedHardState.commit) return null;
    return this.#emittedHardState = {
      term: this.#term,
      vote: this.#vote,
      commit,
    };
  }

  /**
   * Returns the hard state for a "persist" effect. It isn't durable until {@linkcode persisted}.
   */
  emit(commit: Index): HardState {
    this.#isHardStatePending = true;
    return this.#emittedHardState = {
      term: this.#term,
      vote: this.#vote,
      commit,
    };
  }

  /** Call when all "persist" effects so far are durable. */
  persisted(): void {
    this.#isHardStatePending = false;
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      term: this.#term,
      vote: this.#vote,
      emittedHardState: { ...this.#emittedHardState },
      isHardStatePending: this.#isHardStatePending,
    };
  }
}

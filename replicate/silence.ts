/**
 * Counts for how long a replica has waited for another member. The member is _excused_, and the
 * wait begins anew, whenever the member's node is known to be slow rather than dead
 * (`base/pulse.ts`). But that has a limit, because a node can run while its replica never sends
 * anything again.
 *
 * @module
 */

/** A slow member may stay silent for this many of the shortest election timeouts. */
export const EXCUSED_TIMEOUTS_MAX = 20;

export class Silence {
  #ticks: number;
  /** The ticks since the member's last message that no longer count. */
  #excusedTicks = 0;

  constructor(ticks = 0) {
    this.#ticks = ticks;
  }

  /** Ticks since the last message or excuse. */
  get ticks(): number {
    return this.#ticks;
  }

  tick(): void {
    this.#ticks += 1;
  }

  /** Call when the member was heard. */
  end(): void {
    this.#ticks = this.#excusedTicks = 0;
  }

  /** Call when the messages to or from the member are known to be late. */
  excuse(electionTicksMin: number): void {
    const ticks = this.#excusedTicks + this.#ticks;
    if (ticks > EXCUSED_TIMEOUTS_MAX * electionTicksMin) return;
    this.#excusedTicks = ticks;
    this.#ticks = 0;
  }

  /** See `Replica.dump`. */
  dump() {
    return { ticks: this.#ticks, excusedTicks: this.#excusedTicks };
  }
}

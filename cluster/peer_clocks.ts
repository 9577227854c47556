/**
 * What the clocks of the other nodes show. Every frame from another node has a reading, and
 * `cluster/group/wall_clock.ts` combines them. Nobody outvotes a node that is alone, so that node
 * checks its time of day against its monotonic clock.
 *
 * @module
 */

import type { Clock } from "../base/clock.ts";
import { nodeOfMember } from "./peer/identity.ts";
import type { MemberId } from "../replicate/message.ts";
import { CLOCK_ERROR_MS_MAX } from "../store/eras.ts";

/**
 * Longer than the pause between two reports of `balancing.ts`. An older reading would depend too
 * much on this node's own measure of the time since then.
 */
const READING_TICKS_MAX = 60;

export class PeerClocks {
  readonly #clock: Pick<Clock, "nowMs" | "wallMs">;
  readonly #nodeId: string;
  readonly #ageMsMax: number;
  /** By the id of the node. */
  readonly #readings = new Map<string, { wallMs: number; atMs: number }>();
  readonly #holdMs: number;
  /** The last time of day that this node has believed, and its monotonic time. */
  #believedMs: number;
  #believedAtMs: number;
  /** The monotonic time at which this node noticed a jump that it still ignores; otherwise null. */
  #jumpedAtMs: number | null = null;

  constructor(
    clock: Pick<Clock, "nowMs" | "wallMs">,
    { nodeId, tickMs, clockHoldMs }: {
      nodeId: string;
      tickMs: number;
      clockHoldMs: number;
    },
  ) {
    this.#clock = clock;
    this.#nodeId = nodeId;
    this.#ageMsMax = READING_TICKS_MAX * tickMs;
    this.#holdMs = clockHoldMs;
    this.#believedMs = clock.wallMs();
    this.#believedAtMs = clock.nowMs();
  }

  received(nodeId: string, wallMs: number): void {
    this.#readings.set(nodeId, { wallMs, atMs: this.#clock.nowMs() });
    if (this.#jumpedAtMs === null) return;
    const ownMs = this.#clock.wallMs();
    if (Math.abs(wallMs - ownMs) <= CLOCK_ERROR_MS_MAX) this.#believe(ownMs);
  }

  /**
   * Unix time in whole milliseconds by this node's clock, without a jump that is younger than
   * `clockHoldMs` and that no other node has confirmed. Call it at least once in each tick.
   */
  heldWallMs(): number {
    const wallMs = this.#clock.wallMs();
    const nowMs = this.#clock.nowMs();
    const heldMs = this.#believedMs + Math.floor(nowMs - this.#believedAtMs);
    // If only the monotonic clock has leapt, the time of day is right.
    const lowMs = this.#jumpedAtMs === null ? this.#believedMs : heldMs;
    const hasJumped = wallMs < lowMs - CLOCK_ERROR_MS_MAX ||
      wallMs > heldMs + CLOCK_ERROR_MS_MAX;
    if (hasJumped && nowMs - (this.#jumpedAtMs ??= nowMs) < this.#holdMs) {
      return heldMs;
    }
    this.#believe(wallMs);
    return wallMs;
  }

  #believe(wallMs: number): void {
    this.#believedMs = wallMs;
    this.#believedAtMs = this.#clock.nowMs();
    this.#jumpedAtMs = null;
  }

  /** See `ClockReadings` in `cluster/group/wall_clock.ts`. */
  wallMsOf(member: MemberId, isAlone = false): number | null {
    const nodeId = nodeOfMember(member);
    if (nodeId === this.#nodeId) {
      return isAlone ? this.heldWallMs() : this.#clock.wallMs();
    }
    const reading = this.#readings.get(nodeId);
    if (reading === undefined) return null;
    const ageMs = Math.floor(this.#clock.nowMs() - reading.atMs);
    return ageMs > this.#ageMsMax ? null : reading.wallMs + ageMs;
  }
}

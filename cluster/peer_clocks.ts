/**
 * What the clocks of the other nodes show. Every batch of messages from another node carries the
 * sender's time of day, and `cluster/group/wall_clock.ts` computes the time of a majority from
 * these readings.
 *
 * A node that is alone has no majority that could correct its clock. So each node also compares its
 * time of day with its monotonic clock, and ignores a sudden jump for a while. Otherwise, a clock
 * that is set forward by mistake would expire keys at once.
 *
 * A jump that outlasts `clockHoldMs` is probably right: the machine has slept, or its clock was
 * corrected. Until then, keys expire late. A clock that is wrong at the start goes unnoticed.
 *
 * @module
 */

import type { Clock } from "../base/time/clock.ts";
import { nodeOfMember } from "./peer/identity.ts";
import type { MemberId } from "../replicate/message.ts";
import { CLOCK_ERROR_MS_MAX } from "../store/eras.ts";

/**
 * A reading of another node's clock is dropped after this time, which is longer than the pause
 * between two reports of `load_reports.ts`. This node adds the elapsed time to each reading, so an
 * older reading would depend too much on this node's own clock.
 */
const READING_TICKS_MAX = 60;

export class PeerClocks {
  readonly #clock: Pick<Clock, "nowMs" | "wallMs">;
  readonly #nodeId: string;
  readonly #ageMsMax: number;
  /** The last time of day of each other node, and the monotonic time at which it arrived. */
  readonly #readings = new Map<string, { wallMs: number; atMs: number }>();
  readonly #holdMs: number;
  /**
   * The last time of day that this node has accepted as right, and the monotonic time at that
   * moment.
   */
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

  /**
   * Takes the time of day of another node. If it agrees with a jump of this node's clock, the jump
   * counts from now on.
   */
  received(nodeId: string, wallMs: number): void {
    this.#readings.set(nodeId, { wallMs, atMs: this.#clock.nowMs() });
    if (this.#jumpedAtMs === null) return;
    const ownMs = this.#clock.wallMs();
    if (Math.abs(wallMs - ownMs) <= CLOCK_ERROR_MS_MAX) this.#believe(ownMs);
  }

  /**
   * The Unix time by this node's clock, in whole milliseconds. After a jump of the clock, it
   * continues from the time before the jump, until another node confirms the new time or
   * `clockHoldMs` has passed.
   */
  heldWallMs(): number {
    const wallMs = this.#clock.wallMs();
    const nowMs = this.#clock.nowMs();
    const heldMs = this.#believedMs + Math.floor(nowMs - this.#believedAtMs);
    // The monotonic clock can leap forward, too. The time of day then seems to fall behind,
    // although it is right. So a jump backward only begins if the time of day is below its own last
    // value.
    const lowMs = this.#jumpedAtMs === null ? this.#believedMs : heldMs;
    const hasJumped = wallMs < lowMs - CLOCK_ERROR_MS_MAX ||
      wallMs > heldMs + CLOCK_ERROR_MS_MAX;
    if (hasJumped && nowMs - (this.#jumpedAtMs ??= nowMs) < this.#holdMs) {
      return heldMs;
    }
    this.#believe(wallMs);
    return wallMs;
  }

  /**
   * Call it in each tick, so that a jump of the clock is noticed even if no group asks for the
   * time.
   */
  noticeJump(): void {
    this.heldWallMs();
  }

  #believe(wallMs: number): void {
    this.#believedMs = wallMs;
    this.#believedAtMs = this.#clock.nowMs();
    this.#jumpedAtMs = null;
  }

  /**
   * The Unix time that the clock of a member shows now; null if there is no recent reading. For
   * this node, `isAlone` selects {@linkcode heldWallMs}, which ignores a jump.
   */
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

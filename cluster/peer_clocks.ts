/**
 * What the clocks of the other nodes show. Every frame from another node has a reading, and
 * `cluster/group/wall_clock.ts` combines them.
 *
 * @module
 */

import type { Clock } from "../base/clock.ts";
import { nodeOfMember } from "./peer/identity.ts";
import type { MemberId } from "../replicate/message.ts";

/**
 * Longer than the pause between two reports of `balancing.ts`. An older reading would depend too much on
 * this node's own measure of the time since then.
 */
const READING_TICKS_MAX = 60;

export class PeerClocks {
  readonly #clock: Pick<Clock, "nowMs" | "wallMs">;
  readonly #nodeId: string;
  readonly #ageMsMax: number;
  /** By the id of the node. */
  readonly #readings = new Map<string, { wallMs: number; atMs: number }>();

  constructor(
    clock: Pick<Clock, "nowMs" | "wallMs">,
    { nodeId, tickMs }: { nodeId: string; tickMs: number },
  ) {
    this.#clock = clock;
    this.#nodeId = nodeId;
    this.#ageMsMax = READING_TICKS_MAX * tickMs;
  }

  received(nodeId: string, wallMs: number): void {
    this.#readings.set(nodeId, { wallMs, atMs: this.#clock.nowMs() });
  }

  /** Unix time in whole milliseconds by a member's clock; null if its node hasn't reported it recently. */
  wallMsOf(member: MemberId): number | null {
    const nodeId = nodeOfMember(member);
    if (nodeId === this.#nodeId) return this.#clock.wallMs();
    const reading = this.#readings.get(nodeId);
    if (reading === undefined) return null;
    const ageMs = Math.floor(this.#clock.nowMs() - reading.atMs);
    return ageMs > this.#ageMsMax ? null : reading.wallMs + ageMs;
  }
}

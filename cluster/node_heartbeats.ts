/**
 * Notices a frozen node on behalf of all _quiescent_ groups, which are idle and send no heartbeats
 * of their own (`group/quiescence.ts`). Instead, a node that leads such groups sends one heartbeat
 * to each node with one of their followers, however many groups there are, and only while it sends
 * that node nothing else. If a node is silent for longer than the shortest election timeout, the
 * followers of the groups that it leads start an election.
 *
 * @module
 */

import type { Settings } from "../base/config.ts";

export interface NodeHeartbeatsOptions {
  readonly settings: Pick<Settings, "heartbeatTicks" | "electionTicksMin">;
  /** The other nodes with a replica of a quiescent group that this node leads. */
  readonly followerNodes: () => ReadonlySet<string>;
  /** Sends a heartbeat to a node. It may get lost. */
  readonly send: (nodeId: string) => void;
  /** Called once each time that a node falls silent. */
  readonly onSilent: (nodeId: string) => void;
}

export class NodeHeartbeats {
  readonly #options: NodeHeartbeatsOptions;
  /**
   * The ticks between two heartbeats: twice as many as in a busy group, to keep idle nodes cheap.
   */
  readonly #intervalTicks: number;
  /**
   * A node may stall just before its heartbeat is due. So the limit for its silence is the interval
   * between heartbeats plus the shortest election timeout. A stall then causes an election only if
   * it is long enough to cause an election in a busy group, too.
   */
  readonly #silentTicksMax: number;
  /** By node: the tick at which this node last sent it any message. */
  readonly #sentTicks = new Map<string, number>();
  /** By node: the tick of its last message. A node that was reported as silent has no entry. */
  readonly #heardTicks = new Map<string, number>();
  #followerNodes: ReadonlySet<string> = new Set();
  #ticks = 0;

  constructor(options: NodeHeartbeatsOptions) {
    const { heartbeatTicks, electionTicksMin } = options.settings;
    this.#options = options;
    this.#intervalTicks = 2 * heartbeatTicks;
    this.#silentTicksMax = this.#intervalTicks + electionTicksMin;
  }

  /** Call for each message of a group to another node. The message replaces a heartbeat. */
  sent(nodeId: string): void {
    this.#sentTicks.set(nodeId, this.#ticks);
  }

  /** Call when any messages of a node arrive. */
  received(nodeId: string): void {
    this.#heardTicks.set(nodeId, this.#ticks);
  }

  /** In how many ticks the next heartbeat is due, or a node counts as silent. */
  get ticksUntilDue(): number {
    let dueTick = Math.min(...this.#heardTicks.values()) + this.#silentTicksMax;
    for (const nodeId of this.#followerNodes) {
      const sentTick = this.#sentTicks.get(nodeId) ?? 0;
      dueTick = Math.min(dueTick, sentTick + this.#intervalTicks);
    }
    return dueTick - this.#ticks;
  }

  /** Call on every tick. */
  tick(): void {
    const { followerNodes, send, onSilent } = this.#options;
    const now = ++this.#ticks;
    if (now % this.#intervalTicks === 0) this.#followerNodes = followerNodes();
    for (const nodeId of this.#followerNodes) {
      const quietTicks = now - (this.#sentTicks.get(nodeId) ?? 0);
      if (quietTicks < this.#intervalTicks) continue;
      this.sent(nodeId);
      send(nodeId);
    }
    for (const [nodeId, heardTick] of this.#heardTicks) {
      if (now - heardTick < this.#silentTicksMax) continue;
      this.#heardTicks.delete(nodeId);
      onSilent(nodeId);
    }
  }
}

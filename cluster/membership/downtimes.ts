/**
 * For how long each member has been down, as this node sees it. The balancer (`../balancing.ts`)
 * replaces the replicas of a member that has been down for long. Every node measures this time,
 * although only the leader of `default` runs the balancer. Otherwise, the time would begin anew
 * with each election.
 *
 * A node counts only the time that it has witnessed while it had a leader. So a node that has just
 * started, or was cut off from all other nodes, never takes a running member for long dead. The log
 * time is no use for this, because it jumps when such a node catches up.
 *
 * @module
 */

import type { HostId } from "../../store/catalogue/catalogue.ts";

export class Downtimes {
  #downMs = new Map<HostId, number>();

  /** True if any member was down at the last {@linkcode note}. */
  get hasAny(): boolean {
    return this.#downMs.size > 0;
  }

  /**
   * Call regularly with the members that are down. `witnessedMs` is the time since the last call,
   * or 0 if this node has no leader.
   */
  note(down: readonly HostId[], witnessedMs: number): void {
    this.#downMs = new Map(down.map((host) => {
      const beforeMs = this.#downMs.get(host);
      return [host, beforeMs === undefined ? 0 : beforeMs + witnessedMs];
    }));
  }

  /** For how many milliseconds a member has been down; 0 if it was up at the last note. */
  of(host: HostId): number {
    return this.#downMs.get(host) ?? 0;
  }
}

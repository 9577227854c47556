/**
 * Runs the Ready cycles of all groups of a node together, so that they share one sync of the
 * journal:
 *
 * ```text
 *   begin   every group with input: leaders send new entries, followers acknowledge synced ones
 *   end     the first group starts the sync for all; each applies entries and responds to its clients
 * ```
 *
 * If other nodes wait for the first part, each part has its own callback of the event loop. In
 * between, the messages are written to the sockets.
 *
 * @module
 */

import type { Cancel } from "../base/clock.ts";
import type { NodeHost } from "./host.ts";
import type { HostedReplica } from "./hosted_replica.ts";

export class ReadyCycles {
  readonly #host: NodeHost;
  /** Cancels the next part of the cycle. */
  #cancelPart: Cancel = () => {};
  /** Cancels the maintenance between cycles. */
  #cancelIdleWork: Cancel = () => {};
  /** True from when a cycle is scheduled until its last part has run. */
  #isInCycle = false;
  #isHalted = false;
  /** The groups of the next cycle. */
  #woken = new Set<HostedReplica>();

  constructor(host: NodeHost) {
    this.#host = host;
  }

  /** Includes a group in the next cycle. */
  wake(group: HostedReplica): void {
    this.#woken.add(group);
    if (!this.#isInCycle) this.#start();
  }

  /** No more cycles run. */
  halt(): void {
    this.#isHalted = true;
    this.#cancelPart();
    this.#cancelIdleWork();
  }

  #start(): void {
    if (this.#isHalted) return;
    this.#isInCycle = true;
    this.#cancelPart = this.#schedule(() => this.#begin());
  }

  #begin(): void {
    const replicas = [...this.#woken];
    this.#woken.clear();
    let isUrgent = false;
    for (const one of replicas) {
      one.guard(() => isUrgent = one.group.beginCycle() || isUrgent);
    }
    if (!isUrgent) return this.#end(replicas);
    if (this.#isHalted) return;
    this.#host.peers.flush();
    this.#cancelPart = this.#schedule(() => this.#end(replicas));
  }

  #end(replicas: readonly HostedReplica[]): void {
    for (const one of replicas) one.guard(() => one.group.endCycle());
    if (this.#isHalted) return;
    this.#host.peers.flush();
    this.#isInCycle = false;
    if (this.#woken.size > 0) return this.#start();
    // Skipping the idle work saves two iterations of the event loop.
    if (!this.#host.maintenance.hasIdleWork(replicas)) return;
    // Wait for two callbacks, because the next callback sends responses.
    this.#cancelIdleWork();
    this.#cancelIdleWork = this.#schedule(() => {
      this.#cancelIdleWork = this.#schedule(() =>
        this.#host.maintenance.onIdle(replicas)
      );
    });
  }

  #schedule(run: () => void): Cancel {
    return this.#host.environment.clock.nextIteration(() => {
      if (this.#isHalted) return;
      try {
        run();
      } catch (error) {
        this.#host.fail(error);
      }
    });
  }
}

/**
 * Runs the Ready cycles of all groups of a node together, so that they share one sync of the journal:
 *
 * ```text
 *   begin   every group with input: leaders send new entries, followers acknowledge synced ones
 *   end     the first group starts the sync for all; each applies entries and responds to its clients
 * ```
 *
 * If other nodes wait for the first part, each part has its own callback of the event loop. In between,
 * the messages are written to the sockets.
 *
 * @module
 */

import type { Cancel, Clock } from "../base/clock.ts";
import type { Group } from "./group/group.ts";

/** A replica that takes part in the cycles. */
interface Participant {
  readonly group: Pick<Group, "beginCycle" | "endCycle">;
  /** Runs a function unless the replica has halted. An error halts at least this replica. */
  guard(run: () => void): void;
}

export interface ReadyCyclesOptions<T> {
  readonly clock: Pick<Clock, "nextIteration">;
  /** Sends the queued messages to the other nodes. */
  readonly flush: () => void;
  /** False if `onIdle` would do nothing, which saves two iterations of the event loop. */
  readonly hasIdleWork: (replicas: readonly T[]) => boolean;
  /** Called between cycles, with the replicas of the last one. */
  readonly onIdle: (replicas: readonly T[]) => void;
  /** Called if `flush` or `onIdle` throws. Then, no more cycles may run. */
  readonly onFailure: (error: unknown) => void;
}

export class ReadyCycles<T extends Participant> {
  readonly #options: ReadyCyclesOptions<T>;
  /** Cancels the next part of the cycle. */
  #cancelPart: Cancel = () => {};
  /** Cancels the maintenance between cycles. */
  #cancelIdleWork: Cancel = () => {};
  /** True from when a cycle is scheduled until its last part has run. */
  #isInCycle = false;
  #isHalted = false;
  /** The groups of the next cycle. */
  #woken = new Set<T>();

  constructor(options: ReadyCyclesOptions<T>) {
    this.#options = options;
  }

  /** Includes a group in the next cycle. */
  wake(group: T): void {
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
    this.#options.flush();
    this.#cancelPart = this.#schedule(() => this.#end(replicas));
  }

  #end(replicas: readonly T[]): void {
    for (const one of replicas) one.guard(() => one.group.endCycle());
    if (this.#isHalted) return;
    this.#options.flush();
    this.#isInCycle = false;
    if (this.#woken.size > 0) return this.#start();
    if (!this.#options.hasIdleWork(replicas)) return;
    // Wait for two callbacks, because the next callback sends responses.
    this.#cancelIdleWork();
    this.#cancelIdleWork = this.#schedule(() => {
      this.#cancelIdleWork = this.#schedule(() =>
        this.#options.onIdle(replicas)
      );
    });
  }

  #schedule(run: () => void): Cancel {
    return this.#options.clock.nextIteration(() => {
      if (this.#isHalted) return;
      try {
        run();
      } catch (error) {
        this.#options.onFailure(error);
      }
    });
  }
}

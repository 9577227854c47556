/**
 * Runs the Ready cycles of all groups of a node together, so that they share one sync of the
 * journal:
 *
 * ```text
 *   begin   each group with input handles it: leaders send new entries, and followers
 *           acknowledge the entries that are synced
 *   end     the first group starts the sync for all groups; each group applies its committed
 *           entries and responds to its clients
 * ```
 *
 * If the first part has sent messages that other nodes wait for, the second part runs in the next
 * iteration of the event loop. The messages reach the sockets in between, so the other nodes work
 * while this node syncs.
 *
 * With one call at a time, most of a leader's time goes to Deno, V8 and the kernel. So saving a
 * wake-up gains more than saving instructions.
 *
 * @module
 */

import type { Cancel, Clock } from "../../base/time/clock.ts";

/** A replica that takes part in the cycles. */
export interface CycledReplica {
  readonly group: {
    /** Handles the inputs. Returns true if other nodes wait for the messages that it has sent. */
    beginCycle(): boolean;
    /** Starts the sync, and applies committed entries. */
    endCycle(): void;
  };
  /** Runs a function unless the replica has halted, and deals with the function's errors. */
  guard(run: () => void): void;
}

/** Work that should be done only while no client waits, for the replicas of the last cycle. */
export interface IdleWork<Replica> {
  hasIdleWork(replicas: readonly Replica[]): boolean;
  onIdle(replicas: readonly Replica[]): void;
}

export interface ReadyCyclesOptions<Replica> {
  readonly clock: Pick<Clock, "nextIteration">;
  /** Writes the queued messages for other nodes to the sockets. */
  readonly flush: () => void;
  /** Called for each replica at the end of its cycle, which may have changed its deadlines. */
  readonly afterCycle: (replica: Replica) => void;
  readonly maintenance: IdleWork<Replica>;
  /** Called with an error that belongs to no single replica. It must stop the node. */
  readonly onFailure: (error: unknown) => void;
}

export class ReadyCycles<Replica extends CycledReplica> {
  readonly #options: ReadyCyclesOptions<Replica>;
  /** Cancels the next part of the cycle. */
  #cancelPart: Cancel = () => {};
  /** Cancels the maintenance between cycles. */
  #cancelIdleWork: Cancel = () => {};
  /** True from when a cycle is scheduled until its last part has run. */
  #isInCycle = false;
  #isHalted = false;
  /** The replicas that take part in the next cycle. */
  #woken = new Set<Replica>();

  constructor(options: ReadyCyclesOptions<Replica>) {
    this.#options = options;
  }

  /** Includes a replica in the next cycle, and schedules that cycle if necessary. */
  wake(replica: Replica): void {
    this.#woken.add(replica);
    if (!this.#isInCycle) this.#start();
  }

  /** Cancels the current cycle, and prevents all further cycles. */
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
    for (const replica of replicas) {
      replica.guard(() => isUrgent = replica.group.beginCycle() || isUrgent);
    }
    if (!isUrgent) return this.#end(replicas);
    if (this.#isHalted) return;
    this.#options.flush();
    this.#cancelPart = this.#schedule(() => this.#end(replicas));
  }

  #end(replicas: readonly Replica[]): void {
    for (const replica of replicas) {
      replica.guard(() => {
        replica.group.endCycle();
        this.#options.afterCycle(replica);
      });
    }
    if (this.#isHalted) return;
    this.#options.flush();
    this.#isInCycle = false;
    if (this.#woken.size > 0) return this.#start();
    // Scheduling the idle work costs two iterations of the event loop, so first check if there is
    // any.
    if (!this.#options.maintenance.hasIdleWork(replicas)) return;
    // The responses of this cycle are sent in the next iteration of the event loop. The idle work
    // waits for the iteration after that, so that it doesn't delay them.
    this.#cancelIdleWork();
    this.#cancelIdleWork = this.#schedule(() => {
      this.#cancelIdleWork = this.#schedule(() =>
        this.#options.maintenance.onIdle(replicas)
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

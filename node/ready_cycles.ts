/**
 * Runs the turns of all groups of a node together, so that they share one sync of the journal:
 *
 * ```text
 *   begin      every group with input: leaders send their new entries
 *   apply      leaders: clients get their responses
 *   persist    the first group syncs the journal for all; votes and acknowledgements are sent
 *   apply      followers
 * ```
 *
 * Each part has its own callback of the event loop. In between, messages and responses are written to
 * the sockets.
 *
 * @module
 */

import { clearImmediate, setImmediate } from "node:timers";
import type { Group } from "../group/group.ts";

type TurningGroup = Pick<Group, "beginCycle" | "continueCycle"> & {
  readonly core: Pick<Group["core"], "role">;
};

export interface ReadyCyclesOptions {
  /** Sends the queued messages to the other nodes. */
  readonly flush: () => void;
  /** Called between turns, while no client is waiting. */
  readonly onIdle: () => void;
  /** Called if a part throws. Then, no more turns may run. */
  readonly onFailure: (error: unknown) => void;
  /**
   * Runs a function in the next iteration of the event loop, and returns how to cancel it. Replaced in
   * the simulator.
   */
  readonly nextIteration?: (run: () => void) => () => void;
}

function nextIteration(run: () => void): () => void {
  const immediate = setImmediate(run);
  return () => clearImmediate(immediate);
}

export class ReadyCycles {
  readonly #options: ReadyCyclesOptions;
  readonly #nextIteration: (run: () => void) => () => void;
  /** Cancels the next part of the turn. */
  #cancelPart = () => {};
  /** Cancels the maintenance between turns. */
  #cancelIdleWork = () => {};
  /** True from when a turn is scheduled until its last part has run. */
  #isInTurn = false;
  #isHalted = false;
  /** The groups of the next turn. */
  #woken = new Set<TurningGroup>();
  /** Groups that were closed, perhaps in the middle of a turn. */
  readonly #closed = new WeakSet<TurningGroup>();

  constructor(options: ReadyCyclesOptions) {
    this.#options = options;
    this.#nextIteration = options.nextIteration ?? nextIteration;
  }

  /** Includes a group in the next turn. */
  wake(group: TurningGroup): void {
    this.#woken.add(group);
    if (!this.#isInTurn) this.#start();
  }

  /** Call when a group is closed. */
  remove(group: TurningGroup): void {
    this.#woken.delete(group);
    this.#closed.add(group);
  }

  /** No more turns run. */
  halt(): void {
    this.#isHalted = true;
    this.#cancelPart();
    this.#cancelIdleWork();
  }

  #start(): void {
    if (this.#isHalted) return;
    this.#isInTurn = true;
    this.#schedule(() => this.#begin());
  }

  #begin(): void {
    const groups = [...this.#woken];
    this.#woken.clear();
    const hasSent = groups.filter((group) => group.beginCycle()).length > 0;
    if (!hasSent) return this.#respond(groups);
    this.#options.flush();
    this.#schedule(() => this.#respond(groups));
  }

  /** Leaders respond to their clients before this node waits for its disk. */
  #respond(groups: readonly TurningGroup[]): void {
    const leaders = groups.filter(({ core }) => core.role === "leader");
    if (leaders.length === 0) return this.#continue(groups);
    const others = groups.filter(({ core }) => core.role !== "leader");
    this.#continue(leaders, others);
  }

  /** Runs the next part of some groups, and then continues with these and the others. */
  #continue(
    groups: readonly TurningGroup[],
    others: readonly TurningGroup[] = [],
  ): void {
    const unfinished = groups.filter((group) =>
      !this.#closed.has(group) && group.continueCycle()
    );
    this.#options.flush();
    const next = [...unfinished, ...others];
    if (next.length > 0) {
      // A leader's responses are sent one callback later.
      const isLeader = unfinished.some(({ core }) => core.role === "leader");
      return this.#schedule(() => this.#continue(next), isLeader ? 2 : 1);
    }
    this.#isInTurn = false;
    if (this.#woken.size > 0) this.#start();
    else this.#scheduleIdleWork();
  }

  /** Runs while no client is waiting: two callbacks later, since the next one sends responses. */
  #scheduleIdleWork(): void {
    this.#cancelIdleWork();
    this.#cancelIdleWork = this.#nextIteration(() => {
      this.#cancelIdleWork = this.#nextIteration(() =>
        this.#try(this.#options.onIdle)
      );
    });
  }

  /** Runs a part of the turn after the given number of callbacks of the event loop. */
  #schedule(part: () => void, callbacks = 1): void {
    this.#cancelPart = this.#nextIteration(() => {
      if (callbacks > 1) this.#schedule(part, callbacks - 1);
      else this.#try(part);
    });
  }

  #try(part: () => void): void {
    if (this.#isHalted) return;
    try {
      part();
    } catch (error) {
      this.#options.onFailure(error);
    }
  }
}

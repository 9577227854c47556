/**
 * Runs the Ready cycles of all groups of a node together, so that they share one sync of the journal:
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

import type { Cancel, Clock } from "../base/clock.ts";
import type { Group } from "../group/group.ts";

/** A replica that takes part in the cycles. */
interface Participant {
  readonly group: Pick<Group, "beginCycle" | "continueCycle"> & {
    readonly core: Pick<Group["core"], "role">;
  };
  /** It may halt in the middle of a cycle. */
  readonly isHalted: boolean;
  /** Takes an error of the group, and halts at least this replica. */
  fail(error: unknown): void;
}

export interface ReadyCyclesOptions<T> {
  readonly clock: Pick<Clock, "nextIteration">;
  /** Sends the queued messages to the other nodes. */
  readonly flush: () => void;
  /** Called between cycles, while no client is waiting, with the replicas of the last one. */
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
  #current: readonly T[] = [];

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
    this.#schedule(() => this.#begin());
  }

  #begin(): void {
    const groups = this.#current = [...this.#woken];
    this.#woken.clear();
    const hasSent =
      groups.filter((one) => runPart(one, "beginCycle")).length > 0;
    if (!hasSent) return this.#respond(groups);
    if (this.#isHalted) return;
    this.#options.flush();
    this.#schedule(() => this.#respond(groups));
  }

  /** Leaders respond to their clients before this node waits for its disk. */
  #respond(groups: readonly T[]): void {
    const leaders = groups.filter(({ group }) => group.core.role === "leader");
    if (leaders.length === 0) return this.#continue(groups);
    const others = groups.filter(({ group }) => group.core.role !== "leader");
    this.#continue(leaders, others);
  }

  /** Runs the next part of some groups, and then continues with these and the others. */
  #continue(
    groups: readonly T[],
    others: readonly T[] = [],
  ): void {
    const unfinished = groups.filter((one) => runPart(one, "continueCycle"));
    if (this.#isHalted) return;
    this.#options.flush();
    const next = [...unfinished, ...others];
    if (next.length > 0) {
      // A leader's responses are sent one callback later.
      const isLeader = unfinished.some(({ group }) =>
        group.core.role === "leader"
      );
      return this.#schedule(() => this.#continue(next), isLeader ? 2 : 1);
    }
    this.#isInCycle = false;
    if (this.#woken.size > 0) this.#start();
    else this.#scheduleIdleWork();
  }

  /** Runs while no client is waiting: two callbacks later, since the next one sends responses. */
  #scheduleIdleWork(): void {
    this.#cancelIdleWork();
    this.#cancelIdleWork = this.#options.clock.nextIteration(() => {
      this.#cancelIdleWork = this.#options.clock.nextIteration(() =>
        this.#try(() => this.#options.onIdle(this.#current))
      );
    });
  }

  /** Runs a part of the cycle after the given number of callbacks of the event loop. */
  #schedule(part: () => void, callbacks = 1): void {
    this.#cancelPart = this.#options.clock.nextIteration(() => {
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

function runPart(
  replica: Participant,
  part: "beginCycle" | "continueCycle",
): boolean {
  try {
    return !replica.isHalted && replica.group[part]();
  } catch (error) {
    replica.fail(error);
    return false;
  }
}

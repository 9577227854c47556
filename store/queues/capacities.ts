/**
 * The capacities of a declaration's listeners. A listener for all tenants divides its handlers
 * among the shards (`client/queues/credits.ts`), and tells each shard its "capacity" there: how
 * many messages it wants to hold at once, as a number of "credits". The shard tells the listener
 * when that capacity is "exhausted": more credits would bring more messages.
 *
 * A capacity can change with every job. So it is a part of the declaration's `QueueState`. In the
 * listener's key, each change would take a revision, and leave history.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type { ListenerCapacity } from "../../proto/generated/entry.ts";
import type { Capacity } from "../../proto/generated/kvstore.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import { acceptsSuspect } from "./hand_out.ts";
import type { ListenerLoad } from "./listener_loads.ts";
import type { MessageIndex, QueueIndex } from "./message_index.ts";
import type { StoredQueueSettings } from "./settings.ts";
import { TOPIC, type Topics } from "./topics.ts";

/**
 * The search for a message passes at most this many tenants that have only "suspects": messages
 * that may crash their listeners, and that not every listener may take (`hand_out.ts`). Beyond
 * these tenants, a capacity counts as exhausted, which at worst draws a free handler to this shard
 * in vain.
 */
const SUSPECT_TENANTS_MAX = 100;

/** The other parts of the queues that {@linkcode Capacities} uses. */
export interface CapacitiesNeeds {
  readonly index: Pick<MessageIndex, "lines" | "clusterVersion">;
  readonly settings: Pick<StoredQueueSettings, "of">;
  readonly topics: Pick<Topics, "add">;
  readonly stepBudget: StepBudget;
}

/** Undefined unless the listener with this name has set a capacity. */
export function capacityOf(
  declaration: QueueIndex,
  name: string,
): ListenerCapacity | undefined {
  return declaration.state.capacities.find(({ holder }) => holder === name);
}

/** The caller of each method must save the state of the declaration in the same log entry. */
export class Capacities {
  readonly #parts: CapacitiesNeeds;

  constructor(parts: CapacitiesNeeds) {
    this.#parts = parts;
  }

  /**
   * Returns false, and changes nothing, if the store already has a newer capacity of the listener.
   * A capacity's `version` grows with each change.
   */
  set(
    declaration: QueueIndex,
    { holder, capacity }: { holder: string; capacity: Capacity },
  ): boolean {
    const { state, listeners } = declaration;
    const old = capacityOf(declaration, holder);
    if (old && old.capacity.version > capacity.version) return false;
    const isExhausted = old?.isExhausted ?? false;
    state.capacities = [...this.#others(declaration, holder), {
      holder,
      capacity,
      isExhausted,
    }];
    listeners.setCapacity(holder, capacity);
    // The stream reports which capacity is exhausted, so it must report the new capacity, too.
    if (isExhausted) this.#wakeStream(declaration, holder);
    return true;
  }

  remove(declaration: QueueIndex, holder: string): void {
    declaration.state.capacities = this.#others(declaration, holder);
    declaration.listeners.setCapacity(holder, null);
  }

  #others({ state }: QueueIndex, name: string): ListenerCapacity[] {
    this.#parts.stepBudget.spend(state.capacities.length * WORK.visit);
    return state.capacities.filter(({ holder }) => holder !== name);
  }

  /**
   * Call after each hand-out. Wakes the streams whose capacity begins or ceases to be exhausted.
   */
  *noteExhaustion(declaration: QueueIndex): Steps<void> {
    const { state, listeners } = declaration;
    const { isPaused } = this.#parts.settings.of(declaration);
    const capacities: ListenerCapacity[] = [];
    for (const old of state.capacities) {
      if (this.#parts.stepBudget.meter(WORK.visit)) yield;
      const listener = listeners.find(old.holder);
      // A listener with `prefetch` gives each shard its whole concurrency, and moves no credits.
      const isExhausted = !isPaused && listener?.prefetch === 0 &&
        this.#hasMessageFor(declaration, listener);
      if (isExhausted !== old.isExhausted) {
        this.#wakeStream(declaration, old.holder);
      }
      capacities.push({ ...old, isExhausted });
    }
    state.capacities = capacities;
  }

  /**
   * True if a message waits that the listener could take if it had a free credit. The search
   * follows the declaration's "line": the queues of the tenants that wait for its listeners.
   */
  #hasMessageFor(
    { queue: path, listeners }: QueueIndex,
    listener: ListenerLoad,
  ): boolean {
    // A listener gets no further message while it runs a suspect in isolation.
    if (listener.isIsolating) return false;
    const { index } = this.#parts;
    const { lines } = index;
    let passed = 0;
    for (let queue = lines.first(path); queue; queue = lines.after(queue)) {
      this.#parts.stepBudget.spend(WORK.visit);
      if (
        listeners.heldOfTenant(listener, queue.queue) >= listener.tenantCredits
      ) continue;
      if (
        acceptsSuspect(listeners, listener) ||
        !queue.unsuspected(index).next().done
      ) return true;
      if (++passed === SUSPECT_TENANTS_MAX) return true;
    }
    return false;
  }

  #wakeStream({ queue }: QueueIndex, holder: string): void {
    this.#parts.topics.add(TOPIC.delivered(queue, holder));
  }
}

/**
 * The rules for handing out messages: pause, rate limit, order, prefetch, spreading, and the
 * isolation of "suspects", which are messages whose listeners were lost four times, or twice before
 * cluster version 14. The store has some freedom here, so this model doesn't predict its choices,
 * but checks each of them.
 *
 * @module
 */

import { assert } from "@std/assert";
import type {
  Delivery,
  Message,
  MessageModel,
  Situation,
} from "./message_model.ts";
import { RateModel } from "./rate_model.ts";

export interface ListenerRoom {
  readonly concurrency: number;
  readonly prefetch: number;
}

/** A listener that takes messages, and how many it holds. */
interface Load extends ListenerRoom {
  readonly lease: bigint;
  readonly held: number;
}

/** How long the queue waits for a listener to become empty. */
const DRAIN_MS = 2000;

/** True if a suspect is isolated even on a listener that holds other messages. */
function isAlwaysIsolated({ losses }: Message): boolean {
  return losses >= 4;
}

function hasFreeHandler({ held, concurrency }: Load): boolean {
  return held < concurrency;
}

export class HandOutModel {
  readonly rate: RateModel;
  readonly #situation: Situation;
  readonly #messages: MessageModel;
  readonly #listeners: ReadonlyMap<bigint, ListenerRoom>;
  /** Until this time, jobs count as quick, and needn't be spread. */
  #quickUntilMs = 0;
  /** The earliest time at which the store may have begun to wait for an empty listener. */
  #suspectsSinceMs = Infinity;
  /** Since when a suspect is first in line although a handler is free. */
  #drainingSinceMs: number | null = null;

  constructor(
    situation: Situation,
    messages: MessageModel,
    listeners: ReadonlyMap<bigint, ListenerRoom>,
  ) {
    this.#situation = situation;
    this.#messages = messages;
    this.#listeners = listeners;
    this.rate = new RateModel(situation);
  }

  readonly isSuspect = ({ losses }: Message): boolean =>
    losses >= (this.#situation.clusterVersion >= 14 ? 4 : 2);

  /** Call when a listener completes a message. */
  completed({ delivery }: Message): void {
    const { nowMs } = this.#situation;
    this.#quickUntilMs = nowMs - delivery!.atMs < 50 ? nowMs + 100 : 0;
  }

  /** Checks and carries out the deliveries of one entry, which must be in the store's order. */
  follow(deliveries: readonly [Message, Delivery][], term: number): void {
    this.rate.beginEntry(term);
    const { nowMs } = this.#situation;
    const hasSuspects = this.#messages.inState("ready").some(this.isSuspect);
    if (hasSuspects) {
      this.#suspectsSinceMs = Math.min(this.#suspectsSinceMs, nowMs);
    } else if (deliveries.length > 0) this.#suspectsSinceMs = Infinity;
    for (const [message, delivery] of deliveries) {
      assert(!this.#situation.settings.isPaused, "The queue is paused");
      this.rate.deliver();
      this.#checkOrder(message);
      const load = this.#loads().find(({ lease }) => lease === delivery.lease);
      assert(load !== undefined, `${delivery.lease} takes no messages`);
      this.#checkListener(load, { hasSuspects });
      this.#checkIsolation(message, load, delivery);
      if (message.losses >= 2 && !this.isSuspect(message)) {
        this.#situation.count("lost twice, but no suspect");
      }
      message.state = "running";
      message.delivery = delivery;
    }
    this.#checkNothingWaitsInVain();
    this.#checkDrainEnds({ hasDelivered: deliveries.length > 0 });
  }

  /** The listeners that neither are stopping nor run a suspect alone. */
  #loads(): Load[] {
    return [...this.#listeners].flatMap(([lease, room]) => {
      const held = this.#messages.heldBy(lease);
      const isClosed = room.concurrency === 0 ||
        held.some(({ delivery }) => delivery!.isAlone);
      return isClosed ? [] : { ...room, lease, held: held.length };
    });
  }

  /** The deliveries of the suspects that run alone. */
  #isolated(): Delivery[] {
    return this.#messages.inState("running").map(({ delivery }) => delivery!)
      .filter(({ isAlone }) => isAlone);
  }

  /** Only suspects may be overtaken, and only by other messages. */
  #checkOrder(message: Message): void {
    const ready = this.#messages.inState("ready");
    const first = this.isSuspect(message)
      ? ready[0]
      : ready.find((other) => !this.isSuspect(other));
    assert(message === first, `${message.id} overtakes ${first?.id}`);
  }

  /** With suspects in the queue, one listener may be skipped, so that it becomes empty. */
  #checkListener(
    load: Load,
    { hasSuspects }: { hasSuspects: boolean },
  ): void {
    const { nowMs } = this.#situation;
    const skippedMax = hasSuspects ? 1 : 0;
    const free = this.#loads().filter(hasFreeHandler);
    if (hasFreeHandler(load)) {
      if (nowMs < this.#quickUntilMs) return;
      const lessBusy = free.filter(({ held }) => held < load.held);
      return assert(lessBusy.length <= skippedMax, "Jobs aren't spread");
    }
    this.#situation.count("prefetched");
    assert(load.held < load.concurrency + load.prefetch, "No room");
    assert(free.length <= skippedMax, "A prefetch comes before a free handler");
  }

  #checkIsolation(message: Message, load: Load, { isAlone }: Delivery): void {
    if (!this.isSuspect(message)) {
      return assert(!isAlone, "Only suspects run alone");
    }
    if (isAlone) {
      this.#situation.count("isolated");
      assert(hasFreeHandler(load), "An isolated suspect is prefetched");
      const isolating = this.#isolated()
        .filter(({ lease }) => this.#listeners.get(lease)!.concurrency > 0);
      const isolatingMax = Math.max(1, Math.floor(this.#listeners.size / 2));
      assert(isolating.length < isolatingMax, "Too many isolate");
      if (load.held === 0) return;
    }
    this.#situation.count("beside others");
    assert(isAlone === isAlwaysIsolated(message), "The wrong isolation");
    assert(this.#loads().every(({ held }) => held > 0), "A listener is empty");
    assert(
      this.#situation.nowMs >= this.#suspectsSinceMs + DRAIN_MS,
      "A suspect doesn't wait for an empty listener",
    );
  }

  #checkNothingWaitsInVain(): void {
    const { isPaused } = this.#situation.settings;
    const ready = this.#messages.inState("ready");
    const [first] = ready;
    if (first === undefined) return;
    const loads = this.#loads();
    const suspects = ready.filter(this.isSuspect).length;
    const canRun = suspects < ready.length &&
      loads.filter(hasFreeHandler).length > Math.min(suspects, 1);
    const canIsolate = this.isSuspect(first) &&
      this.#isolated().length === 0 &&
      loads.some(({ held }) => held === 0);
    const canPrefetch = suspects === 0 &&
      loads.some((load) => load.held < load.concurrency + load.prefetch);
    if (!canRun && !canIsolate && !canPrefetch) return;
    assert(isPaused || this.rate.mayHoldBack(), `${first.id} waits in vain`);
    this.#situation.count(isPaused ? "held by pause" : "held by rate");
  }

  /** Waiting for an empty listener may hold up a suspect only for a bounded time. */
  #checkDrainEnds({ hasDelivered }: { hasDelivered: boolean }): void {
    const { nowMs, settings: { isPaused, rateLimit } } = this.#situation;
    const [first] = this.#messages.inState("ready");
    const isDraining = first !== undefined && this.isSuspect(first) &&
      !isPaused &&
      rateLimit === null && this.#isolated().length === 0 &&
      this.#loads().some(hasFreeHandler);
    if (!isDraining || hasDelivered) this.#drainingSinceMs = null;
    if (!isDraining) return;
    this.#drainingSinceMs ??= this.rate.latestMs;
    assert(nowMs < this.#drainingSinceMs + DRAIN_MS, "The drain never ends");
  }
}

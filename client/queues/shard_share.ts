/**
 * One shard's part of a listener for all tenants (`places.ts`). It tells the shard its capacity,
 * one request at a time, and notes whether the shard has a backlog, and whether the shard answers.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { hasCode } from "../../base/errors.ts";
import { delay } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { backoffMs, isOutage } from "../transport/retry.ts";
import type { ListenerSession } from "./listener_session.ts";
import type { Share } from "./places.ts";

/**
 * A shard gives no answer if a wait has lasted this many ticks of `shared_pool.ts`. With a clock
 * instead, a handler that blocks the event loop would make all shards seem silent.
 */
export const SILENCE_TICKS = 5;

/** All shares count together, because the halves of a split inherit their parent's version. */
let lastVersion = 0;

export class ShardShare implements Share {
  places = 0;
  used = 0;
  wanted = 0;
  hasNewJob = false;
  turn = 0;
  readonly rank = Math.random();
  /** The capacity that the shard should have. */
  capacity: api.Capacity = {
    version: ++lastVersion,
    places: 0,
    tenantPlaces: 0,
  };
  readonly #session: ListenerSession;
  /** The capacity that the shard has accepted last; null until the first stream is open. */
  #confirmed: api.Capacity | null = null;
  /** For how long the shard has left a request unanswered; null without a request. */
  #requestTicks: number | null = null;
  /** For how long the shard has had a backlog and a free place, and has sent nothing. */
  #idleTicks = 0;

  constructor(session: ListenerSession) {
    this.#session = session;
  }

  /** True if the shard doesn't answer, so that a job would only start in order to wait. */
  get isSilent(): boolean {
    return (this.#requestTicks ?? 0) >= SILENCE_TICKS;
  }

  /** True if {@linkcode tick} has something to count. */
  get isWaiting(): boolean {
    return this.#requestTicks !== null || this.#awaitsJob;
  }

  get #awaitsJob(): boolean {
    return this.wanted > 0 && this.places > this.used;
  }

  tick(): void {
    if (this.#requestTicks !== null) this.#requestTicks++;
    this.#idleTicks = this.#awaitsJob ? this.#idleTicks + 1 : 0;
    // Other shards may now take the places. This shard reports its backlog again when it receives
    // its lower capacity.
    if (this.#idleTicks >= SILENCE_TICKS) this.wanted = 0;
  }

  /** Takes a response of a stream, whose request had the capacity `opened`. */
  receive(
    { messages, exhausted }: api.ListenResponse,
    opened: api.Capacity,
  ): void {
    this.#confirmed ??= opened;
    this.#idleTicks = 0;
    if (messages.length > 0) this.hasNewJob = true;
    else if (this.wanted > 0 && !exhausted) {
      // Another listener was quicker. If all idle listeners stayed, they would all chase each job.
      this.places = Math.min(this.places, this.used);
    }
    // The size of the backlog is unknown, so the places double with each round trip.
    this.wanted = exhausted
      ? Math.max(1, 2 * (exhausted.places - this.#session.stalled.size))
      : 0;
  }

  /** Tells the shard its places, if they have changed. Stalled jobs get further places. */
  publish(concurrency: number): void {
    const stalled = Math.min(
      this.#session.stalled.size,
      CLIENT_LIMITS.listenerStalledJobsMax,
    );
    const places = this.places && this.places + stalled;
    const tenantPlaces = stalled && concurrency;
    if (
      places !== this.capacity.places ||
      tenantPlaces !== this.capacity.tenantPlaces
    ) {
      this.capacity = { version: ++lastVersion, places, tenantPlaces };
    }
    if (this.#requestTicks === null && this.#confirmed !== null) {
      void this.#send();
    }
  }

  async #send(): Promise<void> {
    const { route, leaseId: lease, closed: { signal } } = this.#session;
    let attempts = 0;
    while (this.#confirmed !== this.capacity && !signal.aborted) {
      const { capacity } = this;
      this.#requestTicks ??= 0;
      try {
        await route.setCapacity!(
          { queue: route.queue, lease, capacity },
          signal,
        );
        this.#confirmed = capacity;
        this.#requestTicks = null;
        attempts = 0;
      } catch (error) {
        // The stream follows a split, and ends with the client.
        if (
          !signal.aborted && !isOutage(error) &&
          !hasCode(error, "WRONG_SHARD", "CANCELLED")
        ) {
          this.#session.report(error);
        }
        await delay(backoffMs(++attempts, { random: Math.random() }), signal);
      }
    }
  }
}

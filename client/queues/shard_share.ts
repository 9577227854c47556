/**
 * A _share_ is one shard's part of a listener for all tenants. The pool (`shared_pool.ts`) divides
 * the listener's credits among the shares. A share _publishes_ its credits to its shard as a
 * capacity: how many jobs the shard may hand out to the listener. The shard also counts the jobs
 * that wait for the store, which use no credit, so the capacity can be higher than the credits.
 *
 * The pool starts no job of a _silent_ shard. Each of the following waits may last `SILENCE_TICKS`.
 * The pool measures the wait of a job's call, and the share the other waits, in `tick`.
 *
 * ```text
 *   waiting too long for          consequence          until
 *   the answer to a capacity      the shard is silent  the shard accepts a capacity
 *   the answer to a job's call,   `probe`: the shard   the shard accepts the capacity
 *   or to the oldest finish       is silent            of the probe, or a later capacity
 *   a job, despite a backlog      `wanted` becomes 0   the shard reports a backlog again
 *   and a free credit
 * ```
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { hasCode } from "../../base/errors.ts";
import { delay } from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { backoffMs, isOutage } from "../transport/retry.ts";
import type { Finish } from "./listener_finishes.ts";
import type { ListenerSession } from "./listener_session.ts";
import type { Share } from "./credits.ts";

/**
 * A shard counts as silent once a wait for it has lasted this many ticks of the timer in
 * `shared_pool.ts`, that is, a second. With a clock instead, a handler that blocks the event loop
 * would make all shards seem silent.
 */
export const SILENCE_TICKS = 5;

/**
 * The store ignores a capacity with an older version than the one that it has. All shares use one
 * counter, because the halves of a split inherit their parent's version.
 */
let lastVersion = 0;

export class ShardShare implements Share {
  /** The shard hands out jobs while fewer than this many credits are used. */
  credits = 0;
  /** The credits that the shard's jobs take. `shared_pool.ts` sets this field, and `turn`. */
  used = 0;
  /** Up to how many credits the shard may collect from idle shards; 0 unless it has a backlog. */
  wanted = 0;
  /** True if a job has arrived since the credits were last divided. */
  hasNewJob = false;
  /** Among equal shards with a backlog, the lowest turn gets the next credit. */
  turn = 0;
  /** Like `turn`, for shards without a backlog. Random, so that idle listeners cover all shards. */
  readonly rank = Math.random();
  /** The capacity that the shard should have. */
  capacity: api.Capacity = {
    version: ++lastVersion,
    credits: 0,
    tenantCredits: 0,
  };
  readonly #session: ListenerSession;
  /** The capacity that the shard has accepted last; null until the first stream is open. */
  #confirmed: api.Capacity | null = null;
  /** For how long the shard has left a request unanswered; null without a request. */
  #requestTicks: number | null = null;
  /** For how long the shard has had a backlog and a free credit, and has sent nothing. */
  #idleTicks = 0;
  /** The session's oldest finish at the last tick, and for how long it has been the oldest. */
  #finish: Finish | undefined;
  #finishTicks = 0;
  /** The shard counts as silent until it has accepted a capacity with at least this version. */
  #probeVersion = 0;
  readonly #onAnswer: () => void;

  /** `onAnswer` is called when a silent shard has answered. */
  constructor(session: ListenerSession, onAnswer: () => void) {
    this.#session = session;
    this.#onAnswer = onAnswer;
  }

  /** True if the shard doesn't answer, so that a job would only start in order to wait. */
  get isSilent(): boolean {
    return (this.#requestTicks ?? 0) >= SILENCE_TICKS ||
      (this.#confirmed?.version ?? 0) < this.#probeVersion;
  }

  /** True if {@linkcode tick} has something to count. */
  get isWaiting(): boolean {
    return this.#requestTicks !== null || this.#awaitsJob ||
      (this.#session.hasWaiting && this.#session.oldestFinish !== undefined);
  }

  get #awaitsJob(): boolean {
    return this.wanted > 0 && this.credits > this.used;
  }

  /**
   * Call when a job's call has got no answer. The cause may be the shard, or only the job's tenant.
   * So the shard gets its capacity again, and counts as silent until it has answered that request.
   */
  probe(): void {
    this.#probeVersion = ++lastVersion;
    this.capacity = { ...this.capacity, version: this.#probeVersion };
  }

  tick(): void {
    const finish = this.#session.oldestFinish;
    const isStuck = finish !== undefined && finish === this.#finish;
    this.#finish = finish;
    this.#finishTicks = isStuck ? this.#finishTicks + 1 : 0;
    if (this.#finishTicks === SILENCE_TICKS) this.probe();
    if (this.#requestTicks !== null) this.#requestTicks++;
    this.#idleTicks = this.#awaitsJob ? this.#idleTicks + 1 : 0;
    // Other shards may now take the credits. This shard reports its backlog again when it receives
    // its lower capacity.
    if (this.#idleTicks >= SILENCE_TICKS) this.wanted = 0;
  }

  /**
   * Takes a response of a stream, whose request had the capacity `opened`. Without `prefetch`, the
   * response has `exhausted` while the shard has more jobs than its capacity lets it hand out.
   */
  receive(
    { messages, exhausted }: api.ListenResponse,
    opened: api.Capacity,
  ): void {
    this.#confirmed ??= opened;
    this.#idleTicks = 0;
    if (messages.length > 0) this.hasNewJob = true;
    else if (this.wanted > 0 && !exhausted) {
      // Another listener has taken the backlog, so this share gives up its free credits. If all
      // idle listeners kept their credits in this shard, they would all compete for each job.
      this.credits = Math.min(this.credits, this.used);
    }
    // The size of the backlog is unknown, so the credits double with each round trip. `exhausted`
    // is the capacity that the shard has now, with the extra credits that `publish` has added.
    const { waitingForStore } = this.#session.counts;
    this.wanted = exhausted
      ? Math.max(1, 2 * (exhausted.credits - waitingForStore))
      : 0;
  }

  /**
   * Tells the shard its credits, if they have changed. The shard also counts the jobs that wait for
   * the store, so it gets a further credit for each. While there are such jobs, `tenantCredits`
   * keeps one tenant from having more than `concurrency` jobs in the listener.
   */
  publish(concurrency: number): void {
    const waiting = Math.min(
      this.#session.counts.waitingForStore,
      CLIENT_LIMITS.listenerStalledJobsMax,
    );
    const credits = this.credits && this.credits + waiting;
    const tenantCredits = waiting && concurrency;
    if (
      credits !== this.capacity.credits ||
      tenantCredits !== this.capacity.tenantCredits
    ) {
      this.capacity = { version: ++lastVersion, credits, tenantCredits };
    }
    if (this.#requestTicks === null && this.#confirmed !== null) {
      void this.#send();
    }
  }

  /** Sends the newest capacity, one request at a time, until the shard has accepted it. */
  async #send(): Promise<void> {
    const { route, leaseId: lease, closed: signal } = this.#session;
    let attempts = 0;
    while (this.#confirmed !== this.capacity && !signal.aborted) {
      const { capacity } = this;
      this.#requestTicks ??= 0;
      try {
        await route.setCapacity!(
          { queue: route.queue, lease, capacity },
          signal,
        );
        const wasSilent = this.isSilent;
        this.#confirmed = capacity;
        this.#requestTicks = null;
        attempts = 0;
        if (wasSilent) this.#onAnswer();
      } catch (error) {
        // A split or a closed client isn't reported, because the session's stream deals with both.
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

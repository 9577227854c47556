/**
 * Decides when the handlers of a listener for all tenants start. Such a listener has a session and
 * a share (`shard_share.ts`) for each shard. A job takes a credit from its start until its run
 * ends.
 *
 * Without `prefetch`, the pool divides its credits among the shards (`credits.ts`). It never waits
 * for a shard to give up a credit, because that shard may be down. If a job then arrives without a
 * free handler, the pool gives the job back at once. With `prefetch`, each shard has all credits.
 *
 * A job that waits for the store (`job_state.ts`) has no credit, so one tenant's trouble doesn't
 * stop the other tenants. While the listener has such jobs of a shard, that shard passes over each
 * tenant of which the listener holds `concurrency` jobs.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import {
  clearTimeout,
  performance,
  setTimeout,
  type Timer,
} from "../../base/time/timer.ts";
import { HandlerPool, type PoolStream } from "./handler_pool.ts";
import type { StoreWaits } from "./handler_run.ts";
import type { HeldJob, ListenerSession } from "./listener_session.ts";
import { divideCredits, sum } from "./credits.ts";
import { ShardShare, SILENCE_TICKS } from "./shard_share.ts";
import { SuspectGate } from "./suspect_gate.ts";
import { claimStart } from "./start_budget.ts";

/** The interval of the timer that notices calls and shards without an answer. */
const TICK_MS = 200;

interface SharedPoolOptions {
  readonly hasPrefetch: boolean;
  /** Calls a function at the end of this iteration of the event loop. */
  readonly defer: (callback: () => void) => void;
}

export class SharedPool extends HandlerPool {
  readonly #options: SharedPoolOptions;
  readonly #shares = new WeakMap<ListenerSession, ShardShare>();
  /** Lets a message that may crash the program run alone. */
  readonly #suspects = new SuspectGate(this.dispatch);
  /** The jobs whose contexts have open calls, with the ticks since their last answer. */
  readonly #calling = new Map<HeldJob, number>();
  /** Numbers the starts of jobs. Each start sets the `turn` of its session to its number. */
  #starts = 0;
  /** True if the job that started last had been refused before. */
  #hasRetried = false;
  #isSettling = false;
  #isClosed = false;
  #timer: Timer | undefined;

  constructor(concurrency: number, options: SharedPoolOptions) {
    super(concurrency);
    this.#options = options;
  }

  override openStream(session: ListenerSession): PoolStream {
    this.#divide();
    const share = this.#shareOf(session);
    const { capacity } = share;
    return {
      capacity,
      receive: (response) => {
        share.receive(response, capacity);
        // Divides the credits before the new job starts. Otherwise, a quick job could end before
        // its shard receives a lower capacity, and the shard would hand out another job.
        if (!this.#options.hasPrefetch) this.#divide();
        this.dispatch();
      },
    };
  }

  override close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#suspects.close();
  }

  #shareOf(session: ListenerSession): ShardShare {
    let share = this.#shares.get(session);
    if (share === undefined) {
      share = new ShardShare(session, this.dispatch);
      this.#shares.set(session, share);
    }
    return share;
  }

  /**
   * How many credits new jobs may take. The number of jobs that wait for the store has a limit, and
   * each running job may come to wait, too. So near that limit, there are fewer credits than
   * `concurrency`.
   */
  get #credits(): number {
    const jobsMax = Math.max(
      CLIENT_LIMITS.listenerStalledJobsMax,
      this.concurrency,
    );
    return Math.min(
      this.concurrency,
      jobsMax - this.totals.waitingForStore,
    );
  }

  // ---------------------------------------------------------------- starting jobs

  /**
   * Starts jobs while fewer than `concurrency` run. For each job, these rules apply in order:
   *
   * 1. Only the sessions that pass `#mayStart` are considered.
   * 2. If `#credits` or more jobs run, only a refused job may start. Otherwise, refused jobs and
   *    new jobs alternate (`#nextLine`).
   * 3. Among the sessions with that kind of job, `#firstLine` chooses.
   * 4. If handlers have blocked the event loop too long, `claimStart` postpones the dispatch.
   * 5. With `prefetch`, a new job goes back to the store if its tenant could stall too many jobs.
   * 6. The dispatch ends if the job must wait because of a suspect, which runs alone
   *    (`suspect_gate.ts`).
   */
  protected override startJobs(): void {
    this.#settleSoon();
    while (this.totals.running < this.concurrency) {
      const nowMs = performance.now();
      const line = this.#nextLine(nowMs);
      if (line === undefined || !claimStart(nowMs, this.dispatch)) return;
      const held = line[0]!;
      const { session } = held;
      if (line === session.waiting && this.#couldStallTooMany(held)) {
        session.giveBack(line.shift()!);
        continue;
      }
      if (
        !this.#suspects.admit(held, {
          nowMs,
          isIdle: this.totals.running === 0,
        })
      ) {
        return;
      }
      this.#hasRetried = held.state === "refused";
      session.turn = ++this.#starts;
      this.start(line.shift()!, { nowMs, waits: this.#waitsOf(held) });
    }
  }

  /**
   * The list whose first message starts next: a session's `waiting`, with new jobs, or its
   * `retries`, with refused jobs whose pause is over. Refused jobs take turns with new jobs, or
   * slow handlers that are refused again and again would keep all credits.
   */
  #nextLine(nowMs: number): HeldJob[] | undefined {
    const retries = this.#firstLine("retries", nowMs);
    if (
      (retries && !this.#hasRetried) || this.totals.running >= this.#credits
    ) {
      return retries;
    }
    const waiting = this.#firstLine("waiting", nowMs);
    if (waiting || !retries) return waiting;
    // It is the turn of a new job, but none has arrived. If a shard has a backlog, the credit stays
    // free for a job of that shard.
    const hasBacklog = [...this.sessions].some((session) =>
      this.#shareOf(session).wanted > 0 && this.#mayStart(session, nowMs)
    );
    return hasBacklog ? undefined : retries;
  }

  /** The session with the fewest running handlers comes first, and equal sessions take turns. */
  #firstLine(
    kind: "waiting" | "retries",
    nowMs: number,
  ): HeldJob[] | undefined {
    let first: ListenerSession | undefined;
    for (const session of this.sessions) {
      if (session[kind].length === 0 || !this.#mayStart(session, nowMs)) {
        continue;
      }
      if (
        !first ||
        (session.counts.running - first.counts.running ||
          session.turn - first.turn) < 0
      ) {
        first = session;
      }
    }
    return first?.[kind];
  }

  /**
   * A job of a silent shard would only start in order to wait. If the session's lease may have
   * expired, another listener could already have the job.
   */
  #mayStart(session: ListenerSession, nowMs: number): boolean {
    return session.state === "open" && !this.#shareOf(session).isSilent &&
      session.lease?.allowsStart(nowMs) === true;
  }

  /**
   * True for a prefetched job that could give its tenant more than `concurrency` jobs that wait for
   * the store. The tenant's running jobs count too, because each of them can stall.
   */
  #couldStallTooMany({ session, tenant }: HeldJob): boolean {
    if (!this.#options.hasPrefetch) return false;
    const waiting = session.counts.waitingForStoreOf(tenant);
    if (waiting === 0) return false;
    const running = sum(
      session.jobs,
      (job) => Number(job.tenant === tenant && job.state === "running"),
    );
    return waiting + running >= this.concurrency;
  }

  // ---------------------------------------------------------------- dividing credits

  /**
   * Gives back surplus jobs, and divides the credits anew. It does so at the end of this iteration
   * of the event loop, by which quick handlers have freed their credits.
   */
  #settleSoon(): void {
    if (this.#isSettling) return;
    this.#isSettling = true;
    this.#options.defer(() => {
      this.#isSettling = false;
      if (this.#isClosed) return;
      if (!this.#options.hasPrefetch) this.#giveBackSurplus();
      this.#divide();
      // The timer only runs while a call or a share waits for something from the store.
      const isWaiting = this.#calling.size > 0 ||
        [...this.sessions].some((session) => this.#shareOf(session).isWaiting);
      if (isWaiting) this.#tickSoon();
    });
  }

  /** The number of credits for which the shards may hand out jobs, or have done so. */
  get #free(): number {
    return this.#suspects.isShut(performance.now())
      ? 0
      : this.#credits - this.totals.running;
  }

  /**
   * How many waiting jobs of a session need a free credit. The commit that completes a job brings
   * the next job, often before its own response. That job gets the credit of the completed job.
   */
  #uncreditedOf(session: ListenerSession): number {
    if (session.waiting.length === 0) return 0;
    const completing = sum(
      this.#calling.keys(),
      (held) =>
        Number(
          held.session === session && held.state === "running" &&
            held.run!.isCompleting,
        ),
    );
    return Math.max(0, session.waiting.length - completing);
  }

  /** Gives each waiting job back to the store for which no credit is free. */
  #giveBackSurplus(): void {
    let free = Math.max(0, this.#free);
    for (const session of this.sessions) {
      const uncredited = this.#uncreditedOf(session);
      const kept = Math.min(uncredited, free);
      free -= kept;
      if (kept === uncredited) continue;
      // Otherwise, the shard could hand the same jobs out again.
      this.#shareOf(session).credits = 0;
      for (const held of session.waiting.splice(kept - uncredited)) {
        session.giveBack(held);
      }
    }
  }

  #divide(): void {
    const nowMs = performance.now();
    const open = [...this.sessions].filter(({ state }) => state === "open");
    const shares = open.map((session) => {
      const share = this.#shareOf(session);
      const { hasPrefetch } = this.#options;
      const starting = hasPrefetch || !this.#mayStart(session, nowMs)
        ? 0
        : this.#uncreditedOf(session);
      share.used = session.counts.running + starting;
      share.turn = session.turn;
      if (hasPrefetch) share.credits = this.concurrency;
      return share;
    });
    if (!this.#options.hasPrefetch) {
      const running = sum(open, ({ counts }) => counts.running);
      divideCredits(shares, this.#free + running);
    }
    for (const share of shares) {
      share.hasNewJob = false;
      share.publish(this.concurrency);
    }
  }

  // ---------------------------------------------------------------- calls without an answer

  #waitsOf(held: HeldJob): StoreWaits {
    let calls = 0;
    let isOver = false;
    return {
      observe: async (call) => {
        if (isOver) return await call;
        if (calls++ === 0) this.#calling.set(held, 0);
        this.#tickSoon();
        try {
          return await call;
        } finally {
          if (!isOver) this.#noteAnswer(held, --calls);
        }
      },
      close: () => {
        isOver = true;
        this.#calling.delete(held);
      },
    };
  }

  /**
   * With the answer, a stalled job runs on at once, even above `concurrency`. If it waited for a
   * credit, the jobs with all credits could wait for ever for a lock or a connection that the
   * stalled job holds.
   */
  #noteAnswer(held: HeldJob, openCalls: number): void {
    if (openCalls === 0) this.#calling.delete(held);
    else this.#calling.set(held, 0);
    const wasStalled = held.state === "stalled";
    if (wasStalled) held.moveTo("running");
    if (wasStalled || held.session.hasWaiting) this.#settleSoon();
  }

  #tickSoon(): void {
    if (!this.#isClosed) this.#timer ??= setTimeout(this.#tick, TICK_MS);
  }

  readonly #tick = (): void => {
    this.#timer = undefined;
    for (const session of this.sessions) this.#shareOf(session).tick();
    for (const [held, ticks] of this.#calling) {
      this.#calling.set(held, ticks + 1);
      if (ticks < SILENCE_TICKS || held.state === "stalled") continue;
      held.moveTo("stalled");
      // The cause may be the shard, or only the job's tenant. To find out, the share sends its
      // capacity again, and counts as silent until the shard has answered.
      this.#shareOf(held.session).probe();
    }
    this.dispatch();
  };
}

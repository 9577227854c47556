/**
 * Decides when the handlers of a listener start. The listener's sessions hold the messages that
 * wait (`listener_session.ts`). A _credit_ is one unit of the listener's `concurrency`. A handler
 * starts if a credit is free, and the lease of its session is certain not to have expired. The job
 * keeps that credit while its state is `running` (`job_state.ts`).
 *
 * This class serves a listener of one queue, which has one session at a time. `shared_pool.ts`
 * extends it for a listener for all tenants, which has a session for each shard.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { StoreWaits } from "./handler_run.ts";
import { isolation } from "./isolation.ts";
import { JobCounts } from "./job_state.ts";
import type { HeldJob, ListenerSession } from "./listener_session.ts";
import { claimStart } from "./start_budget.ts";

/** The pool's part in one call of `Listen`: the stream on which a session gets its messages. */
export interface PoolStream {
  /** How many messages the shard may hand out. Only a listener for all tenants sets it. */
  readonly capacity?: api.Capacity;
  /** Call with each response, after the session has taken its messages. */
  receive(response: api.ListenResponse): void;
}

export class HandlerPool {
  /** The sessions that haven't ended. */
  readonly sessions = new Set<ListenerSession>();
  /** The jobs of all sessions. A handler can outlast its session, and then still counts here. */
  readonly totals = new JobCounts();
  protected readonly concurrency: number;
  /**
   * The number of runs in progress. Unlike `totals.running`, it includes the stalled jobs, whose
   * calls get no answer (`job_state.ts`).
   */
  #runCount = 0;

  constructor(concurrency: number) {
    this.concurrency = concurrency;
  }

  /**
   * True if no run is in progress. A handler may still be executing: if it ignores its aborted
   * signal for longer than the grace period, its run ends without it (`handler_run.ts`). Otherwise,
   * a handler that hangs would keep the listener from stopping for ever.
   */
  get isIdle(): boolean {
    return this.#runCount === 0;
  }

  /**
   * True if the handlers of sessions that have ended take all credits. The listener then waits with
   * its next session, which would take messages from other listeners without starting them.
   */
  get areCreditsWithEndedSessions(): boolean {
    let count = this.totals.running;
    for (const { counts } of this.sessions) count -= counts.running;
    return count >= this.concurrency;
  }

  /** Call before each stream of a session opens. */
  openStream(_session: ListenerSession): PoolStream {
    return { receive: this.dispatch };
  }

  /** Frees the credit of a job whose run has ended. Call {@linkcode dispatch} next. */
  release(held: HeldJob): void {
    this.#runCount--;
    // A job is `refused` if its handler has failed through no fault of its own, and will run again.
    // Such a job has already given up its credit, and keeps its state until its next run.
    if (held.hasHandler) held.moveTo("ended");
  }

  /** Stops the timers of a subclass, which would keep the program alive. */
  close(): void {}

  /** Starts handlers for the waiting messages, as far as `concurrency` and the leases allow. */
  readonly dispatch = (): void => this.startJobs();

  protected startJobs(): void {
    for (const session of this.sessions) {
      while (this.totals.running < this.concurrency && session.hasWaiting) {
        // The next message is a suspect: it may be what crashes the program. Another suspect runs
        // in this process, and a crash would count against both. Closing the session gives this
        // suspect back to the store (`isolation.ts`).
        if (isolation.reserved && session.isNextBlamable) {
          return session.close();
        }
        const nowMs = performance.now();
        // The lease may have expired, so that another listener has the message. The next renewal
        // causes another dispatch.
        if (!session.lease?.allowsStart(nowMs)) return;
        // Handlers have blocked the event loop long enough. `claimStart` dispatches again later.
        if (!claimStart(nowMs, this.dispatch)) return;
        this.start(session.waiting.shift()!, { nowMs });
      }
    }
  }

  /** Gives a job a credit, and runs its handler. The run ends with {@linkcode release}. */
  protected start(
    held: HeldJob,
    options: { nowMs: number; waits?: StoreWaits },
  ): void {
    this.#runCount++;
    held.moveTo("running");
    void held.session.handle(held, options);
  }
}

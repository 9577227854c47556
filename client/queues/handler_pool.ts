/**
 * Decides when the handlers of a listener start: a handler needs a free credit of `concurrency`,
 * and a lease that is certain. `shared_pool.ts` adds the rules of a listener for all tenants.
 *
 * @module
 */

import { performance } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { StoreWaits } from "./handler_run.ts";
import { isolation } from "./isolation.ts";
import { JobCounts } from "./job_state.ts";
import type { Held, ListenerSession } from "./listener_session.ts";
import { claimTurn } from "./turn_budget.ts";

/** The pool's part in one call of `Listen`. */
export interface PoolStream {
  readonly capacity?: api.Capacity;
  /** Call with each response, after the session has taken its messages. */
  receive(response: api.ListenResponse): void;
}

export class HandlerPool {
  /** The sessions that haven't ended. */
  readonly sessions = new Set<ListenerSession>();
  /** Also counts the jobs of sessions that have ended. */
  readonly totals = new JobCounts();
  protected readonly concurrency: number;
  /** The number of running handlers, with or without a credit. */
  #runCount = 0;

  constructor(concurrency: number) {
    this.concurrency = concurrency;
  }

  /**
   * A handler that was left behind doesn't count: if it hangs, it would block the pool for ever.
   */
  get isIdle(): boolean {
    return this.#runCount === 0;
  }

  /** True if the handlers of sessions that have ended take all credits. */
  get areCreditsWithEndedSessions(): boolean {
    let count = this.totals.running;
    for (const { counts } of this.sessions) count -= counts.running;
    return count >= this.concurrency;
  }

  /** Call before each stream of a session opens. */
  openStream(_session: ListenerSession): PoolStream {
    return { receive: this.dispatch };
  }

  /** Call when a handler has ended, and call {@linkcode dispatch} next. */
  release(held: Held): void {
    this.#runCount--;
    if (held.hasHandler) held.moveTo("ended");
  }

  /** Stops the timers, which would keep the program alive. */
  close(): void {}

  /** Starts handlers for the waiting messages, as far as `concurrency` and the leases allow. */
  readonly dispatch = (): void => this.startJobs();

  protected startJobs(): void {
    for (const session of this.sessions) {
      while (this.totals.running < this.concurrency && session.hasWaiting) {
        // Another suspect runs in this process, and a crash would count against both. Closing the
        // session gives this suspect back to the store (`isolation.ts`).
        if (isolation.reserved && session.isNextBlamable) {
          return session.close();
        }
        const nowMs = performance.now();
        // The lease may have expired, so that another listener has the message. The next renewal
        // causes another dispatch.
        if (!session.lease?.allowsStart(nowMs)) return;
        // Handlers have blocked the event loop for long enough. `claimTurn` dispatches again later.
        if (!claimTurn(nowMs, this.dispatch)) return;
        this.start(session.waiting.shift()!, { nowMs });
      }
    }
  }

  /** Gives a job a credit, and runs its handler. The run ends with {@linkcode release}. */
  protected start(
    held: Held,
    options: { nowMs: number; waits?: StoreWaits },
  ): void {
    this.#runCount++;
    held.moveTo("running");
    void held.session.handle(held, options);
  }
}

/**
 * Isolates _suspects_, the messages that may crash the program (`isolation.ts`), in a listener for
 * all tenants. A shard keeps only its own messages away from a suspect. So the listener starts no
 * message of another shard until the store knows how the suspect has ended. Otherwise, a crash that
 * such a message causes would count against the suspect, and could make a harmless suspect a dead
 * letter.
 *
 * The listener's pool (`shared_pool.ts`) asks `admit` before it starts any job. If the answer is
 * no, the pool starts nothing for now, and asks again later. A suspect passes the gate like this:
 *
 * 1. The suspect waits for the listener's running handlers to end, for at most `DRAIN_MS`.
 * 2. It waits while a suspect of any listener has reserved the process (`isolation.reserved`).
 * 3. It starts, and the gate is _shut_: `admit` refuses all jobs, and the pool, which also asks
 *    `isShut`, counts none of its `concurrency` as free.
 * 4. The gate opens when the listener no longer holds the suspect, or after `reservedMsOf`, which
 *    is half a second at first, and grows with each crash that counts against the suspect.
 *
 * The gate is also open while the suspect is _stalled_: a call of its handler has had no answer for
 * a second. Once an ordinary message has started, the gate forgets the suspect.
 *
 * @module
 */

import { after, clearTimeout, type Timer } from "../../base/time/timer.ts";
import { isolation, reservedMsOf } from "./isolation.ts";
import { waitsForStore } from "./job_state.ts";
import type { HeldJob } from "./listener_session.ts";

/** How long a suspect waits for the listener's other handlers to end, as it does in the store. */
const DRAIN_MS = 2000;

/** All times are by `performance.now()`. */
export class SuspectGate {
  readonly #retry: () => void;
  /**
   * When a suspect stops waiting for other handlers. Only the start of an ordinary message resets
   * this time to null, so suspects in a row share one wait.
   */
  #drainEndMs: number | null = null;
  /** The suspect that has started last, and until when it may keep other messages out. */
  #isolated: { readonly held: HeldJob; readonly endMs: number } | null = null;
  #timer: Timer | undefined;

  /**
   * `retry` is called when a wait is over, so that the pool (`shared_pool.ts`) tries to start jobs
   * again.
   */
  constructor(retry: () => void) {
    this.#retry = retry;
  }

  /** True while a suspect keeps all other messages out. */
  isShut(nowMs: number): boolean {
    if (this.#isolated === null) return false;
    const { held, endMs } = this.#isolated;
    return held.session.has(held) && !waitsForStore(held.state) &&
      this.#waitsUntil(endMs, nowMs);
  }

  /**
   * False if the message must wait. If true, the caller must start the message. `isIdle` is true if
   * no job of the listener counts as running.
   */
  admit(
    held: HeldJob,
    { nowMs, isIdle }: { nowMs: number; isIdle: boolean },
  ): boolean {
    if (this.isShut(nowMs)) return false;
    // The store sets `crashes` only for a suspect, and then even if the number is 0.
    const { crashes } = held.message;
    if (crashes === undefined) {
      this.#drainEndMs = this.#isolated = null;
      return true;
    }
    this.#drainEndMs ??= nowMs + DRAIN_MS;
    if (!isIdle && this.#waitsUntil(this.#drainEndMs, nowMs)) return false;
    // `runIsolated` sets this promise for a suspect, and resolves it when the reservation ends.
    if (isolation.reserved !== null) {
      void isolation.reserved.then(this.#retry);
      return false;
    }
    this.#isolated = { held, endMs: nowMs + reservedMsOf(crashes) };
    return true;
  }

  /** Stops the timer, which would keep the program alive. */
  close(): void {
    clearTimeout(this.#timer);
  }

  /** Retries at `endMs`. Returns false instead if that time has come. */
  #waitsUntil(endMs: number, nowMs: number): boolean {
    if (endMs <= nowMs) return false;
    clearTimeout(this.#timer);
    this.#timer = after(endMs - nowMs, this.#retry);
    return true;
  }
}

/**
 * Decides when the handlers of a listener start. A listener of one queue has one session. A
 * listener of all tenants has a session for each shard, and they share its `concurrency` as the
 * tenants of a shard do: the session with the fewest running handlers is next, and equal sessions
 * take turns.
 *
 * @module
 */

import { after } from "../../base/timer.ts";
import { isolation, reservedMsOf } from "./isolation.ts";
import type { Held, ListenerSession } from "./listener_session.ts";
import { claimTurn } from "./turn_budget.ts";

/** How long a suspect waits for the listener's other handlers to end, as it does in the store. */
const DRAIN_MS = 2000;

/** All times are by `performance.now()`. */
export class HandlerPool {
  /** The sessions that haven't ended. */
  readonly sessions = new Set<ListenerSession>();
  readonly #concurrency: number;
  #handlers = 0;
  #starts = 0;
  /** When a tenant's suspect stops waiting for other handlers; null if no suspect is next. */
  #drainEndMs: number | null = null;
  /** The tenant's suspect that has started last, and until when it may keep other messages out. */
  #isolated: { readonly held: Held; readonly endMs: number } | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(concurrency: number) {
    this.#concurrency = concurrency;
  }

  /**
   * A handler that was left behind doesn't count: if it hangs, it would block the pool for ever.
   */
  get isIdle(): boolean {
    return this.#handlers === 0;
  }

  /** True if the handlers of sessions that have ended take all places. */
  get isClogged(): boolean {
    let count = this.#handlers;
    for (const { handlers } of this.sessions) count -= handlers;
    return count >= this.#concurrency;
  }

  /** Frees the place of a handler. Call {@linkcode dispatch} next. */
  release(): void {
    this.#handlers--;
  }

  /** Stops the timer, which would keep the program alive. */
  close(): void {
    clearTimeout(this.#timer);
  }

  /** Starts handlers for the waiting messages, as far as `concurrency` and the leases allow. */
  readonly dispatch = (): void => {
    while (this.#handlers < this.#concurrency) {
      const session = this.#nextSession();
      if (session === undefined) return;
      const held = session.next!;
      const { crashes } = held.message;
      const { isShared } = session.route;
      const nowMs = performance.now();
      if (isShared && this.#mustWait(held, nowMs)) return;
      if (!claimTurn(nowMs, this.dispatch)) return;
      this.#isolated = !isShared || crashes === undefined
        ? null
        : { held, endMs: nowMs + reservedMsOf(crashes) };
      this.#handlers++;
      session.turn = ++this.#starts;
      session.startNext(nowMs);
    }
  };

  #nextSession(): ListenerSession | undefined {
    let next: ListenerSession | undefined;
    for (const session of this.sessions) {
      if (!session.hasWaiting) continue;
      // Closing the session gives the suspect back to the store (`isolation.ts`).
      if (isolation.reserved && session.isNextBlamable) session.closed.abort();
      else if (
        isBefore(session, next) && session.lease?.allowsStart(performance.now())
      ) next = session;
    }
    return next;
  }

  /**
   * A shard isolates a suspect only from its own messages. So the pool keeps the messages of other
   * shards away until the store knows how the suspect has ended. Otherwise, their crashes would
   * make a harmless suspect a dead letter.
   */
  #mustWait({ message }: Held, nowMs: number): boolean {
    const { held, endMs = 0 } = this.#isolated ?? {};
    if (held?.session.has(held) && this.#waitsUntil(endMs, nowMs)) return true;
    if (message.crashes === undefined) {
      this.#drainEndMs = null;
      return false;
    }
    this.#drainEndMs ??= nowMs + DRAIN_MS;
    if (!this.isIdle && this.#waitsUntil(this.#drainEndMs, nowMs)) return true;
    void isolation.reserved?.then(this.dispatch);
    return isolation.reserved !== null;
  }

  /** Dispatches again at `endMs`. Returns false instead if that time has come. */
  #waitsUntil(endMs: number, nowMs: number): boolean {
    if (endMs <= nowMs) return false;
    clearTimeout(this.#timer);
    this.#timer = after(endMs - nowMs, this.dispatch);
    return true;
  }
}

function isBefore(
  session: ListenerSession,
  other: ListenerSession | undefined,
): boolean {
  return other === undefined ||
    (session.handlers - other.handlers || session.turn - other.turn) < 0;
}

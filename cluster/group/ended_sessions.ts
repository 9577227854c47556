/**
 * Collects the clients that have closed, so that the store can drop their sessions, in which it
 * keeps results for retries. Nobody waits for that, so the command joins the next log entry of
 * other writes. It gets an entry of its own only if no write comes for a while.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";

/** How long an ended session waits for other writes with which it can share an entry. */
const WAIT_TICKS = 20;
/** The most sessions that one command ends. */
const PER_ENTRY_MAX = 1000;

export class EndedSessions {
  #clients: string[] = [];
  /** When the first waiting client was added. */
  #sinceTick = 0;

  /**
   * Adds a client, unless too many are waiting. The store then drops its session when it expires.
   */
  add(client: string, tick: number): void {
    if (this.#clients.length >= LIMITS.endedSessionsMax) return;
    if (this.#clients.length === 0) this.#sinceTick = tick;
    this.#clients.push(client);
  }

  /**
   * Removes and returns the clients whose sessions should end now. `hasWrites` is true if other
   * writes are about to be submitted, so that the command costs no entry of its own.
   */
  take({ tick, hasWrites }: { tick: number; hasWrites: boolean }): string[] {
    const isDue = hasWrites || tick - this.#sinceTick >= WAIT_TICKS;
    return isDue ? this.#clients.splice(0, PER_ENTRY_MAX) : [];
  }
}

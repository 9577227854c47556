/**
 * Clients that have closed and whose sessions should end. Nobody waits for that, so the end of a
 * session joins the next log entry. It gets its own entry only if no write comes for a while.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";

/** How long to wait for other writes. */
const WAIT_TICKS = 20;
/** Sessions that end with one log entry. */
const PER_ENTRY_MAX = 1000;

export class EndedSessions {
  #clients: string[] = [];
  /** When the first waiting client was added. */
  #sinceTick = 0;

  /** Adds a client. If there are too many, its session expires later. */
  add(client: string, tick: number): void {
    if (this.#clients.length >= LIMITS.sessionsMax) return;
    if (this.#clients.length === 0) this.#sinceTick = tick;
    this.#clients.push(client);
  }

  /** Removes and returns the clients to write now. `hasWrites`: there are writes to join. */
  take({ tick, hasWrites }: { tick: number; hasWrites: boolean }): string[] {
    const isDue = hasWrites || tick - this.#sinceTick >= WAIT_TICKS;
    return isDue ? this.#clients.splice(0, PER_ENTRY_MAX) : [];
  }
}

/**
 * Limits how long a node decompresses and decodes requests without a break, so that it keeps sending
 * heartbeats. The remaining requests wait for a later turn of the event loop, and their connections
 * take turns. Refusing them instead would let a stranger make the requests of others fail.
 *
 * @module
 */

import { setImmediate } from "node:timers";
import { LIMITS } from "../base/limits.ts";

/** A call with input that has not been handled. */
export interface PacedCall {
  /** Handles at most one message. Returns true if there is more input. */
  step(): boolean;
}

export type Pacer = Pick<RequestPacer, "run" | "remove">;

export interface PacerClock {
  nowMs(): number;
  /** Calls `resume` in a later turn of the event loop. */
  after(delayMs: number, resume: () => void): void;
}

export const REAL_CLOCK: PacerClock = {
  nowMs: () => performance.now(),
  after: (delayMs, resume) =>
    delayMs === 0 ? setImmediate(resume) : setTimeout(resume, delayMs),
};

/** After a turn this long, one turn isn't enough for the rest of the node to catch up. */
const LONG_TURN_MS = 100;
/** The break when even the requests that have waited need more than one turn. */
const BACKLOG_BREAK_MS = 5;

export class RequestPacer {
  readonly #clock: PacerClock;
  /** By connection, in the order of their turns. */
  readonly #waiting = new Map<object, Set<PacedCall>>();
  /** Since the last break. */
  #spentMs = 0;
  #breakMs = 0;

  constructor(clock: PacerClock = REAL_CLOCK) {
    this.#clock = clock;
  }

  /** Runs the steps of a call. Returns false if some have to wait. */
  run(call: PacedCall, connection: object): boolean {
    while (this.#spentMs < LIMITS.decodeTurnMs) {
      if (!this.#step(call)) return true;
    }
    const calls = this.#waiting.get(connection) ?? new Set();
    this.#waiting.set(connection, calls.add(call));
    return false;
  }

  /** Forgets a call that is over. */
  remove(call: PacedCall, connection: object): void {
    const calls = this.#waiting.get(connection);
    calls?.delete(call);
    if (calls?.size === 0) this.#waiting.delete(connection);
  }

  #step(call: PacedCall): boolean {
    const startedMs = this.#clock.nowMs();
    const hasMore = call.step();
    this.#spentMs += this.#clock.nowMs() - startedMs;
    if (this.#spentMs >= LIMITS.decodeTurnMs) {
      const delayMs = this.#spentMs < LONG_TURN_MS
        ? this.#breakMs
        : LONG_TURN_MS;
      this.#clock.after(delayMs, () => this.#resume());
    }
    return hasMore;
  }

  #resume(): void {
    this.#spentMs = 0;
    this.#breakMs = BACKLOG_BREAK_MS;
    // The loop also visits the connections that it has moved to the end.
    for (const [connection, calls] of this.#waiting) {
      if (this.#spentMs >= LIMITS.decodeTurnMs) break;
      const call = calls.values().next().value!;
      this.remove(call, connection);
      this.#waiting.delete(connection);
      if (calls.size > 0) this.#waiting.set(connection, calls);
      this.run(call, connection);
    }
    this.#breakMs = 0;
  }
}

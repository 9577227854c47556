/**
 * Backpressure for the large requests of one connection. With HTTP/2, a call begins with a small window, and
 * gets the rest once the node has memory for its whole request. So a client can start a thousand large
 * writes at once, and they wait in the client. Pausing the whole connection would deadlock, because
 * clients interleave their requests. With HTTP/1.1, a connection has one request at a time, and pauses.
 *
 * @module
 */

import type { Budget } from "../../base/budget.ts";
import type { Cancel } from "../../base/clock.ts";
import type { StreamOwner } from "./call.ts";

/**
 * In ticks of about a second. A slower call goes on without its reservation, so that it can't block the
 * others. It still counts for `LIMITS.requestBytesMax`.
 */
const RESERVED_TICKS = 5;

export class Uploads {
  readonly #budget: Budget;
  readonly #waiting = new Map<StreamOwner, Cancel>();
  readonly #reserved = new Map<StreamOwner, { bytes: number; ticks: number }>();

  constructor(budget: Budget) {
    this.#budget = budget;
  }

  /** Calls `resume` when there is room for the request. */
  add(call: StreamOwner, bytes: number, resume: () => void): void {
    const cancel = this.#budget.acquire(bytes, () => {
      this.#waiting.delete(call);
      this.#reserved.set(call, { bytes, ticks: 0 });
      resume();
    });
    if (!this.#reserved.has(call)) this.#waiting.set(call, cancel);
  }

  isWaiting(call: StreamOwner): boolean {
    return this.#waiting.has(call);
  }

  /** Ends the wait or the reservation of a call, if it has one. */
  remove(call: StreamOwner): void {
    this.#waiting.get(call)?.();
    this.#waiting.delete(call);
    const reserved = this.#reserved.get(call);
    if (reserved === undefined) return;
    this.#reserved.delete(call);
    this.#budget.release(reserved.bytes);
  }

  tick(): void {
    for (const [call, reserved] of [...this.#reserved]) {
      if (++reserved.ticks > RESERVED_TICKS) this.remove(call);
    }
  }
}

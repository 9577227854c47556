/**
 * Backpressure for the large requests of one connection. With HTTP/2, a call begins with a small
 * window, and gets the rest once the node has _reserved_ memory for its whole request.
 * `upload_gate.ts` decides which requests need that. So a client can start a thousand large writes
 * at once, and they wait in the client. Pausing the whole connection would deadlock, because
 * clients interleave their requests. With HTTP/1.1, a connection has one request at a time, and
 * pauses.
 *
 * Waiting for the window costs a round trip. So after a large request, the next calls of the
 * connection begin with a wide window, until a request has to wait for memory.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { Cancel } from "../../base/time/clock.ts";

/**
 * How long a request keeps its reservation of memory, in ticks of about a second. A slower request
 * goes on without the reservation, so that it can't block other uploads. Its bytes still count for
 * `LIMITS.requestMemoryBytesMax`.
 */
const RESERVED_TICKS = 5;
/**
 * After this many ticks without a large request, a connection returns to the small window, and
 * frees its slot for another connection.
 */
const WIDE_TICKS = 60;

interface WindowOptions {
  /** The node's slots for connections with a wide window. */
  readonly slots: Budget;
  readonly resize: (initialWindowBytes: number) => void;
}

/**
 * The memory for the requests that this node handles, and for the requests that it passes on. With
 * one budget, two nodes that pass requests to each other would each hold what the other waits for.
 */
interface UploadBudgets {
  readonly own: Budget;
  readonly proxied: Budget;
}

interface Reservation {
  readonly budget: Budget;
  readonly bytes: number;
  ticks: number;
}

/** `Call` identifies a request. This class never looks into it. */
export class Uploads<Call> {
  readonly #budgets: UploadBudgets;
  readonly #waiting = new Map<Call, Cancel>();
  readonly #reserved = new Map<Call, Reservation>();

  readonly #window: WindowOptions;
  /**
   * For how many more ticks new calls begin with the wide window; 0 if they begin with the small
   * window.
   */
  #wideTicks = 0;
  /** True if a request has waited since the last tick. */
  #hasWaited = false;

  constructor(budgets: UploadBudgets, window: WindowOptions) {
    this.#budgets = budgets;
    this.#window = window;
  }

  /** True if new calls begin with the wide window. */
  get isWide(): boolean {
    return this.#wideTicks > 0;
  }

  /** The size of the requests that have a reservation. */
  get reservedBytes(): number {
    let sum = 0;
    for (const { bytes } of this.#reserved.values()) sum += bytes;
    return sum;
  }

  /** True if no request waits or has a reservation. */
  get isEmpty(): boolean {
    return this.#waiting.size + this.#reserved.size === 0;
  }

  /**
   * Reserves memory for the request of a call, and calls `resume` as soon as that has succeeded.
   */
  add(
    call: Call,
    request: { bytes: number; isProxied: boolean },
    resume: () => void,
  ): void {
    const budget = this.#budgets[request.isProxied ? "proxied" : "own"];
    const bytes = Math.min(request.bytes, LIMITS.commandBytesMax);
    const cancel = budget.acquire(bytes, () => {
      this.#waiting.delete(call);
      this.#reserved.set(call, { budget, bytes, ticks: 0 });
      resume();
    });
    if (!this.#reserved.has(call)) this.#waiting.set(call, cancel);
    this.#hasWaited ||= this.#waiting.size > 0;
    if (this.#hasWaited) this.narrow();
  }

  /**
   * Lets the next calls begin with the wide window, if a slot is free and no request has had to
   * wait. Call it after `add`, for HTTP/2 only.
   */
  widen(): void {
    if (this.#wideTicks === 0) {
      if (this.#hasWaited || !this.#window.slots.tryAcquire(1)) return;
      this.#window.resize(LIMITS.wideWindowBytes);
    }
    this.#wideTicks = WIDE_TICKS;
  }

  /** Returns to the small window. Call when the connection closes. */
  narrow(): void {
    if (this.#wideTicks === 0) return;
    this.#wideTicks = 0;
    this.#window.slots.release(1);
    this.#window.resize(LIMITS.initialWindowBytes);
  }

  isWaiting(call: Call): boolean {
    return this.#waiting.has(call);
  }

  /** Ends the wait or the reservation of a call, if it has one. */
  remove(call: Call): void {
    this.#waiting.get(call)?.();
    this.#waiting.delete(call);
    const reserved = this.#reserved.get(call);
    if (reserved === undefined) return;
    this.#reserved.delete(call);
    reserved.budget.release(reserved.bytes);
  }

  tick(): void {
    this.#hasWaited = this.#waiting.size > 0;
    if (this.#wideTicks > 1) this.#wideTicks--;
    else this.narrow();
    for (const [call, reserved] of [...this.#reserved]) {
      if (++reserved.ticks > RESERVED_TICKS) this.remove(call);
    }
  }
}

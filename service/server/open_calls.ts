/**
 * The calls in progress on one connection, and the memory that their requests take.
 *
 * A _long-lived_ call, such as a watch or a wait for a lock, may stay open for days. If these calls
 * counted like others, idle watches would use up the memory for requests. So the node has a
 * separate budget of slots for long-lived calls, and a slot covers the ordinary size of a call.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { StreamOwner } from "./call.ts";

/** The memory that a slot covers: enough for an idle call with ordinary headers. */
const SLOT_BYTES = 4096;

/** The budgets that all connections of a node share. */
export interface RequestBudgets {
  readonly requestBytes: Budget;
  /** The slots for long-lived calls. One connection may take a quarter of them. */
  readonly longLivedCalls: Budget;
}

export class OpenCalls {
  /** The memory that the requests of this connection take, and may take. */
  readonly requestBytes: Readonly<Pick<Budget, "used" | "limit">>;
  readonly #calls = new Set<StreamOwner>();
  /** The long-lived calls. The value is true if the call has a slot. */
  readonly #longLived = new Map<StreamOwner, boolean>();
  /**
   * The calls that wait for room for their responses. If each write to the socket visited all
   * calls, a client's idle watches would slow down every other call on its connection.
   */
  readonly #waiting = new Set<StreamOwner>();
  readonly #slots: Budget;
  readonly #requestBytes: Budget;
  readonly #nodeRequestBytes: Budget;
  readonly #onOverload: () => void;
  #partialBytes = 0;

  /** `onOverload` is called when the requests of all connections take too much memory. */
  constructor(
    { requestBytes, longLivedCalls }: RequestBudgets,
    onOverload: () => void,
  ) {
    this.#slots = longLivedCalls.child(longLivedCalls.limit / 4);
    this.#requestBytes = requestBytes.child(LIMITS.connectionRequestBytesMax);
    this.requestBytes = this.#requestBytes;
    this.#nodeRequestBytes = requestBytes;
    this.#onOverload = onOverload;
  }

  get all(): ReadonlySet<StreamOwner> {
    return this.#calls;
  }

  get longLivedCount(): number {
    return this.#longLived.size;
  }

  /** The memory of input that has reached no call yet: incomplete frames and unparsed bytes. */
  get partialBytes(): number {
    return this.#partialBytes;
  }

  /** Adds a call. Its memory counts from the next {@linkcode recount}. */
  add(call: StreamOwner): void {
    this.#calls.add(call);
  }

  /**
   * Notes that a call is long-lived. A call that gets no slot counts with all of its memory.
   * `mayTakeSlot` is false for a client that must log in and hasn't.
   */
  markLongLived(call: StreamOwner, mayTakeSlot: boolean): void {
    if (this.#longLived.has(call)) return;
    this.#longLived.set(call, mayTakeSlot && this.#slots.tryAcquire(1));
    this.#count(call);
  }

  /** See `Sender.waitForRoom`. */
  waitForRoom(call: StreamOwner): void {
    if (this.#calls.has(call)) this.#waiting.add(call);
  }

  /** Call after a write to the socket. Lets the calls go on that have room again. */
  onSent(): void {
    for (const call of this.#waiting) {
      if (!call.onSent()) this.#waiting.delete(call);
    }
  }

  /** Removes a call that is over, and releases its slot and its memory. */
  delete(call: StreamOwner): void {
    this.#calls.delete(call);
    this.#waiting.delete(call);
    if (this.#longLived.get(call)) this.#slots.release(1);
    this.#longLived.delete(call);
    this.#count(call);
  }

  /**
   * Call when the memory of a request may have changed, with null if its call is over. Reports an
   * overload if the node's budget is exceeded.
   */
  recount(call: StreamOwner | null): void {
    if (call !== null) this.#count(call);
    if (this.#nodeRequestBytes.isExceeded) this.#onOverload();
  }

  /** Sets {@linkcode partialBytes}. Reports an overload if they grow beyond the node's budget. */
  countPartial(bytes: number): void {
    const more = bytes - this.#partialBytes;
    if (more === 0) return;
    this.#partialBytes = bytes;
    this.#requestBytes.charge(more);
    if (more > 0 && this.#nodeRequestBytes.isExceeded) this.#onOverload();
  }

  #count(call: StreamOwner): void {
    const coveredBytes = this.#longLived.get(call) ? SLOT_BYTES : 0;
    const bytes = this.#calls.has(call)
      ? Math.max(0, call.requestBytes - coveredBytes)
      : 0;
    const more = bytes - call.countedBytes;
    call.countedBytes = bytes;
    this.#requestBytes.charge(more);
  }
}

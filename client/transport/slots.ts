/**
 * Lets only some calls run at a time, while the others wait in a line (`line.ts`). The client has
 * slots for the calls outside of the pipeline, such as lists and counts (`endpoints.ts`), and one
 * slot for each key on which calls take turns (`../waiting/`).
 *
 * A call gets a ticket from `take`, awaits `wait`, and does its work. It may report a success with
 * `measure`, and must end with `release` in any case. A served call leads the line
 * (`Deadline.lead`).
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import type { Deadline } from "./deadline.ts";
import { watchDeadline } from "./deadline_watcher.ts";
import { Line, type LineClient, type Waiting } from "./line.ts";
import { ATTEMPT_MS } from "./timeout.ts";

/**
 * A call's claim to a slot. Only {@linkcode Slots} changes it.
 *
 * ```text
 *   take ─▶ waiting ──its turn──▶ served ──released, or taken over (see `wait`)──▶ ended
 *              └────────────────────released, or refused──────────────────────────────▲
 * ```
 *
 * @internal
 */
export interface Ticket extends Waiting {
  readonly timeout: Deadline;
  state: "waiting" | "served" | "ended";
  /** When the call got its slot, and how many slots were in use then. */
  servedMs: number;
  inFlight: number;
  /** Set if the line has ended the ticket instead of serving it. */
  refusal: DkvError | undefined;
  /** Ends {@linkcode Slots.wait}. */
  wake: (() => void) | undefined;
}

/** @internal */
export class Slots {
  readonly #client: LineClient;
  readonly #line: Line<Ticket>;
  readonly #max: number;
  #lastId = 0;
  #lastServed: Ticket | undefined;
  /** When a call last released its slot, by `performance.now()`. */
  #releasedMs = -Infinity;
  /** The time that the quickest successful call has taken. */
  #unloadedMs = Infinity;

  /** By default, there is a single slot. */
  constructor(client: LineClient, { min = 1, max = 1 } = {}) {
    this.#client = client;
    // The calls in flight must fit into the time of a first attempt, however long their timeouts
    // are. A node ends a call that it can't answer in that time, and the repetition would add to
    // the load.
    this.#line = new Line(client, { min, fixedMsMax: ATTEMPT_MS });
    this.#max = max;
  }

  get waiting(): number {
    return this.#line.size;
  }

  get isIdle(): boolean {
    return this.#line.inFlight === 0;
  }

  /**
   * Joins the line. The ticket is served at once if a slot is free. Release it in any case.
   *
   * @throws {DkvError} OVERLOADED
   */
  take(deadline: Deadline): Ticket {
    const refusal = this.#line.refusalOfNew(deadline);
    if (refusal) throw refusal;
    const ticket: Ticket = {
      id: ++this.#lastId,
      timeout: deadline,
      // The call's wait counts from the end of this iteration of the event loop.
      joined: this.#client.iteration,
      state: "waiting",
      servedMs: 0,
      inFlight: 0,
      refusal: undefined,
      wake: undefined,
    };
    this.#line.join(ticket);
    if (this.#line.size === 1) this.#serveWaiting();
    return ticket;
  }

  /**
   * Resolves when the ticket is served. `takeOverMs` is for a single slot: if no call releases it
   * for that long, the waiting call takes it from its holder. A holder that hangs then makes no
   * other call fail.
   *
   * @throws {DkvError} OVERLOADED, DEADLINE_EXCEEDED, or the reason of the abort.
   */
  async wait(
    ticket: Ticket,
    { takeOverMs }: { takeOverMs?: number } = {},
  ): Promise<void> {
    if (ticket.state === "waiting") {
      const woken = new Promise<void>((wake) => ticket.wake = wake);
      const stopWatching = takeOverMs === undefined
        ? undefined
        : this.#takeOverAfter(takeOverMs, ticket);
      try {
        await ticket.timeout.wait(woken);
      } catch (error) {
        if (ticket.timeout.leftMs > 0) throw error;
        throw this.#refusalOf(ticket, performance.now()) ?? error;
      } finally {
        stopWatching?.();
      }
    }
    if (ticket.refusal) throw ticket.refusal;
  }

  /** Call before the release, if the call has succeeded. Tells the line how fast the store is. */
  measure({ state, timeout, servedMs, inFlight }: Ticket): void {
    if (state !== "served") return;
    const roundTripMs = performance.now() - servedMs;
    const unloadedMs = Math.min(this.#unloadedMs, roundTripMs);
    this.#unloadedMs = unloadedMs;
    const { fixedMs } = timeout;
    this.#line.measure({ fixedMs, inFlight, roundTripMs, unloadedMs });
  }

  /** Frees the slot of a ticket, or its place in the line. Further calls do nothing. */
  release(ticket: Ticket): void {
    if (ticket.state === "served") {
      this.#releasedMs = performance.now();
      // Lets the program's next call take this call's place, although an overloaded line refuses
      // new calls (`freed_places.ts`).
      this.#client.freedPlaces.free(1);
    }
    this.#end(ticket);
    this.#serveWaiting();
    // An idle line forgets the store's speed, or one slow answer would hold back a later burst.
    if (this.isIdle) this.#line.rest();
  }

  /**
   * Serves the waiting tickets in order. For each ticket, the first matching rule decides:
   *
   * 1. If `max` slots are in use, the ticket goes on waiting.
   * 2. If the line's rule for overload refuses the call (`#refusalOf`), `wait` throws OVERLOADED.
   *    That happens only to a call with a `timeoutMs` of its own.
   * 3. If fewer than `min` slots are in use, the ticket is served.
   * 4. Otherwise, the ticket is served only if the store is fast enough to answer the calls in
   *    flight in time (`send_window.ts`). `measure` tells the line that speed.
   */
  #serveWaiting(): void {
    const line = this.#line;
    for (let next; (next = line.first) && line.inFlight < this.#max;) {
      const nowMs = performance.now();
      next.refusal = this.#refusalOf(next, nowMs);
      if (next.refusal) this.#end(next);
      else if (line.hasRoomFor(next)) this.#serve(next, nowMs);
      else return;
      next.wake?.();
    }
  }

  #serve(ticket: Ticket, nowMs: number): void {
    this.#line.leave(ticket);
    ticket.state = "served";
    ticket.servedMs = nowMs;
    ticket.inFlight = ++this.#line.inFlight;
    ticket.timeout.lead(this.#line);
    this.#lastServed = ticket;
  }

  #end(ticket: Ticket): void {
    if (ticket.state === "served") {
      this.#line.inFlight--;
      ticket.timeout.stopLeading(this.#line);
    } else this.#line.leave(ticket);
    ticket.state = "ended";
  }

  /**
   * The line doesn't refuse a call that has lost a commit to a conflict with another write. The
   * error of such a call's own timeout says more, because it names the busy key.
   */
  #refusalOf(ticket: Ticket, nowMs: number): DkvError | undefined {
    if (ticket.timeout.conflicts > 0) return undefined;
    return this.#line.refusalOf(ticket, nowMs);
  }

  #takeOverAfter(stillMs: number, ticket: Ticket): () => void {
    const leftAt = (nowMs: number) => {
      const sinceMs = Math.max(ticket.joined.endMs, this.#releasedMs);
      return stillMs - Math.max(0, nowMs - sinceMs);
    };
    return watchDeadline(leftAt, () => {
      if (ticket.state !== "waiting") return;
      this.#end(this.#lastServed!);
      this.#serve(ticket, performance.now());
      ticket.wake?.();
    });
  }
}

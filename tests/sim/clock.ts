/**
 * Simulated time: an event queue, ordered by time and insertion.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";

interface Event {
  readonly atMs: number;
  readonly sequence: number;
  readonly run: () => void;
}

/** The true time, in ms since the start of the run, and the scheduled events. */
export class Clock {
  /** A binary heap. */
  readonly #events: Event[] = [];
  #sequence = 0;
  #nowMs = 0;

  get nowMs(): number {
    return this.#nowMs;
  }

  /** Schedules a function. Functions scheduled for the same time run in the order of the calls. */
  after(delayMs: number, run: () => void): void {
    assert(delayMs >= 0, `Cannot schedule an event ${-delayMs} ms ago`);
    const event = {
      atMs: this.#nowMs + delayMs,
      sequence: this.#sequence++,
      run,
    };
    const heap = this.#events;
    let at = heap.push(event) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!isBefore(event, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = event;
  }

  /** Runs the next event if it is due by `untilMs`; returns false if there is none. */
  step(untilMs: number): boolean {
    const heap = this.#events;
    const first = heap[0];
    if (first === undefined || first.atMs > untilMs) {
      this.#nowMs = Math.max(this.#nowMs, untilMs);
      return false;
    }
    const last = heap.pop()!;
    if (heap.length > 0) this.#sink(last);
    this.#nowMs = first.atMs;
    first.run();
    return true;
  }

  #sink(event: Event): void {
    const heap = this.#events;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      const right = child + 1;
      if (right < heap.length && isBefore(heap[right]!, heap[child]!)) {
        child = right;
      }
      if (!isBefore(heap[child]!, event)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = event;
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence);
}

/** The true Unix time. Runs begin late enough that a clock can be hours behind. */
export function trueWallMs({ nowMs }: Pick<Clock, "nowMs">): number {
  return 1e8 + Math.floor(nowMs);
}

/**
 * Limits how many reads and writes outside of the pipeline, such as lists and counts, are in flight
 * to one database. The others wait in a line (`line.ts`). Without the limit, a large `Promise.all`
 * would open hundreds of connections, and its calls would time out in the nodes.
 *
 * @module
 */

import { SlidingMap } from "../../base/sliding_map.ts";
import { performance } from "../../base/timer.ts";
import type { Deadline } from "./deadline.ts";
import { checkRoomInLine, type Line } from "./line.ts";
import { LoadShedder } from "./load_shedder.ts";
import { isAnswer } from "./retry.ts";

const IN_FLIGHT_MAX = 128;

/** @internal */
export class CallSlots {
  readonly #line: Required<Line> = { movedMs: 0, shedder: new LoadShedder() };
  /** For each waiting call, the function that hands it a slot, in the order of the calls. */
  readonly #waiting = new SlidingMap<() => void>();
  #lastTicket = 0;
  #inFlight = 0;

  /**
   * Runs a call as soon as a slot is free, which is usually before this method returns.
   *
   * @throws {DkvError} OVERLOADED, DEADLINE_EXCEEDED, the reason of the abort, or the call's error.
   */
  run<Result>(
    call: () => Promise<Result>,
    deadline: Deadline,
  ): Promise<Result> {
    // An async function would take one of the ten places in an error's stack from the program.
    const runInSlot = () => {
      const startMs = performance.now();
      return call().then((result) => {
        this.#line.shedder.roundTripMs = performance.now() - startMs;
        this.#noteAnswer(deadline);
        this.#release();
        return result;
      }, (error) => {
        if (isAnswer(error)) this.#noteAnswer(deadline);
        this.#release();
        throw error;
      });
    };
    if (this.#inFlight === IN_FLIGHT_MAX) {
      return this.#waitForSlot(deadline).then(runInSlot);
    }
    this.#inFlight++;
    return runInSlot();
  }

  #noteAnswer(deadline: Deadline): void {
    this.#line.movedMs = performance.now();
    deadline.noteAnswer();
  }

  async #waitForSlot(deadline: Deadline): Promise<void> {
    checkRoomInLine(this.#waiting.size);
    const ticket = ++this.#lastTicket;
    const slot = new Promise<void>((give) => this.#waiting.set(ticket, give));
    try {
      await deadline.waitInLine(slot, [this.#line]);
    } catch (error) {
      // The call may have got its slot too late.
      if (this.#waiting.get(ticket) === undefined) this.#release();
      else this.#waiting.delete(ticket);
      throw error;
    }
  }

  #release(): void {
    const ticket = this.#waiting.first;
    if (ticket === undefined) return void this.#inFlight--;
    this.#waiting.get(ticket)!();
    this.#waiting.delete(ticket);
  }
}

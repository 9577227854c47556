/**
 * Limits how many reads and writes outside of the pipeline, such as lists and counts, are in flight
 * to one database. The others wait in a line (`line.ts`). Without the limit, a large `Promise.all`
 * would open hundreds of connections, and its calls would time out in the nodes.
 *
 * @module
 */

import { SlidingMap } from "../../base/collections/sliding_map.ts";
import type { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import type { Deadline } from "./deadline.ts";
import { checkRoomInLine, type Line } from "./line.ts";
import { LoadShedder } from "./load_shedder.ts";
import { isAnswer } from "./retry.ts";
import { SendWindow } from "./send_window.ts";

const IN_FLIGHT_MAX = 128;
/** The calls that may be in flight however slow the store is (`send_window.ts`). */
const IN_FLIGHT_MIN = 16;

interface Waiting {
  readonly deadline: Deadline;
  /** When the call joined the line, by `performance.now()`. */
  readonly startedMs: number;
  /** Hands the call a slot. */
  readonly give: () => void;
}

/** @internal */
export class CallSlots {
  readonly #line: Required<Line> = { movedMs: 0, shedder: new LoadShedder() };
  /** In the order of the calls. */
  readonly #waiting = new SlidingMap<Waiting>();
  readonly #window = new SendWindow(IN_FLIGHT_MIN);
  #lastTicket = 0;
  /** The time that the quickest successful call has taken. */
  #unloadedMs = Infinity;
  readonly #attemptMs: number;

  /** `attemptMs` is the timeout of a call's first attempt. */
  constructor(attemptMs: number) {
    this.#attemptMs = attemptMs;
  }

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
      const startMs = performance.now(), { size } = this.#window;
      return call().then((result) => {
        const roundTripMs = performance.now() - startMs;
        this.#line.shedder.roundTripMs = roundTripMs;
        const unloadedMs = Math.min(this.#unloadedMs, roundTripMs);
        this.#unloadedMs = unloadedMs;
        const fixedMs = this.#fixedMsOf(deadline);
        this.#window.measure({ fixedMs, size, roundTripMs, unloadedMs });
        this.#noteAnswer(deadline);
        this.#release();
        return result;
      }, (error) => {
        if (isAnswer(error)) this.#noteAnswer(deadline);
        this.#release();
        throw error;
      });
    };
    if (this.#waiting.size > 0 || !this.#hasSlotFor(deadline)) {
      const refusal = this.#refusalOfNew(deadline);
      if (refusal) return Promise.reject(refusal);
      return this.#waitForSlot(deadline).then(runInSlot);
    }
    this.#window.size++;
    return runInSlot();
  }

  /** A call that outlasts its first attempt is sent again, which would add to the load. */
  #fixedMsOf({ fixedMs }: Deadline): number {
    return fixedMs === Infinity ? fixedMs : Math.min(fixedMs, this.#attemptMs);
  }

  #hasSlotFor(deadline: Deadline): boolean {
    const window = this.#window;
    return window.size < IN_FLIGHT_MAX &&
      window.hasRoomFor(this.#fixedMsOf(deadline));
  }

  #noteAnswer(deadline: Deadline): void {
    this.#line.movedMs = performance.now();
    deadline.noteAnswer();
  }

  /** Returns OVERLOADED if the call is part of an overload's excess, and must not join the line. */
  #refusalOfNew({ fixedMs, hasBegun }: Deadline): DkvError | undefined {
    const { first } = this.#waiting;
    if (first === undefined || hasBegun) return undefined;
    const { startedMs } = this.#waiting.get(first)!;
    return this.#line.shedder.refusalOfNew(fixedMs, startedMs);
  }

  async #waitForSlot(deadline: Deadline): Promise<void> {
    checkRoomInLine(this.#waiting.size);
    const ticket = ++this.#lastTicket;
    const startedMs = performance.now();
    const slot = new Promise<void>((give) =>
      this.#waiting.set(ticket, { deadline, startedMs, give })
    );
    try {
      await deadline.waitInLine(slot, [this.#line]);
    } catch (error) {
      // The call may have got its slot too late.
      if (this.#waiting.get(ticket) === undefined) this.#window.size--;
      else this.#waiting.delete(ticket);
      this.#giveSlots();
      throw error;
    }
  }

  #release(): void {
    this.#window.size--;
    this.#giveSlots();
  }

  #giveSlots(): void {
    const waiting = this.#waiting;
    while (waiting.first !== undefined) {
      const { deadline, give } = waiting.get(waiting.first)!;
      if (!this.#hasSlotFor(deadline)) return;
      waiting.delete(waiting.first);
      this.#window.size++;
      give();
    }
    if (this.#window.size === 0) this.#window.reset();
  }
}

/**
 * Gives all connections without a valid login a small share of the node's time. They take short turns,
 * each followed by a break in proportion to its length. A turn includes the promise callbacks that it
 * causes, because handlers refuse most requests there.
 *
 * @module
 */

import { nextTick } from "node:process";
import { LIMITS } from "../base/limits.ts";
import {
  type PacedCall,
  type Pacer,
  type PacerClock,
  REAL_CLOCK,
} from "./request_pacer.ts";

const TURN_MS = 1;
/** A turn also seems long if the whole process was suspended. */
const BREAK_MS_MAX = 500;

export class StrangerPacer implements Pacer {
  readonly #clock: PacerClock;
  /** By connection, in the order of their turns. */
  readonly #waiting = new Map<object, Set<PacedCall>>();
  readonly #first = new Set<PacedCall>();
  #isScheduled = false;
  /** Breaks add up until they are long enough for a timer. */
  #owedMs = 0;

  constructor(clock: PacerClock = REAL_CLOCK) {
    this.#clock = clock;
  }

  /** All steps wait, and run after those of the connection's earlier calls. */
  run(call: PacedCall, connection: object): boolean {
    const calls = this.#waiting.get(connection) ?? new Set();
    this.#waiting.set(connection, calls.add(call));
    this.#schedule();
    return false;
  }

  /** Runs a call before those that were passed to {@linkcode run}. */
  runFirst(call: PacedCall): void {
    this.#first.add(call);
    this.#schedule();
  }

  remove(call: PacedCall, connection: object): void {
    this.#first.delete(call);
    const calls = this.#waiting.get(connection);
    calls?.delete(call);
    if (calls?.size === 0) this.#waiting.delete(connection);
  }

  get #hasWork(): boolean {
    return this.#first.size > 0 || this.#waiting.size > 0;
  }

  #schedule(): void {
    if (this.#isScheduled || !this.#hasWork && this.#owedMs < 1) return;
    this.#isScheduled = true;
    const breakMs = Math.floor(this.#owedMs);
    this.#owedMs -= breakMs;
    this.#clock.after(Math.min(breakMs, BREAK_MS_MAX), () => this.#turn());
  }

  #turn(): void {
    const startedMs = this.#clock.nowMs();
    const spentMs = () => this.#clock.nowMs() - startedMs;
    while (this.#hasWork && spentMs() < TURN_MS) this.#step();
    afterMicrotasks(() => {
      this.#owedMs += spentMs() * (100 / LIMITS.strangerTimePercent - 1);
      this.#isScheduled = false;
      this.#schedule();
    });
  }

  #step(): void {
    const [first] = this.#first;
    if (first !== undefined) {
      if (!first.step()) this.#first.delete(first);
      return;
    }
    const [connection, calls] = this.#waiting.entries().next().value!;
    this.#waiting.delete(connection);
    this.#waiting.set(connection, calls);
    const call = calls.values().next().value!;
    if (!call.step()) this.remove(call, connection);
  }
}

/** A tick that a microtask has scheduled runs once there are no more microtasks. */
function afterMicrotasks(callback: () => void): void {
  queueMicrotask(() => nextTick(callback));
}

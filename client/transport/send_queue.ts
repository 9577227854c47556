/**
 * The operations of a pipeline that wait to be sent, for the first time or again. New operations
 * wait in the pipeline's line (`line.ts`). Operations that return go ahead of that line.
 *
 * ```text
 *   push ─▶ in line ─▶ shift
 *            ▲   ▲ │
 *            │   │ └─ park ─▶ parked: until an earlier call on its key is sent or settled
 *            │   └─ unpark ◀──┘
 *            └─ resume ◀─ paused: until its next attempt is due ◀─ pause
 * ```
 *
 * An operation that has reached the front before may stay in the queue when it is aborted or times
 * out, because finding it would take a search. It is dropped when it reaches the front again.
 *
 * @module
 */

import type { Line } from "./line.ts";
import type { PendingOperation } from "./pending_operation.ts";

export class SendQueue {
  /** The operations that have never reached the front. */
  readonly #line: Line<PendingOperation>;
  readonly #onReady: () => void;
  /** Operations that must be sent again. They go before `#line`, the last one first. */
  #again: PendingOperation[] = [];
  /** Operations that were parked until just now. They go before `#again`, the last one first. */
  #unparked: PendingOperation[] = [];
  readonly #parked = new Set<PendingOperation>();
  #paused: PendingOperation[] = [];

  /** `onReady` is called when an operation has joined the line, and may be ready to be sent. */
  constructor(line: Line<PendingOperation>, onReady: () => void) {
    this.#line = line;
    this.#onReady = onReady;
  }

  /** The first operation in line. */
  get next(): PendingOperation | undefined {
    return this.#unparked.at(-1) ?? this.#again.at(-1) ?? this.#line.first;
  }

  /** The operations that are neither parked nor paused. Some may be settled. */
  get inLine(): PendingOperation[] {
    return [...this.#unparked, ...this.#again, ...this.#line.all];
  }

  /** The operations that have reached the front before. Some may be settled. */
  get aside(): PendingOperation[] {
    return [
      ...this.#parked,
      ...this.#unparked,
      ...this.#again,
      ...this.#paused,
    ];
  }

  get isEmpty(): boolean {
    return this.next === undefined && this.#parked.size === 0 &&
      this.#paused.length === 0;
  }

  /** The operation that has been parked for the longest time. */
  get firstParked(): PendingOperation | undefined {
    return this.#parked.size === 0
      ? undefined
      : this.#parked.values().next().value;
  }

  isParked(pending: PendingOperation | undefined): boolean {
    return pending !== undefined && this.#parked.has(pending);
  }

  /** Adds a new operation at the end of the line. */
  push(pending: PendingOperation): void {
    this.#line.join(pending);
    this.#onReady();
  }

  /** Puts operations that must be sent again at the front of the line, in the given order. */
  pushFront(operations: PendingOperation[]): void {
    if (operations.length === 0) return;
    this.#again = this.#again.concat(operations.reverse());
    this.#onReady();
  }

  /** Removes the {@linkcode next} operation, which is `pending`. */
  shift(pending: PendingOperation): void {
    if (!(this.#unparked.pop() ?? this.#again.pop())) this.#line.leave(pending);
  }

  /** Sets the {@linkcode next} operation aside, so that operations on other keys can pass it. */
  parkBehind(blocker: PendingOperation): void {
    const pending = this.next!;
    this.shift(pending);
    (blocker.parked ??= []).push(pending);
    this.#parked.add(pending);
  }

  /**
   * Returns the operations behind `blocker` to the line. Call it when `blocker` is sent or settled.
   */
  unparkBehind(blocker: PendingOperation): void {
    const { parked } = blocker;
    if (parked === null) return;
    blocker.parked = null;
    for (const pending of parked.reverse()) {
      this.#parked.delete(pending);
      this.#unparked.push(pending);
    }
    this.#onReady();
  }

  /** Call when an operation is settled. */
  remove(pending: PendingOperation): void {
    // An operation that was sent has left `#line` already.
    if (pending.attempts === 0) this.#line.leave(pending);
    if (this.#parked.size > 0) this.#parked.delete(pending);
    this.unparkBehind(pending);
  }

  /** Holds an operation that has left the queue until `retryAtMs`, by `performance.now()`. */
  pause(pending: PendingOperation, retryAtMs: number): void {
    pending.retryAtMs = retryAtMs;
    this.#paused.push(pending);
  }

  /** Puts the operations whose pause is over at the front of the line. */
  resume(nowMs: number): void {
    const due = this.#paused.filter(({ retryAtMs }) => retryAtMs <= nowMs);
    if (due.length === 0) return;
    this.#paused = this.#paused.filter(({ retryAtMs }) => retryAtMs > nowMs);
    this.pushFront(due.filter(isUnsettled));
  }

  /** Removes the settled operations in line, without waiting until they reach the front. */
  dropSettled(): void {
    this.#unparked = this.#unparked.filter(isUnsettled);
    this.#again = this.#again.filter(isUnsettled);
  }
}

function isUnsettled({ settled }: PendingOperation): boolean {
  return !settled;
}

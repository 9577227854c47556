/**
 * The operations of a pipeline that wait to be sent, for the first time or again.
 *
 * ```text
 *   push ─▶ in line ─▶ shift
 *            ▲   ▲ │
 *            │   │ └─ park ─▶ parked: until an earlier call on its key is sent or settled
 *            │   └─ unpark ◀──┘
 *            └─ resume ◀─ paused: until its next attempt is due ◀─ pause
 * ```
 *
 * An operation that is aborted or times out stays where it is, because finding it would take a
 * search. It is dropped when it reaches the front.
 *
 * @module
 */

import type { PendingOperation } from "./pending_operation.ts";

/** The array of the queue is shortened only after this many operations have left it. */
const COMPACTION_MIN = 1024;

export interface SendQueueOptions {
  /** Counts the memory of the operations that wait in all queues of a client. */
  readonly memory: { waitingBytes: number };
  /** Called when an operation has joined the line, and may be ready to be sent. */
  readonly onReady: () => void;
}

export class SendQueue {
  readonly #memory: { waitingBytes: number };
  readonly #onReady: () => void;
  /** The operations in line, from the index `#head` on. */
  #line: PendingOperation[] = [];
  #head = 0;
  /** Operations that were parked until just now. They go before `#line`, the last one first. */
  readonly #unparked: PendingOperation[] = [];
  readonly #parked = new Set<PendingOperation>();
  #paused: PendingOperation[] = [];

  constructor({ memory, onReady }: SendQueueOptions) {
    this.#memory = memory;
    this.#onReady = onReady;
  }

  /** The first operation in line. */
  get next(): PendingOperation | undefined {
    return this.#unparked.at(-1) ?? this.#line[this.#head];
  }

  /** The operations that are neither parked nor paused. Some may be settled. */
  get inLine(): PendingOperation[] {
    return [...this.#unparked, ...this.#line.slice(this.#head)];
  }

  /** All operations. Some may be settled. */
  get all(): PendingOperation[] {
    return [...this.#parked, ...this.inLine, ...this.#paused];
  }

  /** The number of operations. Some may be settled. */
  get size(): number {
    return this.#line.length - this.#head + this.#unparked.length +
      this.#parked.size + this.#paused.length;
  }

  get isEmpty(): boolean {
    return this.size === 0;
  }

  /** Adds a new operation at the end of the line. */
  push(pending: PendingOperation): void {
    this.#line.push(pending);
    this.#memory.waitingBytes += pending.bytes;
    this.#onReady();
  }

  /** Puts operations that must be sent again at the front of the line, in the given order. */
  pushFront(operations: readonly PendingOperation[]): void {
    if (operations.length === 0) return;
    this.#line = [...operations, ...this.#line.slice(this.#head)];
    this.#head = 0;
    for (const { bytes } of operations) this.#memory.waitingBytes += bytes;
    this.#onReady();
  }

  /** Removes the {@linkcode next} operation. */
  shift(): void {
    this.#memory.waitingBytes -= this.#takeNext().bytes;
  }

  /** Sets the {@linkcode next} operation aside, so that operations on other keys can pass it. */
  parkBehind(blocker: PendingOperation): void {
    const pending = this.#takeNext();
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

  /** Holds an operation that has left the queue until `retryAtMs`, by `performance.now()`. */
  pause(pending: PendingOperation, retryAtMs: number): void {
    pending.retryAtMs = retryAtMs;
    this.#paused.push(pending);
    this.#memory.waitingBytes += pending.bytes;
  }

  /** Puts the operations whose pause is over at the front of the line. */
  resume(nowMs: number): void {
    const due = this.#paused.filter(({ retryAtMs }) => retryAtMs <= nowMs);
    if (due.length === 0) return;
    this.#paused = this.#paused.filter(({ retryAtMs }) => retryAtMs > nowMs);
    for (const { bytes } of due) this.#memory.waitingBytes -= bytes;
    this.pushFront(due.filter(({ settled }) => !settled));
  }

  /**
   * Starts the timeouts of the new operations, which are at the end of the line. Returns the
   * earliest of their deadlines; Infinity if no operation is new.
   */
  startTimeouts(nowMs: number): number {
    let earliestMs = Infinity;
    for (let at = this.#line.length - 1; at >= this.#head; at--) {
      const pending = this.#line[at] as PendingOperation;
      if (pending.deadlineMs < Infinity) break;
      pending.startedMs = nowMs;
      pending.deadlineMs = nowMs + pending.timeoutMs;
      earliestMs = Math.min(earliestMs, pending.deadlineMs);
    }
    return earliestMs;
  }

  /** Frees the operations that have left the line. Call it after removing a batch of them. */
  compact(): void {
    const { length } = this.#line;
    const isWorthwhile = this.#head === length ||
      (this.#head > COMPACTION_MIN && this.#head > length / 2);
    if (!isWorthwhile) return;
    this.#line = this.#line.slice(this.#head);
    this.#head = 0;
  }

  /**
   * Removes the settled operations from the whole line, without waiting until they reach the front.
   */
  dropSettled(): void {
    const { inLine } = this;
    this.#unparked.length = 0;
    this.#line = inLine.filter(({ settled }) => !settled);
    this.#head = 0;
    for (const { settled, bytes } of inLine) {
      if (settled) this.#memory.waitingBytes -= bytes;
    }
  }

  #takeNext(): PendingOperation {
    return this.#unparked.pop() ?? this.#line[this.#head++]!;
  }
}

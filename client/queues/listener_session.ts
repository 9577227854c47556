/**
 * The messages that a queue's listener holds under one lease, from their arrival until the store
 * knows how they have ended. A listener begins a new session after it has lost its lease, or has
 * given back a suspect (`isolation.ts`).
 *
 * ```text
 *   receive ─▶ waiting ─▶ running ─▶ finishing ─▶ gone
 *                 ▲          │
 *                 └ refused ◀┘
 * ```
 *
 * @module
 */

import { delay } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { QUEUES_GET_MESSAGE } from "../../proto/generated/kvstore_client.ts";
import type { Key } from "../keys.ts";
import { randomLeaseId } from "../lease.ts";
import type { Requests } from "../requests.ts";
import { backoffMs } from "../transport/retry.ts";
import { DeliveryAges, TOLERANCE_MS } from "./delivery_ages.ts";
import { GiveUpError, RetryAfterError } from "./handler_errors.ts";
import {
  HandlerRun,
  type ResultEncoder,
  type RunContext,
} from "./handler_run.ts";
import { runIsolated } from "./isolation.ts";
import { type Finish, Finishes } from "./listener_finishes.ts";
import type { ListenerLease } from "./listener_lease.ts";
import { failuresOf, QueueMessage } from "./queue_message.ts";
import { RecentStarts } from "./recent_starts.ts";
import {
  type FailureKind,
  failureKindOf,
  RefusedMessages,
  TIMEOUTS_MAX,
} from "./refused_messages.ts";
import type { RunningHandlers } from "./running_handlers.ts";

/** The pause before a message runs again that has gone back to the store after a refusal. */
const REFUSAL_PAUSE_MS = 2000;

/** The program's handler, bound to one message. */
type Job = (context: RunContext) => unknown;

export interface SessionOptions {
  /** The path of the queue. */
  readonly queue: Key;
  /** Null if the queue has no schema for results. */
  readonly encodeResult: ResultEncoder | null;
  /** Checks a message against the queue's schema. The run begins only after this check. */
  readonly prepare: (message: QueueMessage) => Job | Promise<Job>;
  readonly running: RunningHandlers;
  /** As in `ListenOptions`. */
  readonly graceMs: number;
  /** Aborted when the program stops the listener. */
  readonly stopping: AbortSignal;
  /** Called when a message has begun to wait for a handler, or is no longer held. */
  readonly onChange: () => void;
  /** Called when a run that `startNext` has begun no longer takes a place of `concurrency`. */
  readonly onHandlerEnd: () => void;
  readonly onHandlerError: (error: unknown, message: QueueMessage) => void;
  /** Called when a call of the session itself has failed. */
  readonly onClusterError: (error: unknown) => void;
}

/** A message that the store has handed to this session. */
interface Held {
  readonly message: api.QueueMessage;
  /** By `performance.now()`. */
  readonly arrivedMs: number;
  /** Under a rate limit, the delivery allows only one start, and only while it is fresh. */
  readonly rateLimit: api.RateLimit | null;
  /** The latest run of the handler for the message; null before the first run. */
  run: HandlerRun | null;
}

export class ListenerSession {
  readonly leaseId = randomLeaseId();
  /** Null until the node has created the lease. */
  lease: ListenerLease | null = null;
  /** Aborted when the session takes no more messages. Its running handlers may still finish. */
  readonly closed = new AbortController();
  readonly #requests: Requests;
  readonly #options: SessionOptions;
  /** Aborted when the lease is lost or given up, so that other listeners get the held messages. */
  readonly #lost = new AbortController();
  /** The messages that have arrived and aren't finished, by their `delivery`. */
  readonly #held = new Map<number, Held>();
  /** The held messages whose handler hasn't started, such as the prefetched messages. */
  readonly #waiting: Held[] = [];
  /** The held messages that wait because the store has refused a call of their handler. */
  readonly #refused: RefusedMessages<Held>;
  readonly #finishes: Finishes;
  readonly #ages = new DeliveryAges();
  readonly #starts = new RecentStarts();
  /** The messages whose runs were cut short after the session closed. They go back at its end. */
  readonly #stoppedIds: string[] = [];

  constructor(requests: Requests, options: SessionOptions) {
    this.#requests = requests;
    this.#options = options;
    this.#refused = new RefusedMessages((held) => {
      this.#waiting.push(held);
      options.onChange();
    });
    this.#finishes = new Finishes(requests, {
      lost: this.#lost.signal,
      stopping: options.stopping,
      onError: options.onClusterError,
      onDone: (finish) => this.#forget(finish),
    });
  }

  get isLost(): boolean {
    return this.#lost.signal.aborted;
  }

  /** Why other listeners may have the messages of this session; null if they can't. */
  get doubt(): unknown {
    return this.isLost ? this.#lost.signal.reason : this.lease?.doubt ?? null;
  }

  get isEmpty(): boolean {
    return this.#held.size === 0;
  }

  /** True if {@linkcode startNext} has a message to start. */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0 && !this.closed.signal.aborted;
  }

  /** True if the message that {@linkcode startNext} would start is a suspect (`isolation.ts`). */
  get isNextSuspect(): boolean {
    return this.#waiting[0]?.message.crashes !== undefined;
  }

  /** After {@linkcode dropUnstarted}: the unfinished messages whose attempts count. */
  get startedIds(): string[] {
    return Array.from(this.#held.values(), ({ message }) => message.id)
      .concat(this.#stoppedIds);
  }

  /**
   * Call before a stream opens. Returns the function that takes the responses of that stream.
   *
   * A new stream repeats the messages that the session already holds. They are noted now, because a
   * handler may finish a message before its repetition arrives, and must not run again.
   */
  receiver(): (response: api.ListenResponse) => void {
    const known = new Set(this.#held.keys());
    const sentMs = performance.now();
    return ({ messages, nowMs: storeMs, rateLimit }) => {
      if (storeMs !== undefined) this.#ages.calibrate({ sentMs, storeMs });
      const arrivedMs = performance.now();
      for (const message of messages) {
        if (known.has(message.delivery)) continue;
        const held = { message, arrivedMs, rateLimit, run: null };
        this.#held.set(message.delivery, held);
        this.#waiting.push(held);
      }
      this.#options.onChange();
    };
  }

  /** Runs the handler for the first waiting message. `onHandlerEnd` follows exactly once. */
  startNext(nowMs: number): void {
    void this.#handle(this.#waiting.shift()!, nowMs);
  }

  /** Aborts the signals of the running handlers. The session keeps their messages. */
  interrupt(reason: unknown): void {
    for (const { run } of this.#held.values()) run?.interrupt(reason);
  }

  /** Gives up all messages, and stops renewing the lease. */
  lose(reason: unknown): void {
    this.closed.abort();
    this.#lost.abort(reason);
    this.lease?.close();
    this.interrupt(reason);
  }

  /** Forgets the messages for which no handler is running. Call it once the session is closed. */
  dropUnstarted(): void {
    const unstarted = [...this.#waiting.splice(0), ...this.#refused.close()];
    for (const { message } of unstarted) this.#held.delete(message.delivery);
  }

  async #handle(held: Held, nowMs: number): Promise<void> {
    const { queue, prepare, running, graceMs } = this.#options;
    const { onHandlerEnd, onHandlerError } = this.#options;
    const delivered = held.message;
    const { id, delivery, timeoutMs: timeLimitMs = 0, crashes } = delivered;
    const lease = this.leaseId;
    const name = { queue, lease, id, delivery };
    const waitedMs = Math.floor(Math.max(0, nowMs - held.arrivedMs)) ||
      undefined;
    const run = new HandlerRun(this.#requests, {
      name,
      holder: this,
      encodeResult: this.#options.encodeResult,
      waitedMs,
      hasKey: delivered.orderKey !== "",
      running,
      timeLimitMs,
      graceMs,
    });
    // The handler gets a copy of the value: it may change these bytes, and then run again.
    const value = new Uint8Array(delivered.value);
    const message = new QueueMessage(delivered, value);
    const { tracing } = this.#requests.connections;
    let isUnstarted = false;
    const start = async () => {
      const prepared = prepare(message);
      const job = prepared instanceof Promise ? await prepared : prepared;
      const timing = this.#admit(held, nowMs - held.arrivedMs);
      isUnstarted = timing !== "on time";
      if (!isUnstarted) await run.execute(job);
      // Without a pause, the message would go back and forth at the rate of commits.
      if (timing === "early") await delay(TOLERANCE_MS);
    };
    const execute = crashes === undefined
      ? start
      : () => runIsolated(crashes, start);
    let thrown: { error: unknown } | null = null;
    held.run = run;
    try {
      await (tracing?.process({ ...delivered, queue }, execute) ?? execute());
    } catch (error) {
      thrown = { error };
      if (!(error instanceof RetryAfterError)) onHandlerError(error, message);
    }
    const finish: Finish = {
      type: "finish",
      queue,
      lease,
      id,
      delivery,
      errors: [],
      waitedMs,
    };
    if (this.isLost) this.#end(held, null);
    else if (run.hasCompleted) this.#end(held, run.keepsKey ? finish : null);
    else if (isUnstarted) this.#end(held, { ...finish, isUnstarted });
    else if (thrown === null && !run.isInterrupted) this.#end(held, finish);
    else {
      const error = run.timeout ??
        (thrown ? thrown.error : "The handler's signal was aborted");
      void this.#fail(held, { run, finish, error });
    }
    onHandlerEnd();
  }

  /** The last check before a handler is called. Nothing may be awaited between the two. */
  #admit(
    { message, rateLimit }: Held,
    waitedMs: number,
  ): "early" | "on time" | "late" {
    if (this.closed.signal.aborted || this.doubt !== null) return "late";
    if (rateLimit === null) return "on time";
    const nowMs = performance.now();
    if (!this.#ages.admit(message, { nowMs, waitedMs })) return "late";
    const start = { startMs: nowMs, deliveredAtMs: message.deliveredAtMs ?? 0 };
    return this.#starts.admit(start, rateLimit) ? "on time" : "early";
  }

  /** Decides what follows a run that has thrown `error`, or has been interrupted. */
  async #fail(
    held: Held,
    { run, finish, error }: { run: HandlerRun; finish: Finish; error: unknown },
  ): Promise<void> {
    const kind = kindOfEnd(run, error);
    const failure = { ...finish, errors: failuresOf(error) };
    const { id, attempt } = held.message;
    // Only the store can give another place in a rate limit. And only the store knows whether a
    // message that keeps its key has succeeded, because it counts as running either way.
    const goesBack = held.rateLimit !== null ||
      run.keepsKey && run.mayHaveCompleted;
    const isExcused = goesBack && kind === "timeout"
      ? attempt <= TIMEOUTS_MAX
      : this.#refused.mayWait(held, kind);
    if (isExcused && this.closed.signal.aborted) {
      this.#stoppedIds.push(id);
      this.#end(held, null);
    } else if (isExcused && goesBack) {
      this.#end(held, { ...failure, retryAfterMs: REFUSAL_PAUSE_MS });
    } else if (isExcused) {
      const isHeld = !run.mayHaveCompleted || await this.#holds(held.message);
      if (!isHeld || !this.#refused.add(held, kind)) this.#end(held, null);
    } else if (error instanceof RetryAfterError) {
      this.#end(held, { ...failure, retryAfterMs: error.delayMs });
    } else if (error instanceof GiveUpError) {
      this.#end(held, { ...failure, giveUp: true });
    } else this.#end(held, failure);
  }

  /** Ends the work on a message. `finish` is null if the store needn't be told anything. */
  #end(held: Held, finish: Finish | null): void {
    this.#refused.end(held);
    if (finish === null) this.#forget(held.message);
    else this.#finishes.add(finish);
  }

  #forget(message: Pick<api.QueueMessage, "delivery">): void {
    this.#held.delete(message.delivery);
    this.#options.onChange();
  }

  /** Asks the store whether a delivery is still running. False once the session is lost. */
  async #holds({ id, delivery }: api.QueueMessage): Promise<boolean> {
    const { queue, onClusterError } = this.#options;
    const { signal } = this.#lost;
    const owner = this.#requests.ownerOf(queue);
    for (let attempts = 1; !signal.aborted; attempts++) {
      try {
        const { message } = await owner
          .call(QUEUES_GET_MESSAGE, { queue, id }, { signal });
        return message?.state === "running" && message.delivery === delivery;
      } catch (error) {
        if (!signal.aborted) onClusterError(error);
        await delay(backoffMs(attempts, { random: Math.random() }), signal);
      }
    }
    return false;
  }
}

/** Whose fault it is that a run hasn't succeeded. Only a fault always uses up a retry. */
function kindOfEnd(run: HandlerRun, error: unknown): FailureKind {
  if (run.timeout !== null) return "fault";
  // What a handler does after the listener has aborted its signal says nothing about the job.
  if (run.isInterrupted) return "refusal";
  const isVerdict = error instanceof GiveUpError ||
    error instanceof RetryAfterError;
  return isVerdict ? "fault" : failureKindOf(error);
}

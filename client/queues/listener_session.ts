/**
 * The messages that a queue's listener holds under one lease, from their arrival until the store
 * knows how they have ended. A message takes this way, with the job's `state` in parentheses:
 *
 * 1. It arrives on a stream (`receiver`), and becomes a {@linkcode HeldJob} in `waiting`
 *    (`unstarted`).
 * 2. When a credit is free, `handle` checks the message's schema, asks `#admit` whether the handler
 *    may still start, and runs the program's handler (`running`, at times `stalled`).
 * 3. `#conclude` decides what follows the run. Usually, the session sends the store a finish, which
 *    completes the message, fails it, or gives it back (`ended`). A `refused` job instead pauses in
 *    this session, and returns to step 2 through `waiting` or `retries`.
 * 4. When the store has the finish, the session forgets the message.
 *
 * The stream also says which messages are cancelled. Such a job skips to its finish, unless its
 * handler is running.
 *
 * When a shard splits, the sessions of its halves take over the messages, whichever of the four
 * steps these are in. So after an `await`, the code uses `held.session` instead of `this`.
 *
 * @module
 */

import { hasCode, unreachable } from "../../base/errors.ts";
import { isPromise } from "../../base/realms.ts";
import {
  after,
  clearTimeout,
  delay,
  performance,
} from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { QUEUES_GET_MESSAGE } from "../../proto/generated/kvstore_client.ts";
import { randomLeaseId } from "../keys/lease_calls.ts";
import type { Requests } from "../keys/requests.ts";
import { backoffMs } from "../transport/retry.ts";
import { DeliveryAges, TOLERANCE_MS } from "./delivery_ages.ts";
import { RetryAfterError } from "./handler_errors.ts";
import {
  type DeliveryName,
  HandlerRun,
  type InContext,
  type ResultEncoder,
  type RunContext,
  type StoreWaits,
} from "./handler_run.ts";
import { runIsolated } from "./isolation.ts";
import { fateOf, inspectable } from "./job_fate.ts";
import { JobCounts, type JobState } from "./job_state.ts";
import { type Finish, Finishes } from "./listener_finishes.ts";
import type { ListenerLease } from "./listener_lease.ts";
import type { ListenerRoute, MessageSource } from "./listener_route.ts";
import { failuresOf, QueueMessage } from "../operations/queue_message.ts";
import { ownCancels } from "../operations/own_cancels.ts";
import { StartsByTenant } from "./recent_starts.ts";
import {
  type FailureKind,
  RefusedMessages,
  takeFrom,
} from "./refused_messages.ts";
import type { RunningHandlers } from "./running_handlers.ts";

/** How long a handler stays free for the message that replaces a tenant's late message. */
const REPLACEMENT_MS_MAX = 250;

/** The program's handler, bound to one message. */
type BoundHandler = (context: RunContext) => unknown;

export interface SessionOptions {
  readonly route: ListenerRoute;
  /** Null if the queue has no schema for results. */
  readonly encodeResult: ResultEncoder | null;
  /** Checks a message against the queue's schema. The run begins only after this check. */
  readonly prepare: (
    message: QueueMessage,
  ) => BoundHandler | Promise<BoundHandler>;
  readonly inContext: InContext;
  readonly running: RunningHandlers;
  /** The counts of all sessions of the listener. */
  readonly totals: JobCounts;
  /** As in `ListenOptions`. */
  readonly graceMs: number;
  /** Aborted when the program stops the listener. */
  readonly stopping: AbortSignal;
  /** Called when a refused message may run again, and when a message is no longer held. */
  readonly onChange: () => void;
  /** Called once for each call of `handle`, when the run needs its credit no longer. */
  readonly onHandlerEnd: (held: HeldJob) => void;
  readonly onHandlerError: (error: unknown, message: QueueMessage) => void;
  /** Called when a call of the session itself has failed. */
  readonly onClusterError: (error: unknown) => void;
}

/** A job: a message that the store has handed to a listener, with its state in that listener. */
export class HeldJob {
  readonly message: api.QueueMessage;
  readonly source: MessageSource;
  /** By `performance.now()`. */
  readonly arrivedMs: number;
  /** Under a rate limit, the delivery allows only one start, and only while it is fresh. */
  readonly rateLimit: api.RateLimit | null;
  /** The latest run of the handler for the message; null before the first run. */
  run: HandlerRun | null = null;
  /** How the job has ended; null until the listener begins to tell the store. */
  finish: Finish | null = null;
  /** True once the store has said that the message is cancelled. */
  isCancelled = false;
  /** `ownCancels.count` when the message arrived, or when the store was last asked. */
  cancelsSeen = ownCancels.count;
  /** False if the store, when it was asked, didn't confirm that the job may start. */
  mayStart = true;
  #session: ListenerSession;
  #state: JobState = "unstarted";

  constructor(
    session: ListenerSession,
    delivery: Pick<HeldJob, "message" | "source" | "arrivedMs" | "rateLimit">,
  ) {
    this.#session = session;
    this.message = delivery.message;
    this.source = delivery.source;
    this.arrivedMs = delivery.arrivedMs;
    this.rateLimit = delivery.rateLimit;
  }

  /** A split can change the session during any `await`. */
  get session(): ListenerSession {
    return this.#session;
  }

  get state(): JobState {
    return this.#state;
  }

  /** True while the pool waits for the end of the job's handler. */
  get hasHandler(): boolean {
    return this.#state === "running" || this.#state === "stalled";
  }

  /** True if this process has cancelled a job, and the stream may not have said yet which. */
  get mayBeCancelled(): boolean {
    return this.cancelsSeen !== ownCancels.count;
  }

  get tenant(): string | undefined {
    return this.source.tenant;
  }

  /** Why another listener may have the message by now; null if none can. */
  get doubt(): unknown {
    return this.session.doubt;
  }

  /** Changes the job's state, and with it the counts by which the pool starts handlers. */
  moveTo(state: JobState): void {
    this.#session.counts.add(this, -1);
    this.#state = state;
    this.#session.counts.add(this, 1);
  }

  /** Makes the job count for another session, after a split. */
  transferTo(session: ListenerSession): void {
    this.#session.counts.add(this, -1);
    this.#session = session;
    session.counts.add(this, 1);
  }
}

/**
 * A session passes through these states in this order, and never goes back:
 *
 * - `open`: it takes messages, and their handlers may start.
 * - `closing`: no handler starts. The running handlers go on, and the store learns how they end.
 * - `lost`: its lease is lost or given up, so other listeners may have its messages. It reports
 *   nothing more to the store.
 */
export type SessionState = "open" | "closing" | "lost";

/**
 * Whether a handler may be called now. Unless it is on time, its message goes back to the store.
 *
 * - `early`: the start would exceed the queue's rate limit.
 * - `late`: the delivery is too old for that limit or is cancelled, or the session may start no
 *   handler any more.
 */
type Timing = "early" | "on time" | "late";

/** How the attempt to run a handler has ended. */
type RunEnd =
  /** The handler wasn't called. */
  | { readonly type: "unstarted" }
  | { readonly type: "returned" }
  /** The handler has thrown, or one of its commits, or the check of the message's schema. */
  | { readonly type: "threw"; readonly error: unknown };

const UNSTARTED: RunEnd = { type: "unstarted" };
const RETURNED: RunEnd = { type: "returned" };

export class ListenerSession {
  readonly route: ListenerRoute;
  readonly leaseId: bigint;
  readonly counts: JobCounts;
  /**
   * The pool's count of starts when it last started a job of this session. Among equally busy
   * sessions, the lowest turn gets the next credit (`shared_pool.ts`).
   */
  turn = 0;
  /** Null until the node has created the lease. */
  lease: ListenerLease | null = null;
  /** The held messages whose handler hasn't started, such as the prefetched messages. */
  readonly waiting: HeldJob[] = [];
  /**
   * In a listener for all tenants: the refused messages whose pause is over. They have their own
   * list, so that the pool can alternate between them and new messages.
   */
  readonly retries: HeldJob[] = [];
  readonly #requests: Requests;
  readonly #options: SessionOptions;
  /** Aborted when the session is no longer `open`. */
  readonly #closed = new AbortController();
  /** Aborted when the session is `lost`. */
  readonly #lost = new AbortController();
  /** The messages that have arrived and aren't finished, by their `delivery`. */
  readonly #held = new Map<number, HeldJob>();
  /**
   * The held messages that wait because the store has refused a call of their handler. Each tenant
   * has its own pauses, or a brief refusal would wait behind the lasting refusals of other tenants.
   */
  readonly #refused = new Map<string | undefined, RefusedMessages<HeldJob>>();
  readonly #finishes: Finishes;
  readonly #ages = new DeliveryAges();
  readonly #starts: StartsByTenant;
  /**
   * The messages whose runs ended after the session closed. If the finish of such a run
   * doesn't arrive, the store must still count the run as an attempt, and against the rate limit.
   */
  readonly #stoppedDeliveries: number[] = [];
  /** The functions to call when the next response arrives. */
  readonly #onArrival = new Set<() => void>();

  /**
   * `parent` is the session of a shard that has split, if this session is for one of its halves.
   */
  constructor(
    requests: Requests,
    { parent, ...options }: SessionOptions & { parent?: ListenerSession },
  ) {
    this.#requests = requests;
    this.#options = options;
    this.route = options.route;
    this.counts = new JobCounts(options.totals);
    this.leaseId = parent?.leaseId ?? randomLeaseId();
    this.#starts = parent ? parent.#starts : new StartsByTenant();
    this.#finishes = new Finishes(requests, {
      lost: this.#lost.signal,
      stopping: options.stopping,
      onError: options.onClusterError,
      onDone: (finish) => this.#forget(finish),
    });
  }

  get state(): SessionState {
    if (!this.#closed.signal.aborted) return "open";
    return this.#lost.signal.aborted ? "lost" : "closing";
  }

  /** Aborted when the session is no longer `open`. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /**
   * Why other listeners may have the messages of this session; null if they can't. No handler
   * starts meanwhile.
   */
  get doubt(): unknown {
    if (this.state === "lost") return this.#lost.signal.reason;
    return this.lease?.doubt ?? null;
  }

  get isEmpty(): boolean {
    return this.#held.size === 0;
  }

  /** The messages that have arrived and aren't finished. */
  get jobs(): Iterable<HeldJob> {
    return this.#held.values();
  }

  /** The finish that has waited longest for the store; undefined if no finish waits. */
  get oldestFinish(): Finish | undefined {
    return this.#finishes.oldest;
  }

  /** True if a message of `waiting` may start. */
  get hasWaiting(): boolean {
    return this.waiting.length > 0 && this.state === "open";
  }

  /**
   * True if the next message is a suspect, and the store would blame it for a crash even before its
   * handler starts. On a shared route, the store blames a suspect only after `#reportStart`.
   */
  get isNextBlamable(): boolean {
    return !this.route.isShared &&
      this.waiting[0]?.message.crashes !== undefined;
  }

  /**
   * The deliveries whose handlers have started, and whose finishes the store may lack. When the
   * listener leaves, the store counts an attempt only for these. Call {@linkcode dropUnstarted}
   * first.
   */
  get startedDeliveries(): number[] {
    return [...this.#held.keys(), ...this.#stoppedDeliveries];
  }

  /** True until the store knows how the message has ended, or the session has given it up. */
  has({ message }: HeldJob): boolean {
    return this.#held.has(message.delivery);
  }

  /**
   * Ends this session after a split, and returns the sessions that have its messages now. They are
   * open, and have no `lease` yet.
   */
  divide(routes: readonly ListenerRoute[]): ListenerSession[] {
    const halves = routes.map((route) =>
      new ListenerSession(this.#requests, {
        ...this.#options,
        route,
        parent: this,
      })
    );
    const unstarted = new Set(this.#takeUnstarted());
    for (const [delivery, held] of this.#held) {
      const half = halves.find(({ route }) => route.covers(held.source.queue))!;
      held.transferTo(half);
      half.#held.set(delivery, held);
      if (unstarted.has(held)) {
        (held.state === "refused" ? half.retries : half.waiting).push(held);
      }
      // This session may have sent the finish already. If both arrive, the store refuses the later.
      if (held.finish !== null) half.#finishes.add(held.finish);
    }
    this.#held.clear();
    this.lose(new Error("The shard was split"));
    return halves;
  }

  /**
   * Call before a stream opens. Returns the function that takes the responses of that stream.
   *
   * A new stream repeats the messages that the session already holds. The function skips each
   * message that was held when the stream opened. If it looked only at the messages that are held
   * when the repetition arrives, a job could run twice:
   *
   * 1. The stream breaks while a handler runs. The store repeats its message on the new stream.
   * 2. The handler ends, the store gets the finish, and the session forgets the message.
   * 3. The repetition arrives, and looks like a new message.
   */
  receiver(): (response: api.ListenResponse) => void {
    const known = new Set(this.#held.keys());
    const sentMs = performance.now();
    return (response) => {
      const { messages, origins, nowMs: storeMs } = response;
      if (storeMs !== undefined) this.#ages.calibrate({ sentMs, storeMs });
      const arrivedMs = performance.now();
      for (const [at, message] of messages.entries()) {
        if (known.has(message.delivery)) continue;
        const source = this.route.sourceOf(origins[at]);
        const { rateLimit } = origins[at] ?? response;
        const held = new HeldJob(this, {
          message,
          source,
          arrivedMs,
          rateLimit,
        });
        this.#held.set(message.delivery, held);
        this.waiting.push(held);
        if (message.isCancelled) this.#cancel(held);
      }
      for (const delivery of response.cancelled) {
        const held = this.#held.get(delivery);
        if (held?.isCancelled === false) this.#cancel(held);
      }
      for (const wake of this.#onArrival) wake();
    };
  }

  /** Ends a cancelled job that waits for a run, or aborts the signal of its handler. */
  #cancel(held: HeldJob): void {
    held.isCancelled = true;
    held.run?.cancel();
    const wasWaiting = takeFrom(this.waiting, held) ||
      takeFrom(this.retries, held) ||
      this.#refused.get(held.tenant)?.take(held);
    if (wasWaiting) this.giveBack(held);
  }

  /**
   * Returns a message to the store, as if it had never been delivered. The caller must have removed
   * it from `waiting`.
   */
  giveBack(held: HeldJob): void {
    this.#end(held, { ...this.#finishOf(held), isUnstarted: true });
  }

  /** Tells the program that a call for this session has failed. */
  report(error: unknown): void {
    this.#options.onClusterError(error);
  }

  /** Aborts the signals of the running handlers. The session keeps their messages. */
  interrupt(reason: unknown): void {
    for (const { run } of this.#held.values()) run?.interrupt(reason);
  }

  /** Takes no more messages, and starts no more handlers. Running handlers may still finish. */
  close(): void {
    this.#closed.abort();
  }

  /** Gives up all messages, and stops renewing the lease. */
  lose(reason: unknown): void {
    this.close();
    this.#lost.abort(reason);
    this.lease?.close();
    this.interrupt(reason);
  }

  /** Forgets the messages for which no handler is running. Call it once the session is closed. */
  dropUnstarted(): void {
    for (const held of this.#takeUnstarted()) {
      this.#held.delete(held.message.delivery);
      held.moveTo("ended");
    }
  }

  /** Removes the jobs that wait for their first run or for another run, and returns them. */
  #takeUnstarted(): HeldJob[] {
    const refused = [...this.#refused.values()].flatMap((messages) =>
      messages.close()
    );
    return [...this.waiting.splice(0), ...this.retries.splice(0), ...refused];
  }

  /** Runs the handler for a job that the pool has taken from `waiting` or `retries` at `nowMs`. */
  async handle(
    held: HeldJob,
    { nowMs, waits }: { nowMs: number; waits?: StoreWaits },
  ): Promise<void> {
    const { prepare, inContext, running, graceMs } = this.#options;
    const { onHandlerEnd, onHandlerError } = this.#options;
    const { message: delivered, source: { queue, requests, tenant } } = held;
    const { id, delivery, timeoutMs: timeLimitMs = 0, crashes } = delivered;
    const lease = this.leaseId;
    const name = { queue, lease, id, delivery };
    const waitedMs = Math.floor(Math.max(0, nowMs - held.arrivedMs)) ||
      undefined;
    const run = new HandlerRun(requests, {
      name,
      holder: held,
      encodeResult: this.#options.encodeResult,
      waitedMs,
      hasKey: delivered.orderingKey !== "",
      inContext,
      running,
      timeLimitMs,
      graceMs,
      waits,
    });
    // The handler gets a copy of the value: it may change these bytes, and then run again.
    const value = new Uint8Array(delivered.value);
    const message = new QueueMessage(delivered, { value, tenant });
    const { tracing } = this.#requests.connections;
    let end = RETURNED;
    const start = async () => {
      if (crashes !== undefined && this.route.isShared) {
        if (!await this.#reportStart(name)) end = UNSTARTED;
        if (end.type === "unstarted") return;
      }
      const prepared = prepare(message);
      const handler = isPromise(prepared) ? await prepared : prepared;
      if (held.mayBeCancelled) await held.session.#confirm(held, waits);
      const timing = held.session.#admit(held, nowMs - held.arrivedMs);
      if (timing === "on time") await run.execute(handler);
      else end = UNSTARTED;
      // Without a pause, the message would go back and forth at the rate of commits.
      if (timing === "early") await delay(TOLERANCE_MS);
    };
    // Only a suspect has `crashes`.
    const execute = crashes === undefined
      ? start
      : () => runIsolated(crashes, start);
    held.run = run;
    try {
      try {
        // The tracer comes second, because it adds the job's span to the async context.
        await inContext(() =>
          tracing?.process({ ...delivered, queue }, execute) ?? execute()
        );
      } catch (thrown) {
        const error = inspectable(thrown);
        // If the tracer throws after `start` has given up the job, the job keeps its retries.
        if (end.type !== "unstarted") end = { type: "threw", error };
        const isExpected = error instanceof RetryAfterError || held.isCancelled;
        if (!isExpected) onHandlerError(error, message);
      }
      held.session.#conclude(held, { run, end, waitedMs });
      if (end.type === "unstarted" && this.route.isShared) {
        await held.session.#keepTurn();
      }
    } finally {
      // Whatever has gone wrong, the job must not keep its credit.
      onHandlerEnd(held);
    }
  }

  /**
   * Tells the store that a crash from now on counts against a suspect. False if that has failed.
   */
  async #reportStart(name: DeliveryName): Promise<boolean> {
    try {
      await this.#requests.changeQueue(name.queue, {
        change: { type: "report", ...name },
      });
      return true;
    } catch (error) {
      if (!hasCode(error, "MESSAGE_NOT_HELD", "CANCELLED")) {
        this.#options.onClusterError(error);
      }
      return false;
    }
  }

  /** Asks the store whether a job may start. It may not if it is cancelled, or the call fails. */
  async #confirm(held: HeldJob, waits?: StoreWaits): Promise<void> {
    const { message: { id, delivery }, source: { queue } } = held;
    const signal = this.closed;
    held.cancelsSeen = ownCancels.count;
    try {
      const call = this.#requests.ownerOf(queue)
        .call(QUEUES_GET_MESSAGE, { queue, id }, { signal });
      const { message } = await (waits?.observe(call) ?? call);
      held.mayStart = message?.delivery === delivery && !message.isCancelled;
    } catch (error) {
      if (!signal.aborted) this.#options.onClusterError(error);
      held.mayStart = false;
    }
  }

  /**
   * After a message has gone back unstarted, keeps its credit for a moment, until the next message
   * of this shard arrives. Otherwise, a tenant with a rate limit could starve:
   *
   * 1. The tenant's message waits while a job of another shard has the only credit.
   * 2. That job ends. The message is too old for its rate limit by now, and goes back to the store.
   * 3. The next job of the other shard takes the credit.
   * 4. The store delivers the message again, and it waits as in step 1.
   */
  async #keepTurn(): Promise<void> {
    this.turn = 0; // Puts this session ahead of all equally busy sessions.
    if (this.hasWaiting || this.state !== "open") return;
    await new Promise<void>((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        this.#onArrival.delete(wake);
        resolve();
      };
      const timer = after(REPLACEMENT_MS_MAX, wake);
      this.#onArrival.add(wake);
    });
  }

  /**
   * Decides what follows a run. The first rule that applies wins:
   *
   * 1. The session is lost: the store is told nothing.
   * 2. A commit of the handler has completed the message: the store gets a finish only if it must
   *    learn that the message's ordering key is free now.
   * 3. The handler wasn't called: the message is given back.
   * 4. The handler has returned, and wasn't interrupted: the message is completed. An interrupted
   *    handler may have returned without doing its work. A cancelled message gets the same finish,
   *    which removes it.
   * 5. Otherwise, the run has failed, and `job_fate.ts` decides.
   */
  #conclude(
    held: HeldJob,
    { run, end, waitedMs }: {
      run: HandlerRun;
      end: RunEnd;
      waitedMs: number | undefined;
    },
  ): void {
    if (this.state === "lost") return this.#end(held, null);
    const finish = this.#finishOf(held, waitedMs);
    if (run.hasCompleted) return this.#end(held, run.keepsKey ? finish : null);
    if (end.type === "unstarted") {
      return this.#end(held, { ...finish, isUnstarted: true });
    }
    if (held.isCancelled || (end.type === "returned" && !run.isInterrupted)) {
      return this.#end(held, finish);
    }
    const error = run.timeout ??
      (end.type === "threw" ? end.error : "The handler's signal was aborted");
    this.#fail(held, { run, finish, error });
  }

  /** The finish that completes a message. Other finishes add fields to it. */
  #finishOf(
    { source: { queue }, message: { id, delivery } }: HeldJob,
    waitedMs?: number,
  ): Finish {
    return {
      type: "finish",
      queue,
      lease: this.leaseId,
      id,
      delivery,
      errors: [],
      waitedMs,
    };
  }

  /**
   * The last check before a handler is called. A start that is on time counts against the rate
   * limit from now on, so call the handler without an `await` in between.
   */
  #admit(
    { message, source, rateLimit, isCancelled, mayStart }: HeldJob,
    waitedMs: number,
  ): Timing {
    if (this.state !== "open" || this.doubt !== null) return "late";
    if (isCancelled || !mayStart) return "late";
    if (rateLimit === null) return "on time";
    const nowMs = performance.now();
    const tenant = source.tenant ?? "";
    const { deliveredAtMs = 0 } = message;
    const delivery = { id: `${tenant}/${message.id}`, deliveredAtMs };
    if (!this.#ages.admit(delivery, { nowMs, waitedMs })) return "late";
    const start = { startMs: nowMs, deliveredAtMs };
    return this.#starts.of(tenant).admit(start, rateLimit)
      ? "on time"
      : "early";
  }

  /** Carries out the fate of a job whose run has thrown `error`, or has been interrupted. */
  #fail(
    held: HeldJob,
    { run, finish, error }: { run: HandlerRun; finish: Finish; error: unknown },
  ): void {
    const { attempt, crashes } = held.message;
    const fate = fateOf({
      error,
      run,
      attempt,
      timeouts: this.#refused.get(held.tenant)?.timeoutsOf(held) ?? 0,
      hasRateLimit: held.rateLimit !== null,
      isTenantsSuspect: this.route.isShared && crashes !== undefined,
      isSessionOpen: this.state === "open",
    });
    const failure = { ...finish, errors: failuresOf(error) };
    switch (fate.type) {
      case "fail":
        return this.#end(held, failure);
      case "giveUp":
        return this.#end(held, { ...failure, giveUp: true });
      case "retryAfter":
        return this.#end(held, { ...failure, retryAfterMs: fate.delayMs });
      case "wait":
        held.moveTo("refused");
        return this.#keepForRetry(held, fate.kind);
      case "askThenWait":
        held.moveTo("refused");
        return void this.#keepIfRunning(held, fate.kind);
      case "drop":
        return this.#end(held, null);
      default:
        unreachable(fate);
    }
  }

  /** Lets a refused job wait for its next run. A closed session drops the job instead. */
  #keepForRetry(held: HeldJob, kind: FailureKind): void {
    if (held.isCancelled) return this.#end(held, this.#finishOf(held));
    const isKept = this.state === "open" &&
      this.#refusedOf(held).add(held, kind);
    if (!isKept) this.#end(held, null);
  }

  /**
   * Like `#keepForRetry`, but first asks the store whether the message still runs. Otherwise, a
   * completed job could run again:
   *
   * 1. The handler commits a transaction that completes its message.
   * 2. The store applies the transaction, but the response is lost.
   * 3. The commit throws, and so the handler fails.
   */
  async #keepIfRunning(held: HeldJob, kind: FailureKind): Promise<void> {
    if (await this.#isStillRunning(held)) {
      held.session.#keepForRetry(held, kind);
    } else held.session.#end(held, null);
  }

  /** The refused jobs of this job's tenant. Creates the list if the tenant has none. */
  #refusedOf({ source: { tenant } }: HeldJob): RefusedMessages<HeldJob> {
    const refused = this.#refused.get(tenant) ??
      new RefusedMessages<HeldJob>((held) => {
        (this.route.isShared ? this.retries : this.waiting).push(held);
        this.#options.onChange();
      });
    this.#refused.set(tenant, refused);
    return refused;
  }

  /** Ends the work on a message. `finish` is null if the store needn't be told anything. */
  #end(held: HeldJob, finish: Finish | null): void {
    const refused = this.#refused.get(held.source.tenant);
    // A job with a handler keeps its credit until the pool releases it.
    if (!held.hasHandler) held.moveTo("ended");
    refused?.end(held);
    if (refused?.isEmpty) this.#refused.delete(held.source.tenant);
    held.finish = finish;
    if (finish === null) this.#forget(held.message);
    else this.#finishes.add(finish);
  }

  /** Lets go of a message, once there is nothing more to tell the store about it. */
  #forget({ delivery }: Pick<api.QueueMessage, "delivery">): void {
    const held = this.#held.get(delivery);
    if (held === undefined) return;
    if (this.state !== "open" && !held.finish?.isUnstarted) {
      this.#stoppedDeliveries.push(delivery);
    }
    this.#held.delete(delivery);
    this.#options.onChange();
  }

  /** Asks the store whether a delivery is still running. False once the session is lost. */
  async #isStillRunning(held: HeldJob): Promise<boolean> {
    const { message: { id, delivery }, source: { queue } } = held;
    const { onClusterError } = this.#options;
    const owner = this.#requests.ownerOf(queue);
    for (let attempts = 1; held.session.state !== "lost"; attempts++) {
      const { signal } = held.session.#lost;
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

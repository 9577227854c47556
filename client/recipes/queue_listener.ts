/**
 * Runs a handler for the messages that the store hands to a listener: see the service `Queues` in
 * `proto/kvstore.proto`.
 *
 * The messages that a listener is handling are tied to its lease, so other listeners get them if
 * its program dies. While no messages come, the listener gives up its lease and waits without a
 * lease, so that an idle queue causes no writes.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { encode } from "../../base/protobuf.ts";
import { after, delay, TIMER_MS_MAX } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  QUEUES_GET_MESSAGE,
  QUEUES_LISTEN,
  readListenResponse,
} from "../../proto/generated/kvstore_client.ts";
import {
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "../arguments.ts";
import {
  type CallLimits,
  cannotReach,
  noResponse,
} from "../transport/channel.ts";
import { Deadline } from "../transport/deadline.ts";
import type { Endpoint } from "../transport/endpoints.ts";
import { backoffMs, isOutage } from "../transport/retry.ts";
import { emitWarning, holderName, inspect } from "../transport/runtime.ts";
import { KeyValue } from "../key_value.ts";
import type { Key } from "../keys.ts";
import { Lease, randomLeaseId } from "../lease.ts";
import { responseReader, toInt32 } from "../transport/messages.ts";
import { Atomic } from "../operation.ts";
import type { Requests } from "../requests.ts";
import { transaction, type TxFunction } from "../transaction.ts";
import { Condition } from "../condition.ts";
import { HandlerCommits } from "./handler_commits.ts";
import { failuresOf, QueueMessage } from "./queue_message.ts";
import {
  type FailureKind,
  failureKindOf,
  RefusedMessages,
} from "./refused_messages.ts";

/** The second argument of a handler. */
export interface MessageContext {
  /** Aborted when the listener has lost the message, which another handler then gets. */
  readonly signal: AbortSignal;
  /**
   * Begins a transaction like `Client.atomic`, whose commit also completes the message. So its
   * writes happen exactly once. If a check fails, the handler keeps the message, and can begin
   * another transaction. The commit throws MESSAGE_NOT_HELD if the message is lost, or completed
   * already.
   */
  readonly atomic: () => Atomic<CallOptions>;
  /**
   * Like `Client.transaction`. If the function writes, the commit also completes the message, and
   * throws like `atomic`.
   */
  readonly transaction: <Result>(
    run: TxFunction<Result>,
    options?: CallOptions,
  ) => Promise<Result>;
}

/**
 * Handles one message. If it throws or rejects, the message is retried. That uses up no retry if
 * the error, or its `cause`, is a refusal by the store, such as QUOTA_EXCEEDED, DISK_FULL or
 * NO_LEADER. `data` is the output that the queue's schema had at the enqueue; without a schema, it
 * is the bytes.
 */
export type MessageHandler<Data = Uint8Array> = (
  message: QueueMessage & { readonly data: Data },
  context: MessageContext,
) => unknown;

/** Options of {@linkcode Queue.listen}. */
export interface ListenOptions {
  /** How many handlers of this listener run at the same time. Default: 1; at most 10,000. */
  readonly concurrency?: number;
  /**
   * Milliseconds after which other listeners get the messages of this listener, if its program
   * crashes, is cut off or blocks its event loop. Default: 10,000; at least 1000.
   */
  readonly leaseTtlMs?: number;
  /**
   * Called with each error of a handler and its message, and with errors of the cluster, after
   * which the listener tries again. Only DATABASE_REPLACED is final: the listener reports it once,
   * aborts the signals of its handlers, and ends. Default: a warning of the process.
   */
  readonly onError?: (error: unknown, message?: QueueMessage) => void;
  /**
   * Ends the wait for the start, with the signal's reason. A listener that has started ends with
   * `stop`.
   */
  readonly signal?: AbortSignal | undefined;
}

/** @internal */
export const LISTEN_OPTIONS = {
  concurrency: "count",
  leaseTtlMs: "count",
  onError: "callback",
  signal: "signal",
} as const satisfies OptionKinds<ListenOptions>;

type Options = ListenOptions & {
  /** The path of the queue. */
  readonly queue: Key;
  readonly handler: (message: QueueMessage, context: MessageContext) => unknown;
};

const LEASE_TTL_MS = 10_000;
/** After its timeout, `stop` waits this long for the cluster to take the messages back. */
const STOP_GRACE_MS = 250;

/**
 * The state of a listener for the lifetime of one lease. The listener begins a new session after it
 * has been idle, or has lost its lease.
 */
class ListenerSession {
  readonly leaseId = randomLeaseId();
  /** Null until the node has created the lease. */
  lease: Lease | null = null;
  /** Aborted when the session takes no more messages. Its running handlers may still finish. */
  readonly closed = new AbortController();
  /**
   * Aborted when the lease is lost or given up, so that other listeners may get the held messages.
   */
  readonly lost = new AbortController();
  /** The messages that have arrived and aren't finished, by {@linkcode deliveryOf}. */
  readonly held = new Map<string, api.QueueMessage>();
  /**
   * The held messages whose handler hasn't started. They wait while `concurrency` is used up by
   * handlers that are still running although their messages are lost or completed.
   */
  readonly waiting: api.QueueMessage[] = [];
  /**
   * Set by a timer twice per TTL of the lease, and cleared when a message arrives. If the timer
   * finds it still set, and no message is held, the session closes.
   */
  isIdle = false;
  /** The held messages that wait because the store has refused a call of their handler. */
  readonly refused: RefusedMessages<api.QueueMessage>;

  /** `onWaiting` is called when a refused message has returned to `waiting`. */
  constructor(onWaiting: () => void) {
    this.refused = new RefusedMessages((message) => {
      this.waiting.push(message);
      onWaiting();
    });
  }
}

/** Receives messages until it is stopped. {@linkcode Queue.listen} starts one. */
export class QueueListener implements AsyncDisposable {
  readonly #requests: Requests;
  readonly #options: Required<Omit<Options, "signal">>;
  /**
   * Resolves `start`, and becomes null, when the first stream is open. Until then, an error ends
   * the listener instead of causing a retry.
   */
  #starting: PromiseWithResolvers<void> | null = Promise.withResolvers();
  readonly #stopping = new AbortController();
  readonly #finished: Promise<void>;
  #session = new ListenerSession(() => this.#dispatch());
  /** The number of running handlers, including the handlers of earlier sessions. */
  #handlers = 0;
  /** True once the timeout of `stop` has passed. */
  #isOverdue = false;
  /** True once the listener has reported that its database was replaced. */
  #isReplaced = false;
  readonly #state = new Condition();

  private constructor(requests: Requests, options: Options) {
    const { concurrency = 1, leaseTtlMs = LEASE_TTL_MS, onError = warn } =
      options;
    this.#requests = requests;
    this.#options = { ...options, concurrency, leaseTtlMs, onError };
    this.#finished = this.#run();
  }

  /**
   * Use {@linkcode Queue.listen}.
   *
   * @internal
   */
  static async start(
    requests: Requests,
    options: Options,
  ): Promise<QueueListener> {
    options.signal?.throwIfAborted();
    const listener = new QueueListener(requests, options);
    const { signal, leaseTtlMs: timeoutMs = LEASE_TTL_MS } = options;
    await new Deadline({ timeoutMs, signal }).wait(
      listener.#starting!.promise,
      "The listener did not start",
    ).catch((error) => {
      void listener.stop();
      throw error;
    });
    return listener;
  }

  /**
   * Takes no more messages, and waits for the running handlers. After `timeoutMs`, it aborts their
   * signals instead, and other listeners get their messages; it then returns within 250 ms, even
   * without a cluster. By default, there is no timeout. A handler must not await it. Call it before
   * you close the client, which doesn't wait for handlers.
   */
  async stop(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    checkOptions(options, { timeoutMs: "duration" });
    const { timeoutMs = Infinity } = options;
    this.#stopping.abort();
    this.#session.closed.abort();
    this.#state.notify();
    const late = Promise.withResolvers<void>();
    const timers = [
      after(timeoutMs, () => {
        this.#isOverdue = true;
        this.#lose(this.#session, new Error("The listener was stopped"));
      }),
      after(timeoutMs + STOP_GRACE_MS, late.resolve),
    ];
    await Promise.race([this.#finished, late.promise]);
    for (const timer of timers) clearTimeout(timer);
  }

  /** Calls {@linkcode QueueListener.stop}, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopping;
    const { concurrency, leaseTtlMs } = this.#options;
    while (!signal.aborted) {
      const session = this.#session;
      const idleTimer = setInterval(() => {
        if (session.isIdle && session.held.size === 0) session.closed.abort();
        session.isIdle = true;
      }, Math.min(leaseTtlMs / 2, TIMER_MS_MAX));
      await this.#listen(session);
      clearInterval(idleTimer);
      await this.#leave(session);
      this.#session = new ListenerSession(() => this.#dispatch());
      await this.#state.until(() =>
        this.#handlers < concurrency || signal.aborted
      );
      await this.#listen(null);
    }
    await this.#state.until(() => this.#handlers === 0 || this.#isOverdue);
  }

  /**
   * Keeps a stream open until the session is closed. Without a session, it waits until a message is
   * ready.
   */
  async #listen(session: ListenerSession | null): Promise<void> {
    const { signal } = session?.closed ?? this.#stopping;
    const { endpoints } = this.#requests.shardOf(this.#options.queue);
    for (let attempts = 1; !signal.aborted; attempts++) {
      try {
        return await endpoints.retry(
          (endpoint, attempt) =>
            this.#stream(endpoint, { ...attempt, session }),
          { timeoutMs: Infinity, signal },
        );
      } catch (error) {
        if (signal.aborted) return;
        this.#starting?.reject(error);
        // CANCELLED means that the client is closed.
        if (this.#starting || hasCode(error, "CANCELLED")) {
          return this.#stopping.abort();
        }
        if (session && hasCode(error, "LEASE_NOT_FOUND")) {
          return this.#lose(session, error);
        }
        this.#onClusterError(error);
        await delay(backoffMs(attempts, { random: Math.random() }), signal);
      }
    }
  }

  /** One call of `Listen`, which must open within `timeoutMs`. */
  #stream(
    endpoint: Endpoint,
    { session, signal, timeoutMs }: CallLimits & {
      session: ListenerSession | null;
    },
  ): Promise<void> {
    const { queue, concurrency, leaseTtlMs: ttlMs } = this.#options;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const sentMs = performance.now();
    // A new stream repeats the messages that the session already holds. They are noted now, because
    // a handler may finish a message before its repetition arrives, and must not run again.
    const known = new Set(session?.held.keys());
    const call = endpoint.open(QUEUES_LISTEN, {
      onMessage: (bytes) => {
        clearTimeout(timer);
        if (session === null) return;
        if (session.lease === null) this.#begin(session, sentMs);
        try {
          for (
            const message of readListenResponse(responseReader(bytes)).messages
          ) {
            if (known.has(deliveryOf(message))) continue;
            session.held.set(deliveryOf(message), message);
            session.waiting.push(message);
            session.isIdle = false;
          }
          this.#dispatch();
        } catch (error) {
          if (!(error instanceof DkvError)) throw error;
          call.fail(error);
        }
      },
      onEnd: (error) => {
        clearTimeout(timer);
        if (error === null && session === null) resolve();
        else reject(error ?? cannotReach(endpoint.address, "the stream ended"));
      },
    }, { signal });
    const timer = after(
      Math.min(timeoutMs ?? ttlMs, ttlMs),
      () => call.fail(noResponse(endpoint.address)),
    );
    call.send(encode(QUEUES_LISTEN.writeRequest, {
      queue,
      lease: session?.leaseId ?? 0n,
      ttlMs: session?.lease === null ? ttlMs : 0,
      concurrency: toInt32(concurrency),
      holder: holderName(),
    }));
    call.end();
    return promise;
  }

  /** Starts to renew the lease that the node has created for a session. */
  #begin(session: ListenerSession, sentMs: number): void {
    const { queue, leaseTtlMs: ttlMs } = this.#options;
    const requests = this.#requests.beside(queue);
    const granted = { id: session.leaseId, ttlMs, sentMs };
    session.lease = new Lease(
      new KeyValue(requests),
      granted,
      requests.connections,
    );
    const { signal } = session.lease;
    signal.addEventListener("abort", () => this.#lose(session, signal.reason));
    this.#starting?.resolve();
    this.#starting = null;
  }

  #lose(session: ListenerSession, reason: unknown): void {
    // A lease whose database was replaced ends with LEASE_NOT_FOUND, and names the cause.
    const cause = reason instanceof DkvError ? reason.cause ?? reason : reason;
    if (hasCode(cause, "DATABASE_REPLACED")) this.#endAsReplaced(cause);
    const isNews = !session.lost.signal.aborted;
    if (isNews && hasCode(reason, "LEASE_NOT_FOUND")) this.#report(reason);
    session.closed.abort();
    session.lost.abort(reason);
    this.#state.notify();
  }

  /**
   * Ends a closed session: gives back the messages for which no handler is running, waits for the
   * running handlers, and revokes the lease. If that fails, the lease expires by itself.
   */
  async #leave(session: ListenerSession): Promise<void> {
    const { held, lost } = session;
    const { queue } = this.#options;
    const unused = [...session.waiting.splice(0), ...session.refused.close()];
    for (const message of unused) held.delete(deliveryOf(message));
    const stop = (leave: boolean) =>
      this.#requests.changeQueue(queue, {
        change: {
          type: "stopListening",
          queue,
          lease: session.leaseId,
          started: Array.from(held.values(), ({ id }) => id),
          leave,
        },
      });
    if (held.size > 0) stop(false).catch(() => {});
    await this.#state.until(() => held.size === 0 || lost.signal.aborted);
    // The listener first tells the queue that it leaves. If it only revoked its lease, the store
    // would treat that as a crash of its handlers.
    await this.#untilAccepted(() => stop(true))
      .then(() => session.lease?.revoke())
      .catch((error) => session.lease?.fail(error));
  }

  /**
   * Repeats a call while the database is at its limit of requests, or while the cluster is
   * unavailable. A listener that is being stopped doesn't wait for the end of an outage.
   */
  async #untilAccepted(call: () => Promise<unknown>): Promise<void> {
    for (let attempts = 1;; attempts++) {
      try {
        return void await call();
      } catch (error) {
        const mayPass = hasCode(error, "QUOTA_EXCEEDED")
          ? !this.#isOverdue
          : isOutage(error) && !this.#stopping.signal.aborted;
        if (!mayPass) throw error;
      }
      await delay(backoffMs(attempts, { random: Math.random() }));
    }
  }

  #dispatch(): void {
    const session = this.#session;
    while (this.#handlers < this.#options.concurrency) {
      const next = session.closed.signal.aborted
        ? null
        : session.waiting.shift();
      if (!next) return;
      void this.#handle(next, session);
    }
  }

  async #handle(
    delivered: api.QueueMessage,
    session: ListenerSession,
  ): Promise<void> {
    const { queue, handler } = this.#options;
    const { signal } = session.lost;
    const { id, delivery } = delivered;
    const lease = session.leaseId;
    const change = { type: "finish", queue, lease, id, delivery } as const;
    const commits = new HandlerCommits({ ...change, errors: [] });
    const requests = this.#requests;
    const context: MessageContext = {
      signal,
      atomic: () => new Atomic(commits.through(requests)),
      transaction: (run, options) =>
        transaction(requests, run, {
          ...options,
          commit: commits.through(requests.root),
        }),
    };
    // The handler gets a copy of the value: it may change these bytes, and then run again.
    const message = new QueueMessage(
      delivered,
      new Uint8Array(delivered.value),
    );
    let errors: api.Failure[] = [];
    let failure: FailureKind | null = null;
    this.#handlers++;
    try {
      const run = () => handler(message, context);
      const { tracing } = requests.connections;
      await (tracing?.process({ ...delivered, queue }, run) ?? run());
      await commits.pending;
    } catch (error) {
      errors = failuresOf(error);
      failure = failureKindOf(error);
      this.#report(error, message);
    }
    this.#handlers--;
    this.#dispatch();
    const { refused } = session;
    if (
      !commits.hasCompleted && failure && refused.mayWait(delivered, failure)
    ) {
      const isHeld = !commits.mayHaveCompleted ||
        await this.#holds(delivered, signal);
      if (isHeld && refused.add(delivered, failure)) return;
    } else if (!commits.hasCompleted) {
      await this.#finish({ ...change, errors }, { message, signal });
    }
    refused.end(delivered);
    session.held.delete(deliveryOf(delivered));
    this.#state.notify();
  }

  /**
   * Tells the store that a handler has returned or failed. Once the signal is aborted, it tells
   * nothing, because the handler may have returned without doing its work. A full disk can refuse
   * a failure until an operator makes room, so a listener that is being stopped doesn't wait for
   * that: it gives the message back when it leaves.
   */
  async #finish(
    change: api.Operation,
    { message, signal }: { message: QueueMessage; signal: AbortSignal },
  ): Promise<void> {
    for (let attempts = 1; !signal.aborted; attempts++) {
      try {
        await this.#requests.changeQueue(this.#options.queue, { change });
        return;
      } catch (error) {
        if (hasCode(error, "MESSAGE_NOT_HELD", "CANCELLED")) return;
        this.#onClusterError(error, message);
        const random = Math.random();
        if (hasCode(error, "DISK_FULL")) {
          const { signal: stopping } = this.#stopping;
          const pauseMs = backoffMs(attempts, { cause: "refusal", random });
          await delay(pauseMs, stopping);
          if (stopping.aborted) return;
        } else await delay(backoffMs(attempts, { random }), signal);
      }
    }
  }

  /** Asks the store whether a delivery is still running. False once the signal is aborted. */
  async #holds(
    { id, delivery }: api.QueueMessage,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { queue } = this.#options;
    const { endpoints } = this.#requests.shardOf(queue);
    for (let attempts = 1; !signal.aborted; attempts++) {
      try {
        const { message } = await endpoints
          .call(QUEUES_GET_MESSAGE, { queue, id }, { signal });
        return message?.delivery === delivery;
      } catch (error) {
        if (!signal.aborted) this.#onClusterError(error);
        await delay(backoffMs(attempts, { random: Math.random() }), signal);
      }
    }
    return false;
  }

  /** Reports the failure of one of the listener's own calls. */
  #onClusterError(error: unknown, message?: QueueMessage): void {
    if (hasCode(error, "DATABASE_REPLACED")) this.#endAsReplaced(error);
    else this.#report(error, message);
  }

  /**
   * Ends the listener, because no call of this client can succeed again. The stream, the lease and
   * each handler's call may all find that out, but only the first error is reported.
   */
  #endAsReplaced(error: unknown): void {
    if (this.#isReplaced) return;
    this.#isReplaced = true;
    this.#report(error);
    this.#stopping.abort();
    this.#lose(this.#session, error);
  }

  #report(error: unknown, message?: QueueMessage): void {
    // `onError` may throw, or be an async function that rejects.
    new Promise((resolve) => resolve(this.#options.onError(error, message)))
      .catch(warn);
  }
}

function deliveryOf({ delivery, id }: api.QueueMessage): string {
  return `${delivery} ${id}`;
}

function warn(error: unknown, message?: QueueMessage): void {
  const what = message ? `The message ${message.id}` : "The listener";
  emitWarning(`${what} of a queue has failed: ${inspect(error)}`);
}

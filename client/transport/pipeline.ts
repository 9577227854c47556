/**
 * Sends puts, gets, deletes and transactions in batches, over one `Pipeline` stream per node, and
 * retries them.
 *
 * ```text
 *             one message per iteration       response
 *   submit ─▶ queue ─────────────▶ in flight ─────────▶ settled
 *              ▲                        │
 *              ├── stream failed ◀──────┤
 *              └── pause ◀─ NO_LEADER … ┘
 * ```
 *
 * All operations issued in one iteration of the event loop form one message. A message that
 * contains a write goes to the leader, whereas reads alone are divided among the followers. The
 * only get of an idle client goes to the leader, and a follower confirms it
 * (`cluster/group/parallel_read.ts`).
 *
 * An operation that must follow an earlier operation on its key (`call_order.ts`) is parked there,
 * and the others pass it.
 *
 * If a response is lost, the outcome of a write is unknown until a retry gets a response
 * (`session.ts`).
 *
 * When the client is closed, it ends its session in the store, but only if every write that it sent
 * got a response. A copy that is still on its way would otherwise be applied again.
 *
 * @module
 */

import { assert, DkvError } from "../../base/errors.ts";
import { encode } from "../../base/protobuf.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  KEY_VALUE_PIPELINE,
  readPipelineResponse,
  writePipelineOperation,
  writePipelineRequest,
} from "../../proto/generated/kvstore_client.ts";
import { SlidingMap } from "../../base/sliding_map.ts";
import { blockerOf, CallOrder, namesOf } from "./call_order.ts";
import { rejected } from "./caller.ts";
import { cannotReach, type ClientCall, noResponse } from "./channel.ts";
import { closedError, type Connections } from "./connections.ts";
import type { CallOptions } from "../arguments.ts";
import type { FullTarget } from "../keys.ts";
import { errorOf, responseReader } from "./messages.ts";
import type { Endpoint, Endpoints } from "./endpoints.ts";
import {
  afterFailure,
  type FailedCall,
  finalError,
  type RetryDecision,
} from "./retry.ts";
import type { Session } from "./session.ts";
import { attend } from "./worker_requests.ts";

/** Operations in flight, on all streams together. A node allows twice as many on one stream. */
const IN_FLIGHT_MAX = 2048;
/** For all shards together, which share the limits of a node. Each may still send one operation. */
const IN_FLIGHT_BYTES_MAX = 7 * 1024 * 1024;
/**
 * How far the sequence number of a write may be ahead of the oldest unsettled write. The store
 * remembers the results of 4096 writes of a client; a retry further back would not be recognized.
 */
const SEQUENCES_MAX = 4000;
/**
 * Maximum size of the operations that wait in this client; further operations are refused with
 * OVERLOADED.
 */
const WAITING_BYTES_MAX = 256 * 1024 * 1024;
/** Approximate memory of a waiting operation, besides its encoded bytes. */
const OPERATION_OVERHEAD_BYTES = 400;
/**
 * An operation names at most this many earlier operations, and waits for the results of any others.
 */
const FOLLOWED_MAX = 128;
/** Operations share a message up to this size: see `LIMITS.requestElementsMax`. */
const MESSAGE_BYTES = 128 * 1024;
/**
 * The client divides larger batches of reads among the followers, so that they work in parallel.
 */
const MESSAGE_READS_MAX = 128;
/** More than a message needs besides its operations. */
const HEAD_BYTES = 128;
/**
 * Larger operations are refused here: a node would end the stream, and with it all its operations.
 */
const OPERATION_BYTES_MAX = 8 * 1024 * 1024;
/**
 * The most bytes that an operation needs in a message besides `encoded`: tag, length and timeout.
 */
const OPERATION_HEAD_BYTES = 10;
/** The number of the field `operations` of a `PipelineRequest`. */
const OPERATIONS_FIELD = 3;

/**
 * Timeout of the first attempt; doubled with each attempt. With `GRACE_MS`, it is as long as the
 * first attempt of a unary call in `endpoints.ts`.
 */
const ATTEMPT_MS = 1300;
/** A stream counts as dead when a response is this much later than the timeout of its attempt. */
const GRACE_MS = 200;
/**
 * The node's timeout is this much shorter than the client's, so that its error arrives before the
 * deadline. Nodes measure timeouts in ticks, of 50 ms by default.
 */
const MARGIN_MS = 100;
/** Interval of the timer that checks all deadlines. */
const SWEEP_MS = 25;

export type Request = NonNullable<api.PipelineOperation["operation"]>;

/** The response to an operation of this type that has succeeded. */
export type PipelineResponse<Type> = Extract<
  api.PipelineResult["result"],
  { readonly type: Type }
>;

/** How to submit an operation. The default timeout is the timeout of the client. */
export interface SubmitOptions<Response, Result> extends CallOptions {
  /** True unless the operation only reads. */
  readonly write: boolean;
  /** On these keys, it keeps its order with other operations. */
  readonly targets: readonly FullTarget[];
  /** Makes the result. A `then` would cost each call another promise. */
  convert(response: Response): Result;
}

type PendingFields = Pick<
  PendingOperation,
  | "encoded"
  | "id"
  | "sequence"
  | "keys"
  | "timeoutMs"
  | "convert"
  | "resolve"
  | "reject"
>;

/**
 * An operation whose promise is not settled.
 *
 * This is a class for the sake of garbage collection. When many objects of one literal have lived
 * for a while, V8 allocates the next ones in the old generation, where each would keep everything
 * it refers to alive long after its response. V8 doesn't do that for objects made by a constructor.
 */
class PendingOperation {
  /**
   * A `PipelineOperation` without its timeout. It is encoded when it is issued, so that the program
   * can reuse its buffers at once, and a retry sends the same bytes.
   */
  encoded: Uint8Array;
  readonly id: number;
  /** 0 for a read outside of the log. */
  sequence: number;
  readonly isWrite: boolean;
  /**
   * For a read that waits for a write: the last sequence number when it was issued. Otherwise 0.
   */
  issuedAtSequence = 0;
  readonly keys: readonly string[];
  /** See `OrderedCall`. */
  follows: PendingOperation[] | null = null;
  earlier: PendingOperation[] | null = null;
  /** The operations that wait for this operation. */
  parked: PendingOperation[] | null = null;
  isInFlight = false;
  isGet = false;
  isSerializable = false;
  readonly timeoutMs: number;
  readonly convert: SubmitOptions<unknown, unknown>["convert"];
  readonly resolve: (result: unknown) => void;
  readonly reject: (reason: unknown) => void;
  /** Infinity until the first flush after it was issued. All times are by `performance.now()`. */
  deadlineMs = Infinity;
  /** Removes the listener from the caller's abort signal. */
  unlisten: (() => void) | null = null;
  attempts = 0;
  /** The number of the message with its last attempt. */
  message = 0;
  /** If there is no response by then, the stream counts as dead. */
  responseDueMs = Infinity;
  /** After a failed attempt: when to send it again. */
  retryAtMs = 0;
  /** True if an earlier attempt of this write may have taken effect. */
  maybeApplied = false;
  /** Why the last attempt failed. */
  error: DkvError | null = null;
  settled = false;

  constructor(fields: PendingFields) {
    this.encoded = fields.encoded;
    this.id = fields.id;
    this.sequence = fields.sequence;
    this.isWrite = fields.sequence > 0;
    this.keys = fields.keys;
    this.timeoutMs = fields.timeoutMs;
    this.convert = fields.convert;
    this.resolve = fields.resolve;
    this.reject = fields.reject;
  }
}

/** A get that needs the responses of two nodes. They arrive in any order. */
interface ParallelGet {
  readonly pending: PendingOperation;
  readonly witness: Endpoint;
  statement: string | null;
  response: api.PipelineResult | null;
}

/** A stream to one node. */
interface Stream {
  readonly endpoint: Endpoint;
  readonly call: ClientCall;
  /**
   * By id. An operation that was aborted or timed out stays until the node responds, because it
   * still counts against the node's limits.
   */
  readonly inFlight: SlidingMap<PendingOperation>;
}

/** The operations of one client. */
export class Pipeline {
  readonly #endpoints: Endpoints;
  /** Shared with the pipelines of other shards. */
  readonly #all: Connections;
  readonly #session: Session;
  /** Operations to send, from index `#head` on. */
  #queue: PendingOperation[] = [];
  #head = 0;
  /** Operations that wait until their `retryAtMs`. */
  #paused: PendingOperation[] = [];
  readonly #order = new CallOrder<PendingOperation>();
  /** Operations that wait for an earlier operation. */
  readonly #parked = new Set<PendingOperation>();
  /** Operations whose wait may be over. They precede the queue. */
  readonly #unparked: PendingOperation[] = [];
  /** The streams that new operations are sent on. */
  readonly #open = new Map<Endpoint, Stream>();
  /** The open streams, and retired ones with operations in flight. */
  readonly #streams = new Set<Stream>();
  /** No operation times out before, by `performance.now()`. */
  #checkAtMs = Infinity;
  #inFlight = 0;
  #parallel: ParallelGet | null = null;
  #lastId = 0;
  #lastMessage = 0;
  #scheduled = false;
  #searching = false;
  /** Runs only while there are operations: a client has a pipeline for each shard. */
  #sweeper: ReturnType<typeof setInterval> | undefined;
  #closed = false;

  constructor(endpoints: Endpoints) {
    this.#endpoints = endpoints;
    this.#all = endpoints.connections;
    this.#session = endpoints.session;
    this.#all.dependents.add(this);
  }

  /**
   * Sends an operation and resolves with its result.
   *
   * @throws {DkvError} the node's error, or {@linkcode OutcomeUnknownError}
   */
  submit<Operation extends Request, Result>(
    operation: Operation,
    options: SubmitOptions<PipelineResponse<Operation["type"]>, Result>,
  ): Promise<Result>;
  submit(
    operation: Request,
    options: SubmitOptions<unknown, unknown>,
  ): Promise<unknown> {
    const { tracing } = this.#all;
    let result = attend(
      tracing
        ? tracing.submit(operation, (one) => this.#submit(one, options))
        : this.#submit(operation, options),
    );
    if (!options.write || this.#all.feeds.size === 0) return result;
    const scope = { ...options, endpoints: this.#endpoints };
    for (const feeds of this.#all.feeds) result = feeds.track(result, scope);
    return result;
  }

  #submit(
    operation: Request,
    options: SubmitOptions<unknown, unknown>,
  ): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.#closed || this.#all.isClosing) throw closedError();
      options.signal?.throwIfAborted();
      const { waitingBytes } = this.#all;
      if (waitingBytes > WAITING_BYTES_MAX) {
        const text =
          `Too many operations wait in this client: ${waitingBytes} bytes, at most ${WAITING_BYTES_MAX}`;
        throw new DkvError("OVERLOADED", text);
      }
      const id = this.#lastId + 1;
      const keys = namesOf(options.targets);
      if (options.write) this.#logReads(keys);
      const sequence = options.write ? this.#session.lastSequence + 1 : 0;
      const pending = new PendingOperation({
        encoded: encodeOperation({
          id,
          sequence,
          timeoutMs: 0,
          operation,
          after: 0,
        }),
        keys,
        id,
        sequence,
        timeoutMs: options.timeoutMs ?? this.#all.timeoutMs,
        convert: options.convert,
        resolve,
        reject,
      });
      this.#lastId = id;
      pending.isGet = operation.type === "get";
      pending.isSerializable = "serializable" in operation &&
        operation.serializable;
      this.#order.add(pending);
      if (options.write) {
        this.#all.beginWrite();
        this.#session.begin();
        if (pending.earlier !== null) leaveOrderToStore(pending);
      } else if (pending.earlier !== null) {
        pending.issuedAtSequence = this.#session.lastSequence;
      }
      if (options.signal !== undefined) this.#listen(pending, options.signal);
      this.#sweeper ??= setInterval(() => this.#sweep(), SWEEP_MS);
      this.#queue.push(pending);
      this.#all.waitingBytes += sizeOf(pending);
      this.#schedule();
    });
  }

  /**
   * Call before a write of `keys`: numbers their waiting reads, so that the write needn't wait for
   * them.
   */
  #logReads(keys: readonly string[]): void {
    for (const key of keys) {
      this.#order.readsOn(key)?.forEach((read) => {
        if (!this.#canLog(read)) return;
        read.earlier?.forEach((one) => this.#unparkAt(one));
        read.sequence = this.#session.begin();
        this.#all.waitingBytes += leaveOrderToStore(read);
      });
    }
  }

  /**
   * An operation that is `SEQUENCES_MAX` ahead stops the queue, so no much older write may be
   * behind it.
   */
  #canLog(read: PendingOperation): boolean {
    const { lastSequence, doneBelow } = this.#session;
    const isWaiting = read.issuedAtSequence > 0 && read.sequence === 0 &&
      read.attempts === 0 && !read.settled &&
      read.earlier?.some(isInLog) === true;
    const isNew = read.deadlineMs === Infinity &&
      lastSequence < read.issuedAtSequence + SEQUENCES_MAX / 2;
    return isWaiting && (isNew || lastSequence + 1 < doneBelow + SEQUENCES_MAX);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#endSession();
    clearInterval(this.#sweeper);
    for (const pending of this.#unsettled()) {
      this.#fail(pending, closedError());
    }
    this.#queue = [];
    for (const stream of this.#streams) stream.call.cancel();
    this.#streams.clear();
    this.#open.clear();
  }

  #endSession(): void {
    const { lastSequence, hasLostWrites } = this.#session;
    const isSafe = lastSequence > 0 && !hasLostWrites &&
      [...this.#streams].every(({ inFlight }) =>
        inFlight.values().every(({ sequence }) => sequence === 0)
      );
    if (!isSafe) return;
    const { current } = this.#endpoints;
    const [stream = current && this.#streamTo(current)] = this.#open.values();
    // Sent at once, without waiting for a response: the process may be about to exit.
    stream?.call.send(
      encode(writePipelineRequest, {
        client: this.#session.client,
        doneBelow: 0,
        operations: [],
        endsSession: true,
      }),
    );
    stream?.call.end();
    stream?.call.channel.flush();
  }

  // ---------------------------------------------------------------- sending

  /** Flushes at the end of this iteration of the event loop. */
  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    this.#all.atEndOfIteration(() => {
      this.#scheduled = false;
      this.#flush();
    });
  }

  #flush(): void {
    if (this.#closed) return;
    this.#setDeadlines();
    while (this.#next !== undefined) {
      const { current } = this.#endpoints;
      if (current === null) return this.#search();
      if (!this.#dropFullStreams()) return;
      const batch = this.#nextBatch();
      if (batch.length === 0) break;
      const reads = batch.every(({ sequence }) => sequence === 0);
      const serializable = batch.every((one) => one.isSerializable);
      const endpoint = reads
        ? this.#endpoints.nextReader({ serializable })
        : current;
      if (reads && !serializable && this.#sendParallel(batch, endpoint!)) {
        continue;
      }
      this.#send(this.#streamTo(endpoint ?? current), batch);
    }
    if (this.#head < this.#queue.length) return;
    this.#queue = [];
    this.#head = 0;
  }

  /** The operation to send next. */
  get #next(): PendingOperation | undefined {
    return this.#unparked.at(-1) ?? this.#queue[this.#head];
  }

  /** The operations that wait for nothing but a stream. */
  get #waiting(): PendingOperation[] {
    return [...this.#unparked, ...this.#queue.slice(this.#head)];
  }

  /** Call when an operation is sent or settled. */
  #unparkAt(blocker: PendingOperation): void {
    const { parked } = blocker;
    if (parked === null) return;
    blocker.parked = null;
    for (const pending of parked.reverse()) {
      this.#parked.delete(pending);
      this.#unparked.push(pending);
    }
    this.#schedule();
  }

  /**
   * Closes the streams on which a proxy would reject the next message. False if one of them still
   * has operations in flight, which operations on a new stream could overtake.
   */
  #dropFullStreams(): boolean {
    const { length } = this.#next!.encoded;
    const bytes = HEAD_BYTES + Math.max(MESSAGE_BYTES, length);
    for (const stream of this.#open.values()) {
      const { call, endpoint, inFlight } = stream;
      const { callBytesMax } = endpoint.connection.limits;
      if (call.sentBytes + bytes <= callBytesMax) continue;
      if (inFlight.size > 0) return false;
      this.#open.delete(endpoint);
      this.#drop(stream);
    }
    return true;
  }

  /** Sets the deadlines of new operations, with one reading of the clock for all of them. */
  #setDeadlines(): void {
    const now = performance.now();
    for (let at = this.#queue.length - 1; at >= this.#head; at--) {
      const pending = this.#queue[at] as PendingOperation;
      if (pending.deadlineMs < Infinity) return;
      pending.deadlineMs = now + pending.timeoutMs;
      this.#checkAtMs = Math.min(this.#checkAtMs, pending.deadlineMs);
    }
  }

  /** Takes the operations of the next message from the queue; none if too many are in flight. */
  #nextBatch(): PendingOperation[] {
    const batch: PendingOperation[] = [];
    let bytes = 0;
    let hasWrite = false;
    for (let pending = this.#next; pending; pending = this.#next) {
      const length = OPERATION_HEAD_BYTES + pending.encoded.length;
      const count = this.#inFlight + batch.length;
      const full = count >= IN_FLIGHT_MAX ||
        !hasWrite && batch.length >= MESSAGE_READS_MAX ||
        bytes > 0 && bytes + length > MESSAGE_BYTES ||
        count > 0 && this.#all.inFlightBytes > IN_FLIGHT_BYTES_MAX;
      // Such a write isn't parked either: once unparked, it would hold up the older writes that it
      // waits for.
      const isEarly =
        pending.sequence >= this.#session.doneBelow + SEQUENCES_MAX;
      if (isEarly && !pending.settled) break;
      const blocker = pending.settled ? null : blockerOf(pending);
      if (full && !pending.settled && blocker === null) break;
      if (this.#unparked.pop() === undefined) this.#head++;
      if (blocker !== null) {
        (blocker.parked ??= []).push(pending);
        this.#parked.add(pending);
        continue;
      }
      this.#all.waitingBytes -= sizeOf(pending);
      if (pending.settled) continue;
      batch.push(pending);
      pending.isInFlight = true;
      this.#unparkAt(pending);
      this.#all.inFlightBytes += sizeOf(pending);
      bytes += length;
      hasWrite ||= pending.sequence > 0;
    }
    if (this.#head > 1024 && this.#head > this.#queue.length / 2) {
      this.#queue = this.#queue.slice(this.#head);
      this.#head = 0;
    }
    return batch;
  }

  /**
   * False unless the batch is the first attempt of a single get. Under load, the followers share
   * the work.
   */
  #sendParallel(
    batch: readonly PendingOperation[],
    witness: Endpoint,
  ): boolean {
    const pending = batch[0]!;
    const isAlone = batch.length === 1 && this.#inFlight === 0 &&
      pending.isGet && pending.attempts === 0;
    const isBusy = this.#parallel?.pending.settled === false;
    if (!isAlone || isBusy || !this.#endpoints.prefersParallel(witness)) {
      return false;
    }
    this.#parallel = { pending, witness, statement: null, response: null };
    // Until it responds, so that a silent witness delays only one get.
    witness.isWitness = false;
    this.#send(this.#streamTo(this.#endpoints.current!), batch, pending.id);
    this.#send(this.#streamTo(witness), [], pending.id);
    return true;
  }

  #send(
    stream: Stream,
    batch: readonly PendingOperation[],
    parallelGet?: number,
  ): void {
    const now = performance.now();
    let bytes = HEAD_BYTES;
    for (const { encoded } of batch) {
      bytes += OPERATION_HEAD_BYTES + encoded.length;
    }
    this.#inFlight += batch.length;
    this.#lastMessage++;
    stream.call.queue((writer) => {
      writePipelineRequest(writer, {
        client: this.#session.client,
        doneBelow: this.#session.doneBelow,
        operations: [],
        endsSession: false,
        parallelGet,
      });
      for (const pending of batch) {
        const { encoded, id } = pending;
        stream.inFlight.set(id, pending);
        pending.message = this.#lastMessage;
        // Protobuf merges the fields of messages that follow each other.
        const opened = writer.open(OPERATIONS_FIELD, encoded.length + 3);
        writePipelineOperation(writer, {
          id: 0,
          sequence: 0,
          timeoutMs: this.#beginAttempt(pending, now),
          operation: null,
          after: 0,
        });
        writer.raw(encoded);
        writer.close(opened);
      }
    }, bytes);
  }

  /** Returns the milliseconds that the node may take for this attempt. */
  #beginAttempt(pending: PendingOperation, now: number): number {
    const attemptMs = ATTEMPT_MS * 2 ** Math.min(pending.attempts++, 10);
    const leftMs = Math.min(attemptMs, pending.deadlineMs - now);
    pending.responseDueMs = now + attemptMs + GRACE_MS;
    this.#checkAtMs = Math.min(this.#checkAtMs, pending.responseDueMs);
    return Math.max(1, Math.ceil(leftMs - Math.min(MARGIN_MS, leftMs / 4)));
  }

  #streamTo(endpoint: Endpoint): Stream {
    const open = this.#open.get(endpoint);
    if (open !== undefined) return open;
    const call = endpoint.open(KEY_VALUE_PIPELINE, {
      onMessage: (bytes) => this.#receive(stream, bytes),
      onEnd: (error) => {
        const ended = () => cannotReach(endpoint.address, "the stream ended");
        this.#lose(stream, error ?? ended());
      },
    });
    const stream: Stream = { endpoint, call, inFlight: new SlidingMap() };
    this.#streams.add(stream);
    this.#open.set(endpoint, stream);
    return stream;
  }

  #search(): void {
    if (this.#searching) return;
    this.#searching = true;
    this.#endpoints.find().then(
      () => this.#schedule(),
      (error) =>
        this.#waiting.filter(({ settled }) => !settled)
          .forEach((one) => this.#fail(one, error)),
    ).finally(() => this.#searching = false);
  }

  // ---------------------------------------------------------------- receiving

  #receive(stream: Stream, bytes: Uint8Array): void {
    try {
      const { header, results, isWitness = false } = readPipelineResponse(
        responseReader(bytes),
      );
      stream.endpoint.isWitness = isWitness;
      for (const result of results) this.#onResult(stream, result);
      this.#endpoints.follow(header.leader);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      return this.#lose(stream, error);
    }
    // A node that is cut off still answers serializable reads, so no error would end the stream.
    // While writes are in flight it stays open, so that later writes don't overtake them.
    if (
      stream.call.isGoingAway && this.#session.unsettled.size === 0 &&
      this.#isOpen(stream)
    ) this.#open.delete(stream.endpoint);
    if (!this.#isOpen(stream) && stream.inFlight.size === 0) {
      this.#drop(stream);
    }
    if (this.#next !== undefined) this.#schedule();
  }

  #onResult(stream: Stream, response: api.PipelineResult): void {
    const { id, result } = response;
    const parallel = this.#parallel?.pending.id === id ? this.#parallel : null;
    if (result.type === "statement") {
      if (parallel?.witness !== stream.endpoint) return;
      parallel.statement = result.value;
      return this.#confirm(parallel);
    }
    const pending = stream.inFlight.get(id);
    if (pending === undefined) return;
    stream.inFlight.delete(id);
    this.#landed(pending);
    if (result.type === "error") {
      const error = errorOf(result);
      const next = this.#afterFailure(pending, { error, stream });
      if (pending.settled) return;
      if (next.avoidsNode) this.#retire(stream, error);
      if (next.type === "fail") return this.#fail(pending, next.error);
      return this.#pause(pending, performance.now() + next.pauseMs);
    }
    if (pending.settled) return;
    if (response.confirmedBy === undefined) {
      return this.#succeed(pending, result);
    }
    if (parallel !== null) this.#confirm(Object.assign(parallel, { response }));
    // Unless the witness confirms the get soon, it is sent again as an ordinary get.
    if (!pending.settled) this.#pause(pending, performance.now() + SWEEP_MS);
  }

  #confirm({ pending, statement, response }: ParallelGet): void {
    if (statement === null || response === null) return;
    this.#parallel = null;
    const isConfirmed = response.confirmedBy!.split(" ").includes(statement);
    if (isConfirmed && !pending.settled && pending.attempts === 1) {
      this.#succeed(pending, response.result);
    }
  }

  #succeed(
    pending: PendingOperation,
    result: api.PipelineResult["result"],
  ): void {
    pending.follows = pending.earlier = null;
    this.#settle(pending).resolve(pending.convert(result));
  }

  /** Decides what follows a failed attempt, and records what the attempt may have done. */
  #afterFailure(
    pending: PendingOperation,
    { error, stream, end }: {
      error: DkvError;
      stream: Stream;
      end?: FailedCall["stream"];
    },
  ): RetryDecision {
    const next = afterFailure(error, {
      isWrite: pending.isWrite,
      attempts: pending.attempts,
      maybeApplied: pending.maybeApplied,
      leftMs: pending.deadlineMs - performance.now(),
      random: Math.random(),
      usesFetch: stream.endpoint.connection.usesFetch,
      stream: end,
    });
    pending.error = error;
    pending.maybeApplied = next.maybeApplied;
    if (next.isLost && pending.sequence > 0) this.#session.hasLostWrites = true;
    return next;
  }

  #pause(pending: PendingOperation, retryAtMs: number): void {
    pending.retryAtMs = retryAtMs;
    this.#paused.push(pending);
    this.#all.waitingBytes += sizeOf(pending);
  }

  /** Sends nothing more on a stream. The operations in flight on it may still get responses. */
  #retire(stream: Stream, error: DkvError): void {
    if (!this.#isOpen(stream)) return;
    this.#open.delete(stream.endpoint);
    this.#endpoints.avoid(stream.endpoint, error);
    stream.call.channel.retire();
    if (stream.inFlight.size === 0) this.#drop(stream);
  }

  /** Handles a broken or silent stream: resends its in-flight operations to another node. */
  #lose(stream: Stream, error: DkvError): void {
    if (!this.#streams.has(stream)) return;
    const lost = stream.inFlight.values();
    stream.inFlight.clear();
    this.#retire(stream, error);
    this.#drop(stream);
    // A proxy has cut off the only message, so no node has decoded it, and a retry would end the
    // same way.
    const isRejected = error.code === "REQUEST_TOO_LARGE" &&
      stream.call.sentMessages === 1;
    // Over fetch, later messages have waited behind the rejected message.
    const oldest = Math.min(...lost.map(({ message }) => message));
    // A node of another cluster refuses the stream before it reads a message.
    const isUnread = isRejected || error.code === "WRONG_CLUSTER";
    const again: PendingOperation[] = [];
    for (const pending of lost) {
      this.#landed(pending);
      const isCause = isRejected && pending.message === oldest;
      const end = isCause ? undefined : isUnread ? "refused" : "broken";
      const next = this.#afterFailure(pending, { error, stream, end });
      if (pending.settled) continue;
      if (next.type === "fail") this.#fail(pending, next.error);
      else again.push(pending);
    }
    this.#requeue(again);
    this.#schedule(); // Other operations may have waited for these.
  }

  #isOpen(stream: Stream): boolean {
    return this.#open.get(stream.endpoint) === stream;
  }

  #drop(stream: Stream): void {
    this.#streams.delete(stream);
    stream.call.cancel();
  }

  /** Puts operations at the front of the queue, in their original order. */
  #requeue(operations: readonly PendingOperation[]): void {
    if (operations.length === 0) return;
    this.#queue = [...operations, ...this.#queue.slice(this.#head)];
    this.#head = 0;
    for (const pending of operations) this.#all.waitingBytes += sizeOf(pending);
    this.#schedule();
  }

  /** Updates the counters for an operation that is no longer in flight. */
  #landed(pending: PendingOperation): void {
    this.#inFlight--;
    pending.isInFlight = false;
    this.#all.inFlightBytes -= sizeOf(pending);
  }

  // ---------------------------------------------------------------- settling

  #settle(pending: PendingOperation): PendingOperation {
    assert(!pending.settled, () => `Operation ${pending.id} is settled twice`);
    pending.settled = true;
    pending.unlisten?.();
    this.#order.remove(pending);
    this.#unparkAt(pending);
    if (pending.sequence > 0) this.#session.unsettled.delete(pending.sequence);
    if (pending.isWrite) this.#all.endWrite();
    return pending;
  }

  /** Rejects an operation: with OUTCOME_UNKNOWN if it is a write that may have taken effect. */
  #fail(pending: PendingOperation, error: DkvError): void {
    if (!pending.isWrite && error.code === "OUTCOME_UNKNOWN") {
      error = new DkvError(
        "DEADLINE_EXCEEDED",
        "The read got no result in time",
      );
    }
    const maybeApplied = mayTakeEffect(pending);
    this.#settle(pending).resolve(
      rejected(finalError(error, { maybeApplied })),
    );
  }

  *#unsettled(): Generator<PendingOperation> {
    for (const { inFlight } of this.#streams) {
      for (const pending of inFlight.values()) {
        if (!pending.settled) yield pending;
      }
    }
    for (const waiting of [[...this.#parked, ...this.#waiting], this.#paused]) {
      for (const pending of waiting) if (!pending.settled) yield pending;
    }
  }

  #listen(pending: PendingOperation, signal: AbortSignal): void {
    const abort = () => {
      const maybeApplied = mayTakeEffect(pending);
      this.#settle(pending).reject(finalError(signal.reason, { maybeApplied }));
    };
    signal.addEventListener("abort", abort);
    pending.unlisten = () => signal.removeEventListener("abort", abort);
  }

  // ---------------------------------------------------------------- deadlines

  /** Fails operations that time out, and resends operations whose pause is over. */
  #sweep(): void {
    const waiting = this.#queue.length + this.#paused.length +
      this.#unparked.length + this.#parked.size;
    if (this.#inFlight + waiting === 0) {
      clearInterval(this.#sweeper);
      this.#sweeper = undefined;
    }
    const now = performance.now();
    if (now >= this.#checkAtMs) this.#checkDeadlines(now);
    // While a node is reachable, `#nextBatch` removes them.
    if (this.#endpoints.current === null) this.#dropSettled();
    // The next write may have waited for an older write outside of the pipeline.
    else if (this.#inFlight === 0 && this.#next !== undefined) this.#schedule();
    const due = this.#paused.filter(({ retryAtMs }) => retryAtMs <= now);
    if (due.length === 0) return;
    this.#paused = this.#paused.filter(({ retryAtMs }) => retryAtMs > now);
    for (const pending of due) this.#all.waitingBytes -= sizeOf(pending);
    this.#requeue(due.filter(({ settled }) => !settled));
  }

  #checkDeadlines(now: number): void {
    for (const pending of this.#unsettled()) {
      if (pending.deadlineMs <= now) this.#expire(pending);
    }
    for (const stream of this.#streams) {
      const inFlight = stream.inFlight.values();
      if (inFlight.every(({ responseDueMs }) => now < responseDueMs)) continue;
      this.#lose(stream, noResponse(stream.endpoint.address));
    }
    let firstMs = Infinity;
    for (const { deadlineMs } of this.#unsettled()) {
      firstMs = Math.min(firstMs, deadlineMs);
    }
    // These include operations that are settled, but still count against the limits of the node.
    for (const { inFlight } of this.#streams) {
      for (const { responseDueMs } of inFlight.values()) {
        firstMs = Math.min(firstMs, responseDueMs);
      }
    }
    this.#checkAtMs = firstMs;
  }

  #dropSettled(): void {
    const waiting = this.#waiting;
    this.#unparked.length = 0;
    this.#queue = waiting.filter(({ settled }) => !settled);
    this.#head = 0;
    if (this.#queue.length === waiting.length) return;
    for (const pending of waiting) {
      if (pending.settled) this.#all.waitingBytes -= sizeOf(pending);
    }
  }

  #expire(pending: PendingOperation): void {
    if (pending.error !== null) return this.#fail(pending, pending.error);
    const unreached = pending.attempts === 0 &&
      this.#endpoints.current === null;
    if (unreached) return this.#fail(pending, this.#endpoints.reason);
    const text = pending.attempts > 0
      ? "No response arrived before the deadline"
      : "The deadline passed before the operation could be sent: it waited for too many others";
    this.#fail(pending, new DkvError("DEADLINE_EXCEEDED", text));
  }
}

function isInLog({ sequence, settled }: PendingOperation): boolean {
  return sequence > 0 && !settled;
}

/**
 * Names the earlier operations of an operation in its request, so that it needn't wait for their
 * results. Returns by how many bytes it has grown.
 */
function leaveOrderToStore(pending: PendingOperation): number {
  const { encoded, sequence } = pending;
  const earlier = new Set(pending.earlier);
  const follows = [...earlier].filter(isInLog).slice(0, FOLLOWED_MAX);
  const [after, ...all] = follows.map((one) => one.sequence);
  if (after === undefined) return 0;
  for (const one of follows) earlier.delete(one);
  pending.earlier = [...earlier];
  pending.follows = follows;
  // Protobuf merges the fields of messages that follow each other.
  const head = encodeOperation({
    id: 0,
    sequence,
    timeoutMs: 0,
    operation: null,
    after,
    alsoAfter: all.length > 0 ? { all } : undefined,
  });
  pending.encoded = new Uint8Array(head.length + encoded.length);
  pending.encoded.set(head);
  pending.encoded.set(encoded, head.length);
  return head.length;
}

/** True for a write that a node has received, or may have. */
function mayTakeEffect(pending: PendingOperation): boolean {
  return pending.isWrite && (pending.maybeApplied || pending.isInFlight);
}

function encodeOperation(operation: api.PipelineOperation): Uint8Array {
  const bytes = encode(writePipelineOperation, operation);
  const size = bytes.length + OPERATION_HEAD_BYTES;
  if (size <= OPERATION_BYTES_MAX) return bytes;
  const text =
    `The request is too large: ${size} bytes, at most ${OPERATION_BYTES_MAX}`;
  throw new DkvError("REQUEST_TOO_LARGE", text);
}

/** Approximate memory of a waiting operation, in bytes. */
function sizeOf({ encoded }: PendingOperation): number {
  return OPERATION_OVERHEAD_BYTES + encoded.length;
}

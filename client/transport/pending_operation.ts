/**
 * What the client keeps of a put, get, query, delete or transaction until it has a result: the
 * encoded request, its place among the other calls on its keys, and the state of its attempts.
 *
 * An operation _follows_ an earlier operation on its key if its request names the sequence number
 * of that operation. The store then keeps their order, so both can be in flight (`call_order.ts`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { CLIENT_LIMITS, MIB } from "../../base/client_limits.ts";
import { encode, type Writer } from "../../base/encoding/protobuf.ts";
import { performance } from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { writePipelineOperation } from "../../proto/generated/kvstore_client.ts";
import type { OrderedCall } from "./call_order.ts";
import type { Waiting } from "./line.ts";
import { afterFailure, type FailedCall, type RetryDecision } from "./retry.ts";
import { ATTEMPT_MS, type Iteration, type Timeout } from "./timeout.ts";

/** The most bytes that a message adds to an encoded operation: a tag, a length and a timeout. */
export const OPERATION_HEAD_BYTES = 10;
/** The load of an operation in flight besides its encoded bytes, such as its response. */
const OPERATION_OVERHEAD_BYTES = 400;
/** The memory of an operation besides its encoded bytes, with its promises and its keys. */
const OPERATION_MEMORY_BYTES = 1600;
/** The number of the field `operations` of a `PipelineRequest`. */
const OPERATIONS_FIELD = 3;

/**
 * An attempt gets this much more time for each whole MiB of its operation, or a slow link would
 * never finish the upload. With a higher value, an operation of 8 MiB would have no time for a
 * second attempt within the default timeout.
 */
const UPLOAD_MS_PER_MIB = 300;
/** A larger operation may have to wait for other large operations on a healthy node. */
const LARGE_BYTES = MIB / 8;
/** The most time that an attempt gets for that wait. */
const WAIT_MS_MAX = 30_000;
/**
 * On a stream with heartbeats, a silent node gets at most this much of the extra time. Otherwise,
 * one large write with a long timeout would tie the small calls behind it to a frozen node.
 */
const SILENT_EXTRA_MS_MAX = 2400;
/** A stream counts as dead when a response is this much later than the timeout of its attempt. */
const GRACE_MS = 200;
/** The timeout of the first attempt; doubled with each attempt. */
const FIRST_ATTEMPT_MS = ATTEMPT_MS - GRACE_MS;
/**
 * The node's timeout is this much shorter than the client's, so that the node's error arrives
 * before the client gives up. Nodes measure timeouts in ticks, of 50 ms by default.
 */
const MARGIN_MS = 100;

/** A put, get, query, delete, transaction or atomic write, as a node receives it. */
export type Request = NonNullable<api.PipelineOperation["operation"]>;

/** A node's response to a {@linkcode Request}. */
export type Response = api.PipelineResult["result"];

type PendingFields = Pick<
  PendingOperation,
  | "encoded"
  | "id"
  | "sequence"
  | "isGet"
  | "allowStale"
  | "barrierPrefix"
  | "keys"
  | "shardHash"
  | "signal"
  | "timeout"
  | "convert"
  | "resolve"
  | "reject"
>;

/**
 * An operation, from its call until its promise is settled. All times are by `performance.now()`.
 * `operation_lifecycle.ts` creates and settles it, and `pipeline.ts` moves it between two stages:
 *
 * ```text
 *   call ─▶ in the send queue ── writeAttempt ─▶ in flight ─▶ a result, or a final error
 *                   ▲                                │
 *                   └──── failAttempt says retry ────┘
 * ```
 *
 * In the send queue (`send_queue.ts`), the operation is in line, _parked_ behind an earlier call on
 * its key, or _paused_ until its next attempt is due. `settled` is independent of these stages,
 * because a timeout or an abort can settle the operation in any of them.
 *
 * Three time limits apply:
 *
 * 1. The call's `timeout` covers all attempts. At its end, the caller gets an error.
 * 2. The node gets a timeout with each attempt. It is the _plain time_, which starts at
 *    `FIRST_ATTEMPT_MS` and doubles with each attempt, plus the _extra time_ for large operations
 *    on the stream. It is cut to what the call has left, and then shortened by up to `MARGIN_MS`.
 * 3. Without a response by `responseDueMs`, the pipeline gives up the whole stream. This wait is
 *    the plain time, `GRACE_MS`, and at most `SILENT_EXTRA_MS_MAX` of the extra time; a fetch gets
 *    all the extra time. The pipeline restarts the wait with `awaitResponse` when an earlier
 *    operation is answered, while a large response arrives, and at the node's heartbeats while a
 *    large operation is in flight.
 *
 * This is a class for the sake of garbage collection. When many objects of one literal have lived
 * for a while, V8 allocates the next ones in the old generation, where each would keep everything
 * it refers to alive long after its response. V8 doesn't do that for objects made by a constructor.
 */
export class PendingOperation
  implements OrderedCall<PendingOperation>, Waiting {
  // ---------------------------------------------------------------- the request

  /**
   * A `PipelineOperation` without its timeout. It is encoded during the call, so that the program
   * can reuse its buffers at once, and a retry sends the same operation.
   *
   * Protobuf merges two encodings that follow each other, so the fields that are known only later
   * go in front of these bytes, and the request is never encoded again. An attempt sends:
   *
   * ```text
   *   timeout        operations to follow   id, sequence, request
   *   writeAttempt   setFollowed, if any    the call
   *                  └──────────────── encoded ────────────────┘
   * ```
   */
  encoded: Uint8Array;
  /** The length of the part at the start of `encoded` that names the operations to follow. */
  #followedBytes = 0;
  /** The node repeats this number in its response. */
  readonly id: number;
  /** Its number in the session. A read has 0, unless it goes through the log like a write. */
  sequence: number;
  readonly isWrite: boolean;
  /** True for a get or a query. */
  readonly isGet: boolean;
  readonly allowStale: boolean;
  /** The bytes that the operation adds to the client's `waitingBytes`. */
  readonly memoryBytes: number;

  // ---------------------------------------------------------------- its caller

  /** This field and `signal` are as in `SubmitOptions` (`operation_lifecycle.ts`). */
  readonly shardHash: number | null;
  readonly signal: AbortSignal | undefined;
  /** Removes the listener from the caller's abort signal. */
  unlisten: (() => void) | null = null;
  readonly timeout: Timeout;
  /** Turns the node's response into the caller's result. */
  readonly convert: (response: unknown) => unknown;
  readonly resolve: (result: unknown) => void;
  readonly reject: (reason: unknown) => void;
  /**
   * True once the caller has a result or an error, or the operation has left for another pipeline.
   * The operation may still be in flight.
   */
  settled = false;

  // ---------------------------------------------------------------- its order among other calls

  /** `OrderedCall` in `call_order.ts` explains this field, `keys`, `follows` and `earlier`. */
  readonly barrierPrefix: string | undefined;
  readonly keys: readonly string[];
  follows: PendingOperation[] | null = null;
  earlier: PendingOperation[] | null = null;
  /** The operations that have left the send queue until this operation is sent or settled. */
  parked: PendingOperation[] | null = null;
  /**
   * For a read that waits for an earlier write of its key: the session's last sequence number at
   * the time of the call. 0 for all other operations.
   */
  issuedAtSequence = 0;
  /**
   * True if the request names an operation to follow that has ended without being sent. The store
   * would wait in vain for that operation, so the pipeline removes the name before the attempt.
   */
  namesUnsent = false;

  // ---------------------------------------------------------------- its last attempt

  /** True from the sending of an attempt until its response, or the end of its stream. */
  isInFlight = false;
  /** The number of the message that carried the attempt. */
  message = 0;
  /** When that message was sent. */
  sentMs = 0;
  /** The size of the pipeline's operations in flight, once that message was sent. */
  windowBytes = 0;
  /** How long the current attempt may take without a sign of life from the node. */
  #attemptMs = 0;
  /** If the last attempt has no response by this time, its stream counts as dead. */
  responseDueMs = Infinity;

  // ---------------------------------------------------------------- all its attempts

  /** How often the operation was sent. */
  attempts = 0;
  /**
   * A log index that the client had seen before it sent the write. By this index, the store tells a
   * new write from a copy of a write that it has forgotten (`log_positions.ts`). It is -1 until the
   * first attempt, and after the store has refused the index.
   */
  since = -1;
  /** True if a failed attempt of this write may have taken effect. */
  maybeApplied = false;
  /** Why the last attempt failed. */
  error: DkvError | null = null;
  /** While the operation is paused in the send queue: when to send it again. */
  retryAtMs = 0;

  constructor(fields: PendingFields) {
    this.encoded = fields.encoded;
    this.id = fields.id;
    this.sequence = fields.sequence;
    this.isWrite = fields.sequence > 0;
    this.isGet = fields.isGet;
    this.allowStale = fields.allowStale;
    this.barrierPrefix = fields.barrierPrefix;
    this.keys = fields.keys;
    this.shardHash = fields.shardHash;
    this.signal = fields.signal;
    this.timeout = fields.timeout;
    this.memoryBytes = OPERATION_MEMORY_BYTES + fields.encoded.length;
    this.convert = fields.convert;
    this.resolve = fields.resolve;
    this.reject = fields.reject;
  }

  /** What it adds to the bytes in flight. */
  get bytes(): number {
    return OPERATION_OVERHEAD_BYTES + this.encoded.length;
  }

  /** The iteration of the event loop from whose end the operation counts as waiting in a line. */
  get joined(): Iteration {
    return this.timeout.start;
  }

  get isLarge(): boolean {
    return this.encoded.length > LARGE_BYTES;
  }

  /**
   * The extra time that its size adds to an attempt. A large operation is repeated only after half
   * of its timeout, because its copies would add to the load that has made it slow.
   */
  get extraMs(): number {
    if (!this.isLarge) return 0;
    const waitMs = Math.min(
      this.timeout.ms / 2 - FIRST_ATTEMPT_MS,
      WAIT_MS_MAX,
    );
    return Math.max(this.#uploadMs, waitMs);
  }

  get #uploadMs(): number {
    return Math.floor(this.encoded.length / MIB) * UPLOAD_MS_PER_MIB;
  }

  /** The same request as a new operation of another pipeline, with the time that is left. */
  copy(
    fields: Pick<PendingFields, "id" | "sequence" | "resolve" | "reject">,
  ): PendingOperation {
    // The id and the sequence number of a write are the first fields that the call has encoded.
    const oldHead = encodeHead(this.id, this.isWrite ? this.sequence : 0);
    const request = this.encoded.subarray(this.#followedBytes + oldHead.length);
    const head = encodeHead(fields.id, fields.sequence);
    return new PendingOperation({
      ...this,
      ...fields,
      encoded: encode(writeJoined, [head, request]),
    });
  }

  /**
   * Makes the request name the sequence numbers that the store must apply first, in place of any
   * that it has named before.
   */
  setFollowed([after = 0, ...all]: readonly number[]): void {
    // The head has the sequence number, too, because a read gets one only after it was encoded.
    const head = encodeOperation({
      id: 0,
      sequence: this.sequence,
      timeoutMs: 0,
      operation: null,
      after,
      alsoAfter: all.length > 0 ? { all } : undefined,
    });
    const oldBytes = this.#followedBytes;
    const rest = oldBytes > 0 ? this.encoded.subarray(oldBytes) : this.encoded;
    this.encoded = encode(writeJoined, [head, rest]);
    this.#followedBytes = head.length;
  }

  /** Gives the current attempt its whole time, from now on. */
  awaitResponse(nowMs: number): void {
    this.responseDueMs = nowMs + this.#attemptMs + GRACE_MS;
  }

  /**
   * Begins the next attempt: adds the operation to a `PipelineRequest`, with a timeout for the
   * node. `extraMs` is the extra time that a large operation on the stream needs, which may be this
   * operation or an operation ahead of it.
   */
  writeAttempt(
    writer: Writer,
    nowMs: number,
    { extraMs, usesFetch }: { extraMs: number; usesFetch: boolean },
  ): void {
    const plainMs = FIRST_ATTEMPT_MS * 2 ** Math.min(this.attempts++, 10);
    const attemptMs = plainMs + extraMs;
    const leftMs = Math.min(attemptMs, this.timeout.leftAt(nowMs));
    const marginMs = Math.min(MARGIN_MS, leftMs / 4);
    // A fetch has no heartbeats that would prolong the attempt.
    const silentMs = usesFetch
      ? extraMs
      : Math.min(extraMs, SILENT_EXTRA_MS_MAX);
    this.#attemptMs = Math.ceil(plainMs + silentMs);
    this.awaitResponse(nowMs);
    const opened = writer.open(OPERATIONS_FIELD, this.encoded.length + 3);
    writePipelineOperation(writer, {
      id: 0,
      sequence: 0,
      timeoutMs: Math.max(1, Math.ceil(leftMs - marginMs)),
      operation: null,
      after: 0,
    });
    writer.raw(this.encoded);
    writer.close(opened);
  }

  /** Records that the last attempt has failed, and returns what should follow. */
  failAttempt(
    error: DkvError,
    { usesFetch, stream }: Pick<FailedCall, "stream"> & { usesFetch: boolean },
  ): RetryDecision {
    const next = afterFailure(error, {
      isWrite: this.isWrite,
      attempts: this.attempts,
      maybeApplied: this.maybeApplied,
      leftMs: this.timeout.leftAt(performance.now()),
      uploadMs: this.#uploadMs,
      random: Math.random(),
      usesFetch,
      stream,
    });
    this.error = error;
    if (error.code === "SESSION_EXPIRED") this.since = -1;
    this.maybeApplied = next.maybeApplied;
    return next;
  }
}

/** Encodes only the id and the sequence number of an operation. */
function encodeHead(id: number, sequence: number): Uint8Array {
  const empty = { timeoutMs: 0, operation: null, after: 0 };
  return encodeOperation({ id, sequence, ...empty });
}

/** Writes encoded parts of a message, one after the other. */
function writeJoined(writer: Writer, parts: readonly Uint8Array[]): void {
  for (const part of parts) writer.raw(part);
}

/**
 * @throws {DkvError} REQUEST_TOO_LARGE for an operation that no cluster accepts. A node might end
 *   the whole stream for it, and so disturb the other operations on the stream.
 */
export function encodeOperation(operation: api.PipelineOperation): Uint8Array {
  const bytes = encode(writePipelineOperation, operation);
  const size = bytes.length + OPERATION_HEAD_BYTES;
  if (size <= CLIENT_LIMITS.commandBytesMax) return bytes;
  const text =
    `The request is too large: ${size} bytes, at most ${CLIENT_LIMITS.valueBytesMax} (the highest requestBytesMax)`;
  throw new DkvError("REQUEST_TOO_LARGE", text);
}

/**
 * Serves the `Pipeline` stream. Requests carry batches of operations. Results are sent as soon as
 * they are known, in any order; results that become known at the same time share a message.
 *
 * ```text
 *   receive ─▶ in flight ─▶ result ─▶ flush, as fast as the client reads
 *      ├─ over the limits: the result is OVERLOADED
 *      └─ far over the limits: the stream ends
 * ```
 *
 * An operation is in flight until its result has been written to the stream. So a client that
 * doesn't read reaches the limits instead of filling the node's memory.
 *
 * @module
 */

import type { NodeResources } from "../../base/resources.ts";
import { type DuplexStream, InvalidRequest, toStatus } from "../server/call.ts";
import type {
  AtomicWriteRequest,
  DeleteOperation,
  Key,
  PutOperation,
  TransactRequest,
  WriteId,
} from "../../store/command.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Caller } from "../../store/caller.ts";
import {
  checkClient,
  checkWriteId,
  refuseWriteId,
  sessionOf,
  toAtomicWrite,
  toDelete,
  toInteger,
  toKey,
  toPut,
  toTransact,
  type WireGet,
  type WireInteger,
} from "./convert.ts";
import { DkvError, unreachable } from "../../base/errors.ts";
import {
  expectResult,
  type Result,
  resultBytes,
  type ResultOf,
} from "../../store/result.ts";
import {
  type Context,
  fromError,
  ResponseWriter,
  toReadOptions,
} from "../server/handler.ts";
import type { WriteWaiter } from "../../cluster/group/proposals.ts";
import { readOrNull } from "./codec.ts";
import {
  readOperationIds,
  type WirePipelineOperation,
  type WirePipelineRequest,
  type WirePipelineResult,
} from "./pipeline_codec.ts";
import { rangeOf } from "../../store/range.ts";
import type { OperationType } from "../server/call_statistics.ts";

/** The common fields of all operations of a request. */
interface Sender {
  readonly stream: PipelineStream;
  readonly client: string;
  /** {@linkcode sessionOf} the client. */
  readonly session: string;
  readonly doneBelow: number;
  /** When the request arrived. */
  readonly startedMs: number;
}

/** Approximate memory of an operation, besides its keys and values. */
const OPERATION_OVERHEAD_BYTES = 64;
/** Results share a message up to this size; a larger result gets its own message. */
const MESSAGE_BYTES_MAX = 1024 * 1024;
/**
 * The stream ends with this many operations in flight. Refused ones count, too, because their
 * errors take up memory until the client reads them.
 */
const IN_FLIGHT_HARD_MAX = 4 * LIMITS.pipelineInFlightMax;
/** Serves one stream. */
export function servePipeline(
  call: DuplexStream,
  options: { context: Context; caller: Caller },
): void {
  const stream = new PipelineStream(call, options);
  call.on("data", (request: WirePipelineRequest | InvalidRequest) => {
    if (request instanceof InvalidRequest) stream.refuse(request);
    else stream.receive(request);
  });
  call.on("end", () => stream.end());
  call.on("error", () => {}); // The client is gone; its operations still take effect.
  call.on("close", () => stream.close());
}

/** A result that hasn't been sent, and its approximate memory. */
interface PendingResult extends WirePipelineResult {
  readonly bytes: number;
}

/** An operation without a result yet, and its approximate memory. */
interface PendingOperation {
  readonly id: WireInteger;
  readonly bytes: number;
}

/** An operation that has been accepted. */
interface RunningOperation extends PendingOperation {
  readonly type: OperationType | "atomicWrite";
  readonly startedMs: number;
}

interface PendingGet extends RunningOperation {
  readonly type: "get";
  readonly key: Key;
  readonly revision: number;
  readonly serializable: boolean;
}

type WriteRequest =
  | PutOperation
  | DeleteOperation
  | TransactRequest
  | AtomicWriteRequest;

/** There may be thousands of these, so each is a single object without a promise. */
class PendingWrite implements RunningOperation, WriteWaiter {
  readonly id: WireInteger;
  readonly bytes: number;
  readonly startedMs: number;
  readonly type: WriteRequest["type"];
  readonly timeoutMs: number | null;
  readonly writeId: WriteId | null;
  readonly caller: Caller;
  readonly #stream: PipelineStream;

  /** @throws {DkvError} MALFORMED */
  constructor(operation: WirePipelineOperation, sender: Sender) {
    this.#stream = sender.stream;
    this.caller = sender.stream.caller;
    this.startedMs = sender.startedMs;
    this.id = operation.id;
    this.bytes = requestBytes(operation);
    this.type = typeOf(operation);
    this.timeoutMs = toTimeoutMs(operation);
    this.writeId = toPipelineWriteId(operation, sender);
  }

  settle(outcome: Result | Error): void {
    this.#stream.settle(this, outcome);
  }
}

/** The operations in flight on one stream. */
class PipelineStream {
  readonly caller: Caller;
  readonly #call: DuplexStream;
  readonly #context: Context;
  readonly #resources: NodeResources;
  readonly #writer: ResponseWriter;
  /** Operations without a result, or whose result has not been sent. */
  #inFlight = 0;
  /** Bytes of their requests, then of their results. */
  #inFlightBytes = 0;
  #results: PendingResult[] = [];
  #resultBytes = 0;
  /** Gets that can run, and wait until the client has read earlier results. */
  #gets: PendingGet[] = [];
  #isFlushScheduled = false;
  #isEnding = false;
  #hasFailed = false;
  #isClosed = false;

  constructor(
    call: DuplexStream,
    { context, caller }: { context: Context; caller: Caller },
  ) {
    this.caller = caller;
    this.#call = call;
    this.#context = context;
    this.#resources = context.service.reads.resources;
    this.#writer = new ResponseWriter(call, () => this.#flush());
  }

  receive(request: WirePipelineRequest): void {
    if (this.#hasFailed) return;
    const { clock } = this.#context.operations;
    const { client, endsSession } = request;
    let sender: Sender;
    try {
      sender = {
        stream: this,
        client: endsSession ? checkClient(client) : client,
        session: sessionOf(client, this.caller),
        doneBelow: toInteger(request.doneBelow, "done_below"),
        startedMs: clock.nowMs,
      };
    } catch (error) {
      return this.fail(this.#context.toError(error));
    }
    const gets: WirePipelineGet[] = [];
    // One error for all operations: an unauthenticated client sends them faster than the node could serve them.
    const refusal = this.#context.service.refusalOfUnauthenticated(this.caller);
    for (const operation of request.operations) {
      if (this.#inFlight >= IN_FLIGHT_HARD_MAX) {
        const text = `Far too many operations in flight on this stream: ` +
          `${this.#inFlight}, at most ${LIMITS.pipelineInFlightMax}`;
        return this.fail(new DkvError("OVERLOADED", text));
      }
      if (!this.#admit(operation, refusal)) continue;
      if (isGet(operation)) gets.push(operation);
      else this.#write(operation, sender);
    }
    if (gets.length > 0) this.#read(gets, sender);
    if (endsSession && refusal === null) {
      this.#context.service.endSession(sender.session);
    }
  }

  /** Sends an error per operation if possible, because a failed stream leaves their outcomes unknown. */
  refuse({ error, undecoded }: InvalidRequest): void {
    const ids = undecoded && readOrNull(readOperationIds, undecoded);
    if (ids === null || this.#inFlight + ids.length > IN_FLIGHT_HARD_MAX) {
      return this.fail(error);
    }
    this.#inFlight += ids.length;
    for (const id of ids) this.#addError(id, error);
  }

  /**
   * Call when the client sends no more operations. The stream ends once all results have been sent.
   */
  end(): void {
    this.#isEnding = true;
    if (this.#inFlight === 0 && !this.#hasFailed) this.#call.end();
  }

  /** Ends the stream with an error. Operations in flight still take effect, but get no result. */
  fail(error: DkvError): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.#call.emit("error", toStatus(error));
  }

  /** Drops the results that the client has not read, because the call is over. */
  close(): void {
    this.#isClosed = true;
    this.#release(this.#results);
    this.#results = [];
    this.#gets = [];
  }

  /** Called once the outcome of a write is known. */
  settle(write: PendingWrite, outcome: Result | Error): void {
    const result = expectResult(outcome, write.type);
    if (result instanceof Error) return this.#fail(write, result);
    try {
      this.#succeed(write, toResult(write.id, result));
    } catch (error) {
      this.#fail(write, error);
    }
  }

  /**
   * Counts an operation as in flight. Returns false if it was refused: with `refusal`, or because there
   * are too many.
   */
  #admit(
    operation: WirePipelineOperation,
    refusal: DkvError | null,
  ): boolean {
    const { id } = operation;
    const { pipelineInFlightMax: max } = LIMITS;
    refusal ??= this.#bytesRefusal();
    if (refusal === null && this.#inFlight >= max) {
      const text =
        `Too many operations in flight on this stream: ${this.#inFlight}`;
      refusal = new DkvError("OVERLOADED", `${text}, at most ${max}`);
    }
    this.#inFlight++;
    if (refusal !== null) {
      this.#addError(id, refusal);
      return false;
    }
    this.#inFlightBytes += requestBytes(operation);
    return true;
  }

  #write(operation: WirePipelineOperation, sender: Sender): void {
    try {
      const request = toWrite(operation, this.#context.service);
      this.#context.service.startWrite(
        request,
        new PendingWrite(operation, sender),
      );
    } catch (error) {
      const { id } = operation;
      this.#fail({ id, bytes: requestBytes(operation) }, error);
    }
  }

  /** Reads of one message with the same timeout share one read index request. */
  #read(gets: readonly WirePipelineGet[], { startedMs }: Sender): void {
    const byTimeout = new Map<number | null, PendingGet[]>();
    for (const operation of gets) {
      const { id, get } = operation;
      const bytes = requestBytes(operation);
      try {
        const { revision, serializable } = toReadOptions(get);
        const key = toKey(get.key);
        const type = "get" as const;
        const read = {
          type,
          id,
          bytes,
          startedMs,
          key,
          revision,
          serializable,
        };
        this.#context.service.checkGet(read.key, revision);
        const timeoutMs = toTimeoutMs(operation);
        const others = byTimeout.get(timeoutMs);
        const { service } = this.#context;
        const range = rangeOf(key);
        const access = { type: "read", range } as const;
        if (
          !service.isAllowed(access, this.caller) ||
          serializable && !service.isFilled
        ) {
          const options = { caller: this.caller, timeoutMs, serializable };
          this.#runWhen(service.readyFor(access, options), [read]);
        } else if (serializable) this.#gets.push(read);
        else if (others === undefined) byTimeout.set(timeoutMs, [read]);
        else others.push(read);
      } catch (error) {
        this.#fail({ id, bytes }, error);
      }
    }
    this.#runGets();
    for (const [timeoutMs, reads] of byTimeout) {
      this.#runWhen(this.#whenReady(timeoutMs, reads), reads);
    }
  }

  /** Runs gets when the state of the node is current enough for them. */
  #runWhen(
    ready: Promise<void> | void,
    reads: readonly PendingGet[],
  ): void {
    Promise.resolve(ready).then(
      () => {
        for (const read of reads) this.#gets.push(read);
        this.#runGets();
      },
      (error) => reads.forEach((read) => this.#fail(read, error)),
    );
  }

  /** Runs gets until their results fill a message: the next ones run when it has been sent. */
  #runGets(): void {
    if (this.#gets.length === 0 || !this.#writer.hasRoom) return;
    let next = 0;
    while (
      next < this.#gets.length && this.#resultBytes < MESSAGE_BYTES_MAX
    ) this.#runGet(this.#gets[next++]!);
    this.#gets.splice(0, next);
  }

  async #whenReady(
    timeoutMs: number | null,
    reads: readonly PendingGet[],
  ): Promise<void> {
    const keys = reads.map(({ key }) => key);
    await this.#context.service.ready({ timeoutMs, serializable: false }, keys);
  }

  /** Counts each result before the next one is read, because many reads become ready together. */
  #runGet(read: PendingGet): void {
    try {
      const refusal = this.#bytesRefusal() ?? this.#nodeRefusal();
      if (refusal !== null) throw refusal;
      const { id, key, revision, serializable } = read;
      const entry = this.#context.service.getNow(key, {
        revision,
        serializable,
        caller: this.caller,
      });
      let bytes = OPERATION_OVERHEAD_BYTES;
      if (entry !== null) bytes += entry.key.length + entry.value.length;
      this.#succeed(read, { id, get: { entry }, bytes });
    } catch (error) {
      this.#fail(read, error);
    }
  }

  #succeed(operation: RunningOperation, result: PendingResult): void {
    this.#inFlightBytes -= operation.bytes;
    const { type, startedMs } = operation;
    const counted = type === "atomicWrite" ? "transact" : type;
    this.#context.operations.succeeded(counted, startedMs);
    this.#addResult(result);
  }

  #fail(operation: PendingOperation, error: unknown): void {
    this.#inFlightBytes -= operation.bytes;
    this.#addError(operation.id, this.#context.toError(error));
  }

  /** An error if too many bytes are in flight, not counting the operation that would be added. */
  #bytesRefusal(): DkvError | null {
    const { pipelineInFlightBytesMax: max } = LIMITS;
    if (this.#inFlightBytes < max) return null;
    const text =
      `Too many bytes in flight on this stream: ${this.#inFlightBytes}`;
    return new DkvError("OVERLOADED", `${text}, at most ${max}`);
  }

  #nodeRefusal(): DkvError | null {
    const { unsentBytes } = this.#resources;
    if (!unsentBytes.isExceeded) return null;
    const text =
      `Clients have not read ${unsentBytes.used} bytes from this node`;
    return new DkvError("OVERLOADED", text);
  }

  #addError(id: WireInteger, error: DkvError): void {
    const bytes = OPERATION_OVERHEAD_BYTES;
    this.#addResult({ id, error: fromError(error), bytes });
  }

  #addResult(result: PendingResult): void {
    if (this.#hasFailed || this.#isClosed) return;
    this.#inFlightBytes += result.bytes;
    this.#resources.unsentRangeBytes.charge(result.bytes);
    this.#results.push(result);
    this.#resultBytes += result.bytes;
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    // Runs after all results of the current callback are known, but before the event loop
    // continues.
    queueMicrotask(() => this.#flush());
  }

  #flush(): void {
    this.#isFlushScheduled = false;
    if (this.#hasFailed || this.#isClosed) return;
    const results = this.#results;
    let start = 0;
    while (start < results.length) {
      if (!this.#writer.hasRoom) {
        this.#results = results.slice(start);
        this.#isFlushScheduled = true; // Until the client has caught up.
        return;
      }
      start = this.#send(results, start);
    }
    this.#results = [];
    this.#runGets();
    if (this.#isEnding && this.#inFlight === 0) this.#call.end();
  }

  /** Sends one message with results from `start` on; returns where the next message starts. */
  #send(all: readonly PendingResult[], start: number): number {
    let end = start;
    let bytes = 0;
    for (; end < all.length; end++) {
      const more = all[end]!.bytes;
      if (end > start && bytes + more > MESSAGE_BYTES_MAX) break;
      bytes += more;
    }
    const results = all.slice(start, end);
    this.#release(results);
    this.#writer.write({ header: this.#context.header(), results });
    return end;
  }

  /** Results that have been sent, or never will be, are no longer in flight. */
  #release(results: readonly PendingResult[]): void {
    this.#inFlight -= results.length;
    for (const { bytes } of results) {
      this.#inFlightBytes -= bytes;
      this.#resultBytes -= bytes;
      this.#resources.unsentRangeBytes.release(bytes);
    }
  }
}

type WirePipelineGet = WirePipelineOperation & { get: WireGet };

function isGet(operation: WirePipelineOperation): operation is WirePipelineGet {
  return Boolean(operation.get);
}

/** Null means the node's default. */
function toTimeoutMs({ timeoutMs }: WirePipelineOperation): number | null {
  return toInteger(timeoutMs, "timeout_ms") || null;
}

function typeOf(
  { put, delete: remove, transact }: WirePipelineOperation,
): WriteRequest["type"] {
  if (put) return "put";
  return remove ? "delete" : transact ? "transact" : "atomicWrite";
}

/** @throws {DkvError} if the operation is invalid. */
function toWrite(
  operation: WirePipelineOperation,
  clock: { readonly wallMs: number },
): WriteRequest {
  const { put, delete: remove, transact, atomicWrite } = operation;
  if (put && "type" in put) return put;
  const request = put ?? remove ?? transact;
  if (request) refuseWriteId(request, "pipeline");
  if (put) return toPut(put);
  if (remove) return toDelete(remove);
  if (transact) return toTransact(transact);
  if (atomicWrite) {
    return toAtomicWrite(atomicWrite, clock.wallMs || Date.now());
  }
  throw new DkvError("MALFORMED", `The operation ${operation.id} is empty`);
}

function toResult(
  id: WireInteger,
  result: ResultOf<WriteRequest["type"]>,
): PendingResult {
  const bytes = OPERATION_OVERHEAD_BYTES + resultBytes(result);
  switch (result.type) {
    case "put":
      return { id, put: result, bytes };
    case "delete":
      return { id, delete: result, bytes };
    case "transact":
      return { id, transact: result, bytes };
    case "atomicWrite":
      return { id, atomicWrite: result, bytes };
    default:
      return unreachable(result);
  }
}

/** Approximate memory of an operation until it has a result. */
function requestBytes(operation: WirePipelineOperation): number {
  let bytes = OPERATION_OVERHEAD_BYTES;
  const { put, transact, atomicWrite } = operation;
  if (put) bytes += put.key.length + put.value.length;
  if (atomicWrite) {
    for (const { key } of atomicWrite.checks) bytes += key.length;
    for (const { key, value } of atomicWrite.mutations) {
      bytes += OPERATION_OVERHEAD_BYTES + key.length + value.length;
    }
  }
  if (!transact) return bytes;
  for (const { value } of transact.compares) bytes += value?.length ?? 0;
  for (const step of [...transact.then, ...transact.else]) {
    bytes += OPERATION_OVERHEAD_BYTES;
    const { put, modify } = step;
    if (put) bytes += put.key.length + put.value.length;
    if (modify) bytes += modify.key.length + modify.operand.length;
  }
  return bytes;
}

function toPipelineWriteId(
  operation: WirePipelineOperation,
  sender: Sender,
): WriteId | null {
  const sequence = toInteger(operation.sequence, "sequence");
  if (sequence === 0) return null;
  const { client, session, doneBelow } = sender;
  checkWriteId({ client, sequence, doneBelow });
  const after = toInteger(operation.after ?? 0, "after");
  return after > 0 && after < sequence
    ? { client: session, sequence, doneBelow, after }
    : { client: session, sequence, doneBelow };
}

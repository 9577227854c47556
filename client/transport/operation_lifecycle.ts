/**
 * The beginning and the end of each operation of a pipeline. `pipeline.ts` does the sending in
 * between.
 *
 * An operation begins with its place among the calls on its keys (`call_order.ts`), and a write
 * with its sequence number. Each operation is settled exactly once, and the calls that have waited
 * for it then go on:
 *
 * | Settled by          | When                                   | The caller gets                |
 * | ------------------- | -------------------------------------- | ------------------------------ |
 * | `succeed`           | a node has sent the result             | the result                     |
 * | `fail`              | an error is final, or the time is up   | an error                       |
 * | `refuse`            | the line is overloaded                 | the refusal; nothing was sent  |
 * | the caller's signal | it is aborted                          | an error                       |
 * | `handOver`          | its shard has split                    | nothing yet                    |
 *
 * If a write ends with an error although it may still take effect, the client's session counts it
 * as _given up_.
 *
 * @module
 */

import { assert, DkvError } from "../../base/errors.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { FullTarget } from "../calls/keys.ts";
import { onAbort } from "../calls/signals.ts";
import { CallOrder, commonPrefixOf, namesOf } from "./call_order.ts";
import { rejected } from "./caller.ts";
import {
  encodeOperation,
  PendingOperation,
  type Request,
  type Response,
} from "./pending_operation.ts";
import type { Line, LineClient } from "./line.ts";
import { finalError, isAnswer } from "./retry.ts";
import type { SendQueue } from "./send_queue.ts";
import { SEQUENCES_MAX, type Session } from "./session.ts";
import { Timeout } from "./timeout.ts";

/**
 * A request names at most this many earlier operations that the store must apply first. If there
 * are more, the client holds the request back until the others have their results.
 */
const FOLLOWED_MAX = 128;

/** How to submit an operation. The default timeout is the timeout of the client. */
export interface SubmitOptions<Response, Result> extends CallOptions {
  /** True unless the operation only reads. */
  readonly write: boolean;
  /** The operation takes effect after the client's earlier operations on these keys. */
  readonly targets: readonly FullTarget[];
  /**
   * The hash of the operation's shard key (`Shards.hashOf`), which says where the operation goes if
   * its shard splits. Null for the delete of a range with several shard keys.
   */
  readonly shardHash: number | null;
  /**
   * True for a request of a call that has begun earlier (`client/waiting/turns.ts`). A closing
   * client refuses new calls, but still sends such requests.
   */
  readonly continuesCall?: boolean;
  /**
   * Turns the node's response into the caller's result. Doing that in a `then` would cost each call
   * another promise.
   */
  convert(response: Response): Result;
}

/** What the pipelines of all shards of a client have in common. */
export interface ClientState extends LineClient {
  /** Counts the unsettled writes, which the client waits for before it closes. */
  beginWrite(): void;
  endWrite(): void;
}

export interface LifecycleOptions {
  readonly client: ClientState;
  readonly session: Session;
  readonly line: Line<PendingOperation>;
  readonly queue: SendQueue;
  /**
   * Takes over an operation that belongs in another shard, and settles its promise. Without this
   * function, the caller gets WRONG_SHARD.
   */
  readonly reroute?: ((pending: PendingOperation) => void) | undefined;
}

export class OperationLifecycle {
  readonly #client: ClientState;
  readonly #session: Session;
  readonly #queue: SendQueue;
  readonly #line: Line<PendingOperation>;
  readonly #reroute: LifecycleOptions["reroute"];
  readonly #order = new CallOrder<PendingOperation>();
  #lastId = 0;

  constructor({ client, session, line, queue, reroute }: LifecycleOptions) {
    this.#client = client;
    this.#session = session;
    this.#queue = queue;
    this.#line = line;
    this.#reroute = reroute;
  }

  /**
   * Adds an operation to the send queue. The promise is settled by {@linkcode succeed}, by
   * {@linkcode fail}, or by the caller's signal.
   *
   * @throws {DkvError} OVERLOADED or REQUEST_TOO_LARGE, as a rejection.
   */
  begin(
    operation: Request,
    options: SubmitOptions<unknown, unknown>,
  ): Promise<unknown> {
    return new Promise((resolve, reject) => {
      options.signal?.throwIfAborted();
      const timeout = new Timeout(options, this.#client);
      const keys = namesOf(options.targets);
      const first = timeout.isPatient
        ? this.#firstParkedAhead(keys)
        : undefined;
      const refusal = this.#line.refusalOfNew(timeout, first);
      if (refusal) return reject(refusal);
      const id = this.#lastId + 1;
      const sequence = options.write ? this.#nextSequence(keys) : 0;
      const pending = new PendingOperation({
        encoded: encodeOperation({
          id,
          sequence,
          timeoutMs: 0,
          operation,
          after: 0,
        }),
        keys,
        shardHash: options.shardHash,
        signal: options.signal,
        id,
        sequence,
        timeout,
        convert: options.convert,
        resolve,
        reject,
        isGet: operation.type === "get" || operation.type === "query",
        allowStale: "allowStale" in operation && operation.allowStale,
        barrierPrefix: barrierPrefixOf(operation),
      });
      this.#add(pending);
    });
  }

  /** Like {@linkcode begin}, for an operation that another pipeline has handed over. */
  adopt(held: PendingOperation): Promise<unknown> {
    return new Promise((resolve, reject) => {
      held.signal?.throwIfAborted();
      const sequence = held.isWrite ? this.#nextSequence(held.keys) : 0;
      this.#add(held.copy({ id: this.#lastId + 1, sequence, resolve, reject }));
    });
  }

  /** Gives the caller the result of an operation. */
  succeed(pending: PendingOperation, response: Response): void {
    pending.follows = pending.earlier = null;
    pending.timeout.noteAnswer();
    const { resolve } = this.#settle(pending);
    resolve(pending.convert(response));
  }

  /** Gives the caller an error, which becomes OUTCOME_UNKNOWN for a write that may take effect. */
  fail(pending: PendingOperation, error: DkvError): void {
    const isElsewhere = error.code === "WRONG_SHARD" && !mayTakeEffect(pending);
    if (isElsewhere && this.#reroute) return this.handOver(pending);
    if (isAnswer(error)) pending.timeout.noteAnswer();
    // A node treats a read in the log like a write, but a read has no outcome to be unsure of.
    if (!pending.isWrite && error.code === "OUTCOME_UNKNOWN") {
      const text = "The read got no result in time";
      error = new DkvError("DEADLINE_EXCEEDED", text);
    }
    const reason = this.#giveUp(pending, error);
    const { resolve } = this.#settle(pending);
    // Unlike `reject`, this puts the waiting caller into the stack of the error (`caller.ts`).
    resolve(rejected(reason));
  }

  /**
   * Like {@linkcode fail}, for an operation that was never sent. The caller gets `error` itself:
   * under overload, a copy with each caller's stack would cost more than sending the operation.
   */
  refuse(pending: PendingOperation, error: DkvError): void {
    this.#settle(pending).reject(error);
  }

  /**
   * Ends an operation that has had no effect in this shard, but leaves its promise to `reroute`:
   * the pipeline of the key's new shard adopts the operation, and answers the caller. The calls
   * that have waited for the operation go on, and are handed over in turn.
   */
  handOver(pending: PendingOperation): void {
    // `reroute` counts the write first. Otherwise, a closing client would see no write to wait for.
    this.#reroute!(pending);
    this.#settle(pending);
  }

  /**
   * Removes the settled operations from the operations that a request names. Call before sending an
   * operation that got OUT_OF_ORDER, or that follows an operation which has ended without being
   * sent (`namesUnsent`), once it waits for no earlier call (`blockerOf` in `call_order.ts`).
   *
   * A write that a node has refused, say for a full disk, never reaches the store. The store would
   * wait for that write until all older writes of the client are settled, whatever their keys. So
   * the calls behind many refused writes would succeed one at a time, or time out.
   *
   * A write with an unknown outcome may still reach the store. The store then refuses that write,
   * because the new attempt has told it that a write was given up (`Session.givenUp`).
   */
  stopFollowingSettled(pending: PendingOperation): void {
    const sequences = pending.follows?.map(({ sequence }) => sequence) ?? [];
    // A read stays in the log, where later writes expect it, only if it names an operation. The
    // session's first write is the least likely to hold it up.
    if (sequences.length === 0 && !pending.isWrite) sequences.push(1);
    pending.setFollowed(sequences);
    pending.namesUnsent = false;
  }

  /**
   * The first parked operation, if a new operation on `keys` would be parked, too. A "parked"
   * operation has left the line to wait for an earlier call on its key (`send_queue.ts`). The calls
   * on a busy key pass the line at once, so the line alone would not show how long they wait.
   */
  #firstParkedAhead(keys: readonly string[]): PendingOperation | undefined {
    const { firstParked } = this.#queue;
    if (firstParked === undefined) return undefined;
    const isBusy = (key: string) =>
      this.#queue.isParked(this.#order.lastOn(key));
    return keys.some(isBusy) ? firstParked : undefined;
  }

  /** The sequence number for a write of `keys` that is about to be added. */
  #nextSequence(keys: readonly string[]): number {
    this.#moveReadsIntoLog(keys);
    return this.#session.lastSequence + 1;
  }

  /** Puts a new operation behind the earlier calls on its keys, and into the send queue. */
  #add(pending: PendingOperation): void {
    const { signal } = pending;
    this.#lastId = pending.id;
    this.#client.waitingBytes += pending.memoryBytes;
    this.#order.add(pending);
    if (pending.isWrite) {
      this.#client.beginWrite();
      this.#session.begin();
      if (pending.earlier !== null) leaveOrderToStore(pending);
    } else if (pending.earlier !== null) {
      pending.issuedAtSequence = this.#session.lastSequence;
    }
    if (signal !== undefined) this.#listen(pending, signal);
    this.#queue.push(pending);
  }

  /** Returns what the caller gets for an operation that ends without a result. */
  #giveUp<Reason>(
    pending: PendingOperation,
    reason: Reason,
  ): Reason | DkvError {
    const maybeApplied = mayTakeEffect(pending);
    if (maybeApplied) this.#session.giveUp();
    return finalError(reason, { maybeApplied });
  }

  /**
   * Call before a write of `keys`. Gives sequence numbers to the reads of these keys that still
   * wait for an earlier write, so that the store runs them between the two writes. Otherwise, the
   * new write would wait for the reads, and the reads for the earlier write: a round trip each.
   */
  #moveReadsIntoLog(keys: readonly string[]): void {
    for (const key of keys) {
      this.#order.readsOn(key)?.forEach((read) => {
        if (!this.#mayMoveIntoLog(read)) return;
        read.earlier?.forEach((write) => this.#queue.unparkBehind(write));
        read.sequence = this.#session.begin();
        leaveOrderToStore(read);
      });
    }
  }

  /**
   * True if a read still waits for a write, and may get a sequence number now.
   *
   * The send queue stops at an operation whose number is `SEQUENCES_MAX` ahead of the oldest
   * unsettled write. If that write were queued behind the read, neither would ever be sent. So the
   * read's number must either be within that window already, or the read must be so recent that
   * all writes behind it have numbers close to the number of the read.
   */
  #mayMoveIntoLog(read: PendingOperation): boolean {
    const { lastSequence, doneBelow } = this.#session;
    const isWaiting = read.issuedAtSequence > 0 && read.sequence === 0 &&
      read.attempts === 0 && !read.settled &&
      read.earlier?.some(isInLog) === true;
    // `endMs` is Infinity if the read was called in the present iteration of the event loop.
    const isNew = read.joined.endMs === Infinity &&
      lastSequence < read.issuedAtSequence + SEQUENCES_MAX / 2;
    return isWaiting && (isNew || lastSequence + 1 < doneBelow + SEQUENCES_MAX);
  }

  #listen(pending: PendingOperation, signal: AbortSignal): void {
    const abort = () => {
      const reason = this.#giveUp(pending, signal.reason);
      this.#settle(pending).reject(reason);
    };
    pending.unlisten = onAbort(signal, abort);
  }

  /** Marks an operation as settled, and releases the calls that have waited for it. */
  #settle(pending: PendingOperation): PendingOperation {
    assert(!pending.settled, () => `Operation ${pending.id} is settled twice`);
    pending.settled = true;
    pending.unlisten?.();
    this.#client.waitingBytes -= pending.memoryBytes;
    this.#order.remove(pending);
    this.#queue.remove(pending);
    if (pending.sequence > 0) this.#session.unsettled.delete(pending.sequence);
    if (pending.isWrite) this.#client.endWrite();
    return pending;
  }
}

/**
 * True for an unsettled operation that goes through the log, so that a request can name it. Only
 * such operations can follow or be followed.
 */
function isInLog({ sequence, settled }: PendingOperation): boolean {
  return sequence > 0 && !settled;
}

/**
 * Adds the sequence numbers of the earlier operations on its keys to the request of an operation.
 * The store then applies the operation only after them, so the client can send it right behind
 * them, without waiting for their results.
 */
function leaveOrderToStore(pending: PendingOperation): void {
  const earlier = new Set(pending.earlier);
  const follows = [...earlier].filter(isInLog).slice(0, FOLLOWED_MAX);
  if (follows.length === 0) return;
  for (const followed of follows) earlier.delete(followed);
  pending.earlier = [...earlier];
  pending.follows = follows;
  pending.setFollowed(follows.map(({ sequence }) => sequence));
}

/** True for a write that a node may have received, and has not refused. */
function mayTakeEffect(pending: PendingOperation): boolean {
  return pending.isWrite && (pending.maybeApplied || pending.isInFlight);
}

/**
 * The common prefix of a range's keys, if the operation is the first batch of that range's delete.
 * See `OrderedCall.barrierPrefix`.
 */
function barrierPrefixOf(operation: Request): string | undefined {
  if (operation.type !== "delete" || operation.batch?.sinceRevision) {
    return undefined;
  }
  return operation.range && commonPrefixOf(operation.range);
}

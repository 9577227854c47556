/**
 * Keeps a run from committing only a part of its work if its function returns without awaiting its
 * calls, as with `forEach(async …)`.
 *
 * The run waits for the writes and the reads that have begun. A call that begins after the
 * function has returned is _late_: it is refused, and fails the run. Including it would be a guess,
 * because the code that made it may still throw, or go on after a timer. A call that comes only
 * after such other work is refused, too, but the commit may be under way by then.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { nextTurn, setImmediate } from "../transport/runtime.ts";

/**
 * The promise of an asynchronous write in a transaction: a collection's write, or `putIfAbsent`. It
 * records whether the program has awaited it. If not, nobody has seen its error, and the
 * transaction must fail instead of committing without the write.
 */
class WritePromise<Result> extends Promise<Result> {
  isAwaited = false;
  hasFailed = false;

  override then<Value = Result, Recovery = never>(
    onValue?: ((result: Result) => Value | PromiseLike<Value>) | null,
    onError?: ((error: unknown) => Recovery | PromiseLike<Recovery>) | null,
  ): Promise<Value | Recovery> {
    this.isAwaited = true;
    return super.then(onValue, onError);
  }
}

/**
 * Once the function has returned, await `finishWrites`, and then `finishReads`.
 *
 * @internal
 */
export class UnawaitedCalls {
  /** The asynchronous writes that are still running, or have failed. */
  readonly #writes = new Set<WritePromise<unknown>>();
  /** The waits for the store that haven't ended. */
  readonly #reads = new Set<Promise<unknown>>();
  #isClosed = false;
  /** The error of the first late call. */
  #lateError: DkvError | undefined;

  /** Makes all further calls late. */
  close(): void {
    this.#isClosed = true;
  }

  /** @throws {DkvError} CANCELLED if the present call is late. */
  checkNotLate(): void {
    if (this.#isClosed) throw this.#noteLateCall();
  }

  /** Registers an asynchronous write. Give the returned promise to the program. */
  trackWrite<Result>(write: Promise<Result>): Promise<Result> {
    if (this.#isClosed) {
      // A write with an invalid value never reaches `checkNotLate`.
      this.#noteLateCall();
      return write;
    }
    const result = new WritePromise<Result>((resolve) => resolve(write));
    this.#writes.add(result);
    result.then(
      () => this.#writes.delete(result),
      () => result.hasFailed = true,
    );
    // The `then` above has set this flag, but only a `then` of the program counts.
    result.isAwaited = false;
    return result;
  }

  /** Registers a read's wait for the store, and returns it. */
  trackRead<Result>(read: Promise<Result>): Promise<Result> {
    const done = () => this.#reads.delete(read);
    this.#reads.add(read);
    read.then(done, done);
    return read;
  }

  /**
   * Waits for the writes that are still running. Throws the error of a failed write, unless the
   * function has awaited that write and so has seen the error.
   */
  async finishWrites(): Promise<void> {
    for (const write of this.#writes) {
      if (write.hasFailed && write.isAwaited) this.#writes.delete(write);
    }
    for (const write of this.#writes) await write;
  }

  /**
   * Waits for the reads that are still running, and for the code that awaits them.
   *
   * @throws {DkvError} CANCELLED if that code has made a late call.
   */
  async finishReads(): Promise<void> {
    this.close();
    // A write may have begun in the microtasks since `finishWrites`.
    if (this.#writes.size > 0) await this.finishWrites();
    // A read that needs no request, or hasn't sent it yet, consists only of microtasks.
    await new Promise<void>((resolve) => setImmediate(resolve));
    while (this.#reads.size > 0 && this.#lateError === undefined) {
      await Promise.allSettled(this.#reads);
      await new Promise<void>((resolve) => nextTurn(resolve));
    }
    if (this.#lateError !== undefined) throw this.#lateError;
  }

  #noteLateCall(): DkvError {
    const text = "The transaction is over: await all calls in its function";
    const error = new DkvError("CANCELLED", text, {
      advice:
        "use `tx` only inside its function, and await its reads there, with `for … of` or `Promise.all` instead of `forEach`",
    });
    this.#lateError ??= error;
    return error;
  }
}

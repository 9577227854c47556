/**
 * The types of the results of jobs, with and without a schema.
 *
 * @module
 */

import type { Value } from "../calls/keys.ts";
import type { QueueMessage } from "../operations/queue_message.ts";

/** The types that a queue's results have on their way. `Client.queue` chooses them. */
export interface ResultTypes {
  /** What a handler passes to `complete`. */
  readonly input: unknown;
  /** What a handler returns. */
  readonly returned: unknown;
  /** What a waiter gets. */
  readonly output: unknown;
}

/** The results of a queue without a schema for them. What a handler returns is ignored. */
export interface PlainResults extends ResultTypes {
  /** Text, bytes or nothing. */
  readonly input: Value | void;
  /** The stored bytes; null if there are none. */
  readonly output: Uint8Array | null;
}

/** The results of a queue with a schema for them. */
export interface TypedResults<Input, Output = Input> extends ResultTypes {
  /** The input of the schema. */
  readonly input: Input;
  /** The result. It is ignored if the handler has called `complete`. */
  readonly returned: Input | PromiseLike<Input>;
  /** The output of the schema. */
  readonly output: Output;
}

/** A message whose job has succeeded. */
export interface CompletedMessage<Result = Uint8Array | null>
  extends Omit<QueueMessage, "result"> {
  /**
   * The output of the schema for results. Without such a schema, the bytes, or null.
   *
   * @throws {DkvError} MESSAGE_NOT_KEPT if there is a schema, but the result is no longer kept.
   */
  readonly result: Result;
}

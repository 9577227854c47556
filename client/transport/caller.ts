/**
 * Adds the caller to the stack of an error.
 *
 * An error is created when a response arrives, so its stack only contains the code that reads from
 * the socket. But the runtime knows which functions wait for a promise, and adds them to the stack
 * of an error that is created while the promise is being rejected. Calls that succeed pay nothing
 * for this.
 *
 * @module
 */

import { DkvError, OutcomeUnknownError } from "../../base/errors.ts";
import { PendingLoginError } from "./retry.ts";

/**
 * Copies an error. In the `catch` block behind an `await`, the stack of the copy contains the
 * functions that wait for the current function. Any error that is not a `DkvError` is returned
 * unchanged.
 */
export function withCaller(error: unknown): unknown {
  if (!(error instanceof DkvError)) return error;
  const { code, message, cause, violation, advice } = error;
  if (error instanceof OutcomeUnknownError) {
    // The message may say what is known, such as that only some of the writes are confirmed.
    return Object.assign(new OutcomeUnknownError(cause), { message });
  }
  const options = { violation, advice, ...cause !== undefined && { cause } };
  if (error instanceof PendingLoginError) {
    return new PendingLoginError(message, options);
  }
  return new DkvError(code, message, options);
}

/**
 * Like {@linkcode withCaller}, for a call of many requests. Its error may come from a timer, or
 * from so deep within the client that the ten frames of a stack end before the program. The error
 * keeps its class and its own frames, which may show a line of a transaction's function.
 */
export function addCaller(error: unknown): unknown {
  if (!(error instanceof DkvError)) return error;
  const stack = error.stack ?? "";
  // Several calls can share an error, whose stack must not grow with each of them.
  const frames = (new Error().stack ?? "").split("\n")
    .filter((frame) => /\basync\b/.test(frame) && !stack.includes(frame));
  error.stack = [stack, ...frames].join("\n");
  return error;
}

/**
 * Returns a promise that rejects with a copy of the error. Resolve a caller's promise with it,
 * instead of rejecting the caller's promise: the stack of the copy then shows the waiting caller.
 */
export async function rejected(error: unknown): Promise<never> {
  // The caller's promise subscribes to this promise only in a later microtask. Until then, the
  // runtime can't see who waits for this function.
  await null;
  await null;
  throw withCaller(error);
}

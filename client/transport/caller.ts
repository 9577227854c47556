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

/**
 * Copies an error. In the `catch` block behind an `await`, the stack of the copy contains the
 * functions that wait for the current function. Any error that is not a `DkvError` is returned
 * unchanged.
 */
export function withCaller(error: unknown): unknown {
  if (!(error instanceof DkvError)) return error;
  const { code, message, cause } = error;
  if (error instanceof OutcomeUnknownError) {
    return new OutcomeUnknownError(cause);
  }
  return new DkvError(code, message, cause === undefined ? {} : { cause });
}

/** Rejects with the error. Resolve a promise with this, to add its waiting callers to the stack. */
export async function rejected(error: unknown): Promise<never> {
  // The other promise subscribes to this promise in the next microtask.
  await null;
  await null;
  throw withCaller(error);
}

/**
 * Keeps the outcome honest for an operation that takes several calls.
 *
 * @module
 */

import { OutcomeUnknownError } from "./errors.ts";

/** Awaits a step after a change, whose error must not have `noEffect`. `known` says what was changed. */
export function afterChange<T>(step: Promise<T>, known: string): Promise<T> {
  return step.catch((cause) =>
    Promise.reject(new OutcomeUnknownError(cause, known))
  );
}

/**
 * Keeps the outcome honest for an operation that takes several calls.
 *
 * @module
 */

import { DkvError, OutcomeUnknownError } from "./errors.ts";

/**
 * Awaits a step after a change, whose error must not have `noEffect`. `known` says what was
 * changed.
 */
export function afterChange<T>(step: Promise<T>, known: string): Promise<T> {
  return step.catch((cause) =>
    Promise.reject(new OutcomeUnknownError(cause, known))
  );
}

/**
 * Like `Promise.all` for independent writes, but waits for all of them. The error has `noEffect`
 * only if none can have had an effect.
 */
export async function allWrites<T>(
  writes: readonly Promise<T>[],
): Promise<T[]> {
  const settled = await Promise.allSettled(writes);
  const errors = settled.flatMap((one) =>
    one.status === "rejected" ? [one.reason] : []
  );
  if (errors.length === 0) return await Promise.all(writes);
  const unknown = errors.find((one) =>
    one instanceof DkvError && !one.noEffect
  );
  if (errors.length === writes.length) throw unknown ?? errors[0];
  throw new OutcomeUnknownError(
    errors[0],
    "Only some of the writes are confirmed",
  );
}

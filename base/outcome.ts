/**
 * Errors for a task that consists of several calls, such as the delete of a range in batches. Once
 * one call has changed something, the task must not fail with an error whose `noEffect` is true,
 * even if a later call does: `DkvError.noEffect` promises the program that nothing was changed.
 *
 * @module
 */

import { attemptText, DkvError, OutcomeUnknownError } from "./errors.ts";

/**
 * The error of an operation that has certainly failed, but has left something behind, such as an
 * index whose build has failed. It has the code of its cause, and `noEffect` is false.
 */
export class LeftoverError extends DkvError {
  /** `known` describes the partial result. Omit `known` if the cause describes that result. */
  constructor(cause: DkvError, known?: string) {
    const text = attemptText(cause);
    super(cause.code, known === undefined ? text : `${known}: ${text}`, {
      advice: cause.advice,
      cause,
      violation: cause.violation,
    });
  }

  override get noEffect(): boolean {
    return false;
  }
}

/**
 * Runs a task, which calls `noteChange` when one of its calls has changed something, or may have.
 * From then on, an error that claims to have had no effect becomes an
 * {@linkcode OutcomeUnknownError}. `known` describes the changes.
 */
export async function inSteps<T>(
  run: (noteChange: (known: string) => void) => Promise<T>,
): Promise<T> {
  let changed: string | undefined;
  try {
    return await run((known) => changed = known);
  } catch (error) {
    const claimsNoEffect = error instanceof DkvError && error.noEffect;
    if (changed === undefined || !claimsNoEffect) throw error;
    throw new OutcomeUnknownError(error, changed);
  }
}

/**
 * Awaits a call that follows a change. If the call fails, its error becomes an
 * {@linkcode OutcomeUnknownError}, because the operation as a whole has had an effect. `known` says
 * what was changed.
 */
export function afterChange<T>(call: Promise<T>, known: string): Promise<T> {
  return call.catch((cause) =>
    Promise.reject(new OutcomeUnknownError(cause, known))
  );
}

/**
 * Like `Promise.all` for independent writes, but waits for all of them even if some fail. The error
 * has `noEffect` only if every write has failed without an effect.
 */
export async function allWrites<T>(
  writes: readonly Promise<T>[],
): Promise<T[]> {
  const settled = await Promise.allSettled(writes);
  const errors = settled.flatMap((result) =>
    result.status === "rejected" ? [result.reason] : []
  );
  if (errors.length === 0) return await Promise.all(writes);
  const unknown = errors.find((error) =>
    error instanceof DkvError && !error.noEffect
  );
  if (errors.length === writes.length) throw unknown ?? errors[0];
  throw new OutcomeUnknownError(
    errors[0],
    "Only some of the writes are confirmed",
  );
}

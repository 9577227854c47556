/**
 * Errors for an operation that consists of several calls. Once one call has changed something, the
 * operation must not fail with an error whose `noEffect` is true, even if a later call does:
 * `DkvError.noEffect` promises the program that nothing was changed.
 *
 * Here, an _operation_ is a whole task, such as the delete of a range in batches, and a _step_ is
 * one of its calls.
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
 * Runs an operation whose steps call `noteChange` when they have changed something, or may have.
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
 * Awaits a step that follows a change. If the step fails, its error becomes an
 * {@linkcode OutcomeUnknownError}, because the operation as a whole has had an effect. `known` says
 * what was changed.
 */
export function afterChange<T>(step: Promise<T>, known: string): Promise<T> {
  return step.catch((cause) =>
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

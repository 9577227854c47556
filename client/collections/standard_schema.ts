/**
 * The interface Standard Schema 1, and the only place that calls a program's schema.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import { outsideAllFunctions } from "../transactions/running_functions.ts";
import type { SchemaIssue } from "./invalid_value.ts";

/** The part of a Standard Schema that {@linkcode Collection} uses. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The properties that the standard defines. */
  readonly "~standard": {
    readonly validate: (
      value: unknown,
    ) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?:
      | { readonly input: Input; readonly output: Output }
      | undefined;
  };
}

/** What a {@linkcode StandardSchema} says about a value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

/**
 * Runs a schema. A schema may look up other records, but gets no `tx`. Inside the function of a
 * transaction, the client would refuse such a read, so the schema runs as if no such function were
 * running.
 *
 * @internal
 */
export function validate<Output>(
  value: unknown,
  schema: StandardSchema<unknown, Output>,
): SchemaResult<Output> | Promise<SchemaResult<Output>> {
  return outsideAllFunctions(() => schema["~standard"].validate(value));
}

/**
 * Runs a schema on a value that the client has made to test the schema. For example, the client
 * passes the schema its own output, to learn whether a read would change a stored record. A
 * transform may throw for such a value, because it was written for the program's input, so an
 * exception counts as a refusal.
 *
 * @internal
 */
export function validateSafely(
  value: unknown,
  schema: StandardSchema,
): SchemaResult<unknown> | Promise<SchemaResult<unknown>> {
  try {
    const result = validate(value, schema);
    return isPromise(result) ? result.catch(asRefusal) : result;
  } catch (error) {
    return asRefusal(error);
  }
}

function asRefusal(error: unknown): SchemaResult<never> {
  return { issues: [{ message: String(error) }] };
}

/** Like `then`, but calls `next` at once if the value isn't a promise. @internal */
export function andThen<Value, Result>(
  value: Value | Promise<Value>,
  next: (value: Value) => Result | Promise<Result>,
): Result | Promise<Result> {
  return isPromise(value) ? value.then(next) : next(value);
}

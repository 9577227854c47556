/**
 * Checks JSON values with any validator that implements Standard Schema 1, such as Zod, Valibot or ArkType.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Entry } from "../result.ts";

/** The part of a Standard Schema that {@linkcode JsonView} uses. */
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
  | {
    readonly issues: readonly {
      readonly message: string;
      readonly path?:
        | readonly (PropertyKey | { readonly key: PropertyKey })[]
        | undefined;
    }[];
  };

/** @internal */
export function checkSchema(schema: StandardSchema | undefined): void {
  if (
    schema !== undefined &&
    typeof schema?.["~standard"]?.validate !== "function"
  ) {
    throw new TypeError(
      "schema must implement Standard Schema, as the schemas of Zod and Valibot do",
    );
  }
}

/**
 * Returns what the schema makes of a value; a promise only if the schema is asynchronous.
 *
 * @throws {DkvError} VALUE_INVALID
 * @internal
 */
export function parseJson<Output>(
  entry: Pick<Entry, "key" | "text">,
  schema: StandardSchema<unknown, Output> | undefined,
): Output | Promise<Output> {
  const invalid = (reason: string) =>
    new DkvError(
      "VALUE_INVALID",
      `The value of ${JSON.stringify(entry.key)} ${reason}`,
    );
  let value: Output;
  try {
    value = JSON.parse(entry.text());
  } catch {
    throw invalid("isn't JSON");
  }
  const unwrap = (result: SchemaResult<Output>) => {
    if (result.issues === undefined) return result.value;
    const issues = result.issues.map(({ message, path = [] }) => {
      const names = path.map((one) =>
        String(typeof one === "object" ? one.key : one)
      );
      return names.length === 0 ? message : `${names.join(".")}: ${message}`;
    });
    throw invalid(`doesn't match the schema: ${issues.join("; ")}`);
  };
  const result = schema?.["~standard"].validate(value) ?? { value };
  return result instanceof Promise ? result.then(unwrap) : unwrap(result);
}

/**
 * Checks JSON against a schema of zod, with messages that name the field, the limit and the value.
 *
 * @module
 */

import { z } from "zod";
import { withoutSecrets } from "./encoding/text.ts";

/** The path of a field, such as `["nodes", 0, "id"]`; empty for the whole value. */
export type FieldPath = readonly PropertyKey[];

/**
 * Returns the value with its defaults filled in.
 *
 * @param refuse gets the first mistake, such as `expected a string, found 1`, and its field.
 */
export function checkJson<Value>(
  json: unknown,
  { schema, refuse }: {
    schema: z.ZodType<Value>;
    refuse: (problem: string, field: FieldPath) => never;
  },
): Value {
  const result = schema.safeParse(json, { error: describe });
  if (result.success) return result.data;
  // A misspelled field is also missing, but the list of known fields helps more.
  const { issues } = result.error;
  const unknown = issues.find((issue) => issue.code === "unrecognized_keys");
  const { path, message } = unknown ?? issues[0]!;
  return refuse(message, [...path, ...unknown?.keys.slice(0, 1) ?? []]);
}

/** An integer from `min` to `max`. */
export function integer(min: number, max: number): z.ZodInt {
  return z.int({
    error: ({ input }) =>
      Number.isInteger(input)
        ? `${input} is out of range, expected ${min} to ${max}`
        : `expected an integer, found ${kindOf(input)}`,
  }).min(min).max(max);
}

/** A string for which `problemOf` returns null. */
export function checkedString(
  problemOf: (text: string) => string | null,
): z.ZodString {
  return z.string().superRefine((text, context) => {
    const problem = problemOf(text);
    if (problem === null) return;
    // The message may quote any part of the text, which might contain a password. So the message is
    // made again from the text without its secrets.
    context.addIssue(problemOf(withoutSecrets(text)) ?? "invalid");
  });
}

/** Quotes a name or an address for a message; long ones are cut. */
export function show(value: unknown): string {
  const text = JSON.stringify(withoutSecrets(String(value)));
  return text.length <= 60 ? text : `${text.slice(0, 57)}…`;
}

/**
 * Describes a value of the wrong type for an error message. Strings, arrays and objects are only
 * named, not quoted, because they may hold a secret that was put into the wrong field. The
 * exceptions are empty values, and strings of up to five digits, such as a port in quotes.
 */
function kindOf(value: unknown): string {
  const json = JSON.stringify(value) ?? "nothing";
  if (!/^["[{]/.test(json) || /^("\d{0,5}"|\[]|{})$/.test(json)) return json;
  if (typeof value === "string") return "a string";
  return Array.isArray(value) ? "an array" : "an object";
}

const TYPE_NAMES: Readonly<Record<string, string>> = {
  array: "an array",
  boolean: "true or false",
  object: "an object",
};

/** dkv's wording for a mistake that zod has found. Undefined keeps zod's own message. */
function describe(issue: z.core.$ZodRawIssue): string | undefined {
  const { code, input, inst } = issue;
  if (input === undefined) return "missing";
  if (code === "invalid_type") {
    const expected = TYPE_NAMES[issue.expected] ?? `a ${issue.expected}`;
    return `expected ${expected}, found ${kindOf(input)}`;
  }
  if (code === "unrecognized_keys" && inst instanceof z.ZodObject) {
    return `unknown field, known: ${Object.keys(inst.shape).join(", ")}`;
  }
  if (code === "too_small") return "empty, expected at least 1 element";
  if (code !== "too_big") return undefined;
  return Array.isArray(input)
    ? `${input.length} elements, expected at most ${issue.maximum}`
    : `${String(input).length} characters, expected 1 to ${issue.maximum}`;
}

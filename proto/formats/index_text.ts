/**
 * What people type and read about indexes, in `dkv index` and in the console.
 *
 * @module
 */

import { encodeExtendedJson } from "./extended_json.ts";

/** A date as tables show it: `2026-12-25T10:15:00Z`, with milliseconds only if it has some. */
export function dateText(date: Date): string {
  return date.toISOString().replace(".000", "");
}

/**
 * Converts a typed value of a query to Extended JSON. A word that is JSON stays as it is, so `25`
 * is a number and `"25"` a text. A word in the form of {@linkcode dateText}, or with `.000`, is a
 * date. Any other word is a text.
 */
export function typedValueJson(word: string): string {
  try {
    JSON.parse(word);
    return word;
  } catch {
    const date = new Date(word);
    const isDate = !Number.isNaN(date.getTime()) &&
      dateText(date) === word.replace(".000", "");
    return isDate ? encodeExtendedJson(date) : JSON.stringify(word);
  }
}

/** Splits a typed list of fields, such as `customer, createdAt`. */
export function typedFields(list: string): string[] {
  return list.split(",").map((field) => field.trim());
}

/** `ready`, `failed`, or `building 42 %`. */
export function stateText(
  { state, progress }: { readonly state: string; readonly progress: number },
): string {
  return state === "building" ? `building ${progress} %` : state;
}

/** A condition of a partial index; `equals` is in Extended JSON. */
interface Condition {
  readonly field: string;
  readonly equals: string;
}

/** Parses a typed condition such as `deletedAt=null`; null if it has no field or no value. */
export function typedCondition(word: string): Condition | null {
  const [, field, value] = word.trim().match(/^([^=]+?)\s*=\s*(.+)$/s) ?? [];
  return field && value ? { field, equals: typedValueJson(value) } : null;
}

/** A condition as {@linkcode typedCondition} reads it. */
export function conditionText({ field, equals }: Condition): string {
  return `${field}=${equals}`;
}

/** The options of an index in words, such as `ignores case` and `where deletedAt=null`. */
export function optionTexts(
  { ignoreCase, where = [] }: {
    readonly ignoreCase?: boolean | undefined;
    readonly where?: readonly Condition[] | undefined;
  },
): string[] {
  const conditions = where.map((condition) =>
    `where ${conditionText(condition)}`
  );
  return ignoreCase ? ["ignores case", ...conditions] : conditions;
}

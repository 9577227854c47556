/**
 * Turns a filter that the user has typed (`filter_form.ts`) into the condition that the nodes test.
 *
 * @module
 */

import type { ConditionMessage } from "../proto/formats/filter_message.ts";
import { conditionText, typedValueJson } from "../proto/formats/index_text.ts";

export const COMPARISONS = [
  "equals",
  "contains",
  "is at least",
  "is at most",
] as const;

/** The operators of `dkv index query --filter`. */
const OPERATORS = {
  equals: "=",
  contains: "~",
  "is at least": ">=",
  "is at most": "<=",
} as const;

/** A filter as the user has typed it. */
export interface FieldFilter {
  /**
   * The name of a field, with dots for a nested field: `address.city`. Spaces around it only count
   * within quotes.
   */
  readonly field: string;
  readonly comparison: typeof COMPARISONS[number];
  /** For `contains`, a part of a text, which may be in quotes. Otherwise `25`, `"25"` or `null`. */
  readonly word: string;
}

/** @throws {DkvError} INDEX_INVALID for a time that doesn't exist. */
export function conditionOf(filter: FieldFilter): ConditionMessage {
  const common = { field: pathOf(filter), isNegated: false };
  const operand = operandOf(filter);
  switch (filter.comparison) {
    case "equals":
      return { ...common, anyOf: { equals: [operand] } };
    case "contains":
      return { ...common, contains: operand };
    case "is at least":
      return { ...common, gte: operand };
    case "is at most":
      return { ...common, lte: operand };
  }
}

/** The value of the flag `--filter` for the same condition. Throws like {@linkcode conditionOf}. */
export function filterWord(filter: FieldFilter): string {
  const field = conditionText({ field: pathOf(filter), equals: "" });
  return field.slice(0, -1) + OPERATORS[filter.comparison] + operandOf(filter);
}

function pathOf({ field }: FieldFilter): string {
  return unquoted(field.trim());
}

/** The value of a filter in Extended JSON. */
function operandOf({ comparison, word }: FieldFilter): string {
  return comparison === "contains"
    ? JSON.stringify(unquoted(word))
    : typedValueJson(word);
}

/** The text that a word in quotes stands for. Any other word stands for itself. */
function unquoted(word: string): string {
  try {
    const json = JSON.parse(word);
    return typeof json === "string" ? json : word;
  } catch {
    return word;
  }
}

/**
 * Turns the console's form "Filter by any field" (`scan_view.ts`) into the condition that the nodes
 * test.
 *
 * @module
 */

import type { ConditionMessage } from "../proto/formats/filter_message.ts";
import { typedValueJson } from "../proto/formats/index_text.ts";

export const COMPARISONS = [
  "equals",
  "contains",
  "is at least",
  "is at most",
] as const;

/** A filter as the user has typed it. */
export interface FieldFilter {
  /** The name of a field, with dots for a nested field: `address.city`. */
  readonly field: string;
  readonly comparison: typeof COMPARISONS[number];
  /** For `contains`, a part of a text, which may be in quotes. Otherwise `25`, `"25"` or `null`. */
  readonly word: string;
}

/** @throws {DkvError} INDEX_INVALID for a time that doesn't exist. */
export function conditionOf(
  { field, comparison, word }: FieldFilter,
): ConditionMessage {
  const common = { field, isNegated: false };
  switch (comparison) {
    case "equals":
      return { ...common, anyOf: { equals: [typedValueJson(word)] } };
    case "contains":
      return { ...common, contains: JSON.stringify(unquoted(word)) };
    case "is at least":
      return { ...common, gte: typedValueJson(word) };
    case "is at most":
      return { ...common, lte: typedValueJson(word) };
  }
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

/**
 * Converts between the two forms in which the console has the definition of an index. An
 * `IndexDefinition` is what the client library takes. An `Index` has only texts, so that forms,
 * URLs and commands can hold it: its prefix has one character for each byte, and the values of its
 * conditions are JSON.
 *
 * @module
 */

import { fromLatin1 } from "../base/encoding/latin1.ts";
import {
  type FieldValue,
  type IndexDefinition,
  toIndex,
} from "../client/operations/index_query.ts";
import { Prefix } from "../client/calls/prefix.ts";
import { decodeExtendedJson } from "../proto/formats/extended_json.ts";
import {
  fieldText,
  hasWords,
  isDescending,
  sortFieldsOf,
  wordPathsOf,
} from "../proto/formats/index_field.ts";
import { typedValueJson } from "../proto/formats/index_text.ts";

export type Index = ReturnType<typeof toIndex>;

/** How the values of a column are sorted. */
export type Order = "ascending" | "descending";

/** The order in which an index has the values of a field. */
export function orderOf(field: string): Order {
  return isDescending(field) ? "descending" : "ascending";
}

/** Parses a value that the user typed. The library checks later that it is a `FieldValue`. */
export function typedValue(word: string): FieldValue {
  return decodeExtendedJson(typedValueJson(word)) as FieldValue;
}

export function fromDefinition(definition: IndexDefinition): Index {
  return toIndex(definition, new Prefix(""));
}

/** @throws {Error} if a field has two conditions. */
export function toDefinition(index: Index): IndexDefinition {
  const { prefix, where = [] } = index;
  const values = new Map(
    where.map(({ field, equals }) => [field, typedValue(equals)]),
  );
  if (values.size < where.length) {
    throw new Error("A field can have only one condition.");
  }
  return {
    ...index,
    prefix: fromLatin1(prefix),
    fields: sortFieldsOf(index).map(fieldText),
    ...hasWords(index) && { words: wordPathsOf(index) },
    where: Object.fromEntries(values),
  };
}

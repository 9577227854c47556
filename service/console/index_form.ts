/**
 * An index as forms, URLs and commands have it: its prefix is `Bytes`, and its conditions are
 * texts.
 *
 * @module
 */

import { fromLatin1 } from "../../base/latin1.ts";
import {
  type FieldValue,
  type IndexDefinition,
  toIndex,
} from "../../client/operations/index_query.ts";
import { Prefix } from "../../client/calls/prefix.ts";
import { decodeExtendedJson } from "../../proto/formats/extended_json.ts";
import { typedValueJson } from "../../proto/formats/index_text.ts";

export type Index = ReturnType<typeof toIndex>;

/** Parses a value that the user typed. The library checks later that it is a `FieldValue`. */
export function typedValue(word: string): FieldValue {
  return decodeExtendedJson(typedValueJson(word)) as FieldValue;
}

export function fromDefinition(definition: IndexDefinition): Index {
  return toIndex(definition, new Prefix(""));
}

export function toDefinition(
  { prefix, where = [], ...rest }: Index,
): IndexDefinition {
  const values = new Map(
    where.map(({ field, equals }) => [field, typedValue(equals)]),
  );
  if (values.size < where.length) {
    throw new Error("A field can have only one condition.");
  }
  return {
    ...rest,
    prefix: fromLatin1(prefix),
    where: Object.fromEntries(values),
  };
}

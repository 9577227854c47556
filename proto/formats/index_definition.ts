/**
 * Compares the definitions of indexes. Two indexes with the same prefix and name may differ in
 * their _variant_: their fields, conditions and options.
 *
 * @module
 */

import { encodeJson, type IndexShape } from "./index_entry.ts";
import { terminatedText } from "./index_value.ts";

/** The message `Index` of `proto/kvstore.proto`. */
export interface IndexMessage extends IndexShape {
  readonly prefix: string;
  readonly name: string;
  readonly unique: boolean;
}

/**
 * Bytes that are equal for two indexes if their fields and options mean the same. The order of the
 * conditions doesn't matter, nor how their values are spelled. The bytes are part of a stored key.
 */
export function variantOf(index: IndexMessage): string {
  // "?" stands for a value that no condition may have, such as a text that isn't JSON.
  const conditions = index.where?.map(({ field, equals }) =>
    `w${terminatedText(field)}${encodeJson(equals) ?? "?"}`
  );
  let variant = conditions?.sort().join("") ?? "";
  if (index.ignoreCase) variant += "i";
  variant += index.unique ? "u" : "-";
  for (const field of index.fields) variant += terminatedText(field);
  return variant;
}

export function isSameIndex(a: IndexMessage, b: IndexMessage): boolean {
  return a.name === b.name && a.prefix === b.prefix &&
    variantOf(a) === variantOf(b);
}

/**
 * Turns the values of a collection into the values of MongoDB's driver, without any code of dkv.
 *
 * @module
 */

import { BSON, type Document } from "mongodb";

export function toBson(value: unknown): unknown {
  if (typeof value === "bigint") return BSON.Long.fromBigInt(value);
  if (typeof value === "number") {
    return Object.is(value, value | 0)
      ? new BSON.Int32(value)
      : new BSON.Double(value);
  }
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Date) return value;
  if (value instanceof Uint8Array) return new BSON.Binary(value);
  if (Array.isArray(value)) return value.map(toBson);
  const isWrapper = Object.keys(value)[0]?.startsWith("$");
  return isWrapper ? BSON.EJSON.deserialize(value) : toDocument(value);
}

export function toDocument(fields: object): Document {
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [name, toBson(value)]),
  );
}

/** Canonical Extended JSON. The fields are sorted, because `$set` adds them in its own order. */
export function textOf(document: Document): string {
  const fields = Object.keys(document).sort().map((
    name,
  ) => [name, document[name]]);
  return BSON.EJSON.stringify(Object.fromEntries(fields), { relaxed: false });
}

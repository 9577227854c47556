/**
 * Reads a `.proto` file with protobufjs, for `proto_codec.ts`.
 *
 * @module
 */

import protobuf from "protobufjs";
import { assert } from "./errors.ts";
import type { Field, Schema } from "./proto_codec.ts";

/**
 * All messages of a file without imports.
 *
 * @param scalarOf can choose `latin1` for a field of type bytes, or `bigint` for one of type int64.
 */
export function schemaOf(
  text: string,
  scalarOf = (field: { name: string; type: string }): string => field.type,
): Schema {
  const schema: Record<string, Field[]> = {};
  const visit = (object: protobuf.ReflectionObject) => {
    if (object instanceof protobuf.Namespace) object.nestedArray.forEach(visit);
    if (!(object instanceof protobuf.Type)) return;
    assert(!(object.name in schema), `Two messages are named ${object.name}`);
    const fields = object.fieldsArray.toSorted((a, b) => a.id - b.id);
    const isUnion = fields.length > 1 &&
      fields.every(({ partOf, resolvedType }) =>
        partOf === object.oneofsArray[0] &&
        resolvedType instanceof protobuf.Type
      );
    schema[object.name] = fields.map((field) => {
      const { id, name, resolvedType } = field;
      const type = resolvedType instanceof protobuf.Enum
        ? namesOf(resolvedType)
        // Integers of 32 and 64 bits have the same encoding.
        : resolvedType?.name ?? scalarOf(field).replace("int32", "int64");
      if (field.repeated) return [id, name, type, "repeated"];
      if (field.partOf === null) return [id, name, type];
      return [id, name, type, isUnion ? "variant" : "optional"];
    });
  };
  // Imported messages are not resolved: only generated code reads and writes them.
  const local = text.replace(/kvstore\.v1\.[\w.]+ (?=\w+ = )/g, "DoneResult ");
  visit(protobuf.parse(local).root.resolveAll());
  return schema;
}

/** A `scalarOf` for `proto/kvstore.proto`, whose lease ids use all 64 bits. */
export function withBigintLeases(
  { name, type }: { name: string; type: string },
): string {
  return name === "lease" ? "bigint" : type;
}

/** The index of each name is its number. */
function namesOf({ values }: protobuf.Enum): string[] {
  const names: string[] = [];
  for (const [name, number] of Object.entries(values)) {
    names[number] = protobuf.util.camelCase(name.toLowerCase());
  }
  return names;
}

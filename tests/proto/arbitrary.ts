/**
 * Random values of any message in `proto/generated/`.
 *
 * @module
 */

import * as fc from "fast-check";
import protobuf from "protobufjs";
import type { Scalar } from "../../scripts/generate/scalars.ts";
import {
  type Kind,
  type Property,
  type Schema,
  valuesOf,
} from "../../scripts/generate/schema.ts";
import { latin1 } from "../store/arbitrary.ts";

const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
const integer = fc.oneof(fc.constant(0), fc.nat(300), fc.maxSafeInteger());
const bytes = fc.uint8Array({ maxLength: 200, size: "max" });
const text = fc.string({ unit: "grapheme", maxLength: 8 });

const SCALARS: Record<Scalar, fc.Arbitrary<unknown>> = {
  bigint: int64,
  bigUint64: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
  bool: fc.boolean(),
  bytes,
  clamped: fc.maxSafeInteger(),
  copy: bytes,
  int64: integer,
  latin1: latin1(20),
  lossyString: text,
  recurring: latin1(2),
  revision: integer,
  sfixed64: int64,
  string: text,
  textOrBytes: bytes,
  uint64: fc.maxSafeNat(),
  upperBound: latin1(8).map((end) => end || null),
  utf8: text.map((one) =>
    String.fromCharCode(...new TextEncoder().encode(one))
  ),
  wide: int64.map((one) =>
    Number.isSafeInteger(Number(one)) ? Number(one) : one
  ),
};

/**
 * Random messages with the shapes that `scripts/generate.ts` documents. Lists end at some `depth`.
 */
export function anyOf(
  kind: Kind,
  schema: Schema,
  depth = 0,
): fc.Arbitrary<unknown> {
  if (typeof kind === "string") return SCALARS[kind];
  if (kind instanceof protobuf.Enum) {
    return fc.constantFrom(...valuesOf(kind).map(([name]) => name));
  }
  const anyValue = (field: protobuf.Field) =>
    field.type.endsWith("32") && /^u?int64$/.test(`${schema.kindOf(field)}`)
      ? fc.nat(2 ** 31 - 1)
      : field.type === "string" && schema.kindOf(field) === "latin1"
      ? SCALARS.utf8
      : anyOf(schema.kindOf(field), schema, depth + 1);
  const anyProperty = (one: Property): fc.Arbitrary<unknown> => {
    if (one instanceof protobuf.OneOf) {
      return fc.oneof(
        ...one.fieldsArray.map((member) =>
          anyValue(member).map((value) => ({
            type: member.name,
            ...schema.spreadOf(member) ? value as object : { value },
          }))
        ),
      );
    }
    if (one.repeated) {
      const list: fc.Arbitrary<readonly unknown[]> = depth > 2
        ? fc.constant([])
        : fc.array(anyValue(one), { maxLength: 2 });
      // An empty list and no list are the same on the wire.
      return schema.isOptional(one)
        ? list.map((all) => all.length ? all : undefined)
        : list;
    }
    if (schema.isOptional(one)) {
      return fc.option(anyValue(one), { nil: undefined });
    }
    const isNullable = schema.kindOf(one) instanceof protobuf.Type &&
      !schema.isRequired(one);
    return isNullable ? fc.option(anyValue(one)) : anyValue(one);
  };
  const union = schema.unionOf(kind);
  if (union !== null) {
    const common = schema.commonOf(kind).map((
      one,
    ) => [one.name, anyProperty(one)]);
    return fc.tuple(anyProperty(union), fc.record(Object.fromEntries(common)))
      .map((parts) => Object.assign({}, ...parts));
  }
  const properties = schema.propertiesOf(kind);
  return fc.tuple(...properties.map(anyProperty)).map((values) =>
    Object.fromEntries(properties.map((one, at) => {
      // A oneof has at most one value.
      const isSecond = one instanceof protobuf.Field && one.partOf !== null &&
        one.partOf.fieldsArray.some((other) =>
          other.id < one.id && values[properties.indexOf(other)] !== undefined
        );
      return [one.name, isSecond ? undefined : values[at]];
    }))
  );
}

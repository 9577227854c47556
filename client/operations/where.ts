/**
 * The option `where` of a read, and its conversion to the conditions of `proto/kvstore.proto`.
 *
 * @module
 */

import { isPlainObject } from "../../proto/formats/extended_json.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { checkArgument, checkOptions, describe } from "../calls/arguments.ts";
import { checkOneType, encodeFieldValue } from "./index_query.ts";

/**
 * The operators of {@linkcode is}, for a field of the type `Value`. All must hold. In an array, one
 * element must pass all of them but `not`. Only values of a bound's own type pass that bound.
 */
export interface Operators<Value> {
  /** Above this value, in the order of an index. */
  readonly gt?: NonNullable<Value>;
  /** At least this value. */
  readonly gte?: NonNullable<Value>;
  /** Below this value. */
  readonly lt?: NonNullable<Value>;
  /** At most this value. */
  readonly lte?: NonNullable<Value>;
  /** Equal to one of these values. An empty array matches no record. */
  readonly anyOf?: readonly Value[];
  /**
   * Matches exactly the records that this value, or these other operators, wouldn't match. So it
   * matches an array without the value, and a missing field unless the value is null.
   */
  readonly not?: Value | WhereCondition<Value>;
  /** A text that has this part, ignoring case by the case folding of Unicode. */
  readonly contains?: [Value] extends [never] ? string
    : [Extract<Value, string>] extends [never] ? never
    : string;
}

/** The key of a property that exists only as a type. */
export declare const VALUE: unique symbol;

/** Operators for one field of a `where`. Only {@linkcode is} makes them. */
export interface WhereCondition<Value> {
  /** The type of the values with which the field is compared. */
  readonly [VALUE]: Value;
}

/** A condition without its field. */
type Test = Omit<api.FieldCondition, "field">;

/** No JSON has a symbol. This symbol is the same in all copies of the library in a program. */
const TESTS = Symbol.for("dkv.condition");

const OPERATORS = {
  gt: "any",
  gte: "any",
  lt: "any",
  lte: "any",
  anyOf: "array",
  not: "any",
  contains: "text",
} as const;

/**
 * Makes operators for a field of `where`. Any other value there tests equality, so the JSON of a
 * request can never act as an operator.
 *
 * ```ts
 * import { connect, is } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const tickets = kv.collection<{ title: string; priority: number }>("ticket/");
 * await tickets.put("1", { title: "Printer on fire", priority: 5 });
 * const where = { title: is({ contains: "printer" }), priority: is({ gte: 3 }) };
 * console.log(await tickets.count({ where })); // 1
 * await kv.close();
 * ```
 *
 * @throws {TypeError} without an operator, or for an operand that is undefined, an array or an
 *   ordinary object.
 * @throws {DkvError} INDEX_INVALID for bounds of two types.
 */
export function is<Value = never>(
  operators: Operators<Value>,
): WhereCondition<Value> {
  checkArgument("operators", { kind: "object", value: operators });
  checkOptions(operators, OPERATORS);
  checkAllDefined(operators, "operator");
  const { not, anyOf, ...others } = operators as Operators<unknown>;
  const operands: Record<string, string> = {};
  for (const [name, value] of Object.entries(others)) {
    operands[name] = encodeFieldValue(value);
  }
  const { contains: _, ...bounds } = operands;
  const [first, ...rest] = Object.values(bounds);
  for (const bound of rest) checkOneType(first!, bound);
  const tests = not === undefined ? [] : [negationOf(not)];
  if (anyOf !== undefined || Object.keys(operands).length > 0) {
    const values = anyOf && { equals: Array.from(anyOf, encodeFieldValue) };
    tests.push({ ...operands, anyOf: values, isNegated: false });
  }
  if (tests.length === 0) {
    throw new TypeError("is() needs an operator, such as { gte: 3 }");
  }
  return { [TESTS]: tests } as unknown as WhereCondition<Value>;
}

/**
 * The conditions of a read's options; none without `where`. The result has no reference to the
 * options, so the program may change them.
 *
 * @throws {TypeError}
 * @internal
 */
export function conditionsOf(
  options: { readonly where?: unknown },
): api.FieldCondition[] {
  if (!("where" in options)) return [];
  const { where } = options;
  if (!isPlainObject(where) || TESTS in where) {
    throw new TypeError(
      `The option where must be an object with a value for each field, not ${
        describe(where)
      }. For no filter, leave it out`,
    );
  }
  checkAllDefined(where, "field");
  return Object.entries(where).flatMap(([field, value]) =>
    testsOf(value).map((test) => ({ ...test, field }))
  );
}

function testsOf(value: unknown): readonly Test[] {
  const tests = (value as { [TESTS]?: Test[] } | null)?.[TESTS];
  if (tests !== undefined) return tests;
  try {
    return [{ anyOf: { equals: [encodeFieldValue(value)] }, isNegated: false }];
  } catch (error) {
    const { message } = error as TypeError;
    throw new TypeError(
      `${message}. For an operator, write is({ gte: 3 }) or is({ anyOf: [1, 2] })`,
    );
  }
}

function negationOf(operand: unknown): Test {
  const tests = testsOf(operand);
  if (tests.some(({ isNegated }) => isNegated)) {
    throw new TypeError("The operator not can't contain another not");
  }
  return { ...tests[0], isNegated: true };
}

/** A program that has lost a customer's name must not get the orders of everyone. */
function checkAllDefined(object: object, kind: "field" | "operator"): void {
  for (const [name, value] of Object.entries(object)) {
    if (value !== undefined) continue;
    throw new TypeError(
      `The ${kind} ${
        describe(name)
      } of a filter is undefined. For no condition, leave it out`,
    );
  }
}

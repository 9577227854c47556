/**
 * dkv's indexes and queries in MongoDB's language. Each comment that begins with "Difference"
 * bridges a row of the table in docs/mongodb.md.
 *
 * @module
 */

import type { Document, IndexDescription } from "mongodb";
import { toBson } from "./bson.ts";
import {
  ARRAY_OF,
  directionsOf,
  INDEXES,
  pathsOf,
  type Query,
  type Test,
  type Value,
} from "./steps.ts";

/** MongoDB's types besides null, in dkv's order. */
const TYPES = ["bool", "number", "string", "date", "binData", "objectId"];

/** The bounds that have another name in MongoDB. */
const OPERATORS: Readonly<Record<string, string>> = {
  start: "$gte",
  end: "$lt",
};

export function collationOf(name: string) {
  return INDEXES[name]!.ignoreCase
    ? { locale: "en", strength: 2 }
    : { locale: "simple" };
}

export function descriptionOf(name: string): IndexDescription {
  const index = INDEXES[name]!;
  const { unique = false, where } = index;
  const each = <T>(valueAt: (at: number) => T) =>
    Object.fromEntries(pathsOf(index).map((path, at) => [path, valueAt(at)]));
  // Difference: values with a null are never duplicates.
  const partialFilterExpression = {
    ...where,
    ...unique && each(() => ({ $type: TYPES })),
  };
  return {
    name,
    key: each((at) => directionsOf(index)[at]!),
    unique,
    collation: collationOf(name),
    ...(unique || where) && { partialFilterExpression },
  };
}

/** Selects the records of a query. */
export function selectorOf(query: Query): Document {
  const tests = Object.entries(query.where ?? {}).flatMap(testsOf);
  const $and = [...conditionsOf(query), ...tests];
  return { ...INDEXES[query.index]!.where, $and };
}

/** Returns the totals of `minutes`, in dkv's order. All groups are texts or null. */
export function totalsPipelineOf(query: Query): Document[] {
  const field = { $ifNull: [`$${query.groupBy}`, null] };
  // Difference: a record is in the group of each distinct element.
  const groups = {
    $cond: [{ $isArray: [field] }, { $setUnion: [field] }, [field]],
  };
  return [
    { $match: selectorOf(query) },
    { $set: { groups } },
    { $unwind: { path: "$groups", preserveNullAndEmptyArrays: true } },
    {
      $group: {
        _id: { $ifNull: ["$groups", null] },
        count: { $sum: 1 },
        sum: { $sum: "$minutes" },
        min: { $min: "$minutes" },
        max: { $max: "$minutes" },
        mean: { $avg: "$minutes" },
      },
    },
    { $sort: { _id: 1 } },
  ];
}

function testsOf([path, test]: [string, Test]): Document[] {
  const { anyOf, not, contains, ...bounds } = test;
  const tests: Document[] = [];
  if (anyOf) tests.push({ $or: anyOf.map((value) => equalTo(path, value)) });
  if (not !== undefined) tests.push({ $nor: [equalTo(path, not)] });
  if (contains !== undefined) {
    tests.push({
      [path]: { $regex: contains.replace(".", "\\."), $options: "i" },
    });
  }
  if (Object.keys(bounds).length > 0) {
    tests.push(within(path, operatorsOf(bounds)));
  }
  return tests;
}

function operatorsOf(
  range: Readonly<Record<string, Value | undefined>>,
): Document {
  return {
    ...binaryBoundsOf(Object.values(range)[0]),
    ...Object.fromEntries(
      Object.entries(range).map((
        [name, bound],
      ) => [OPERATORS[name] ?? `$${name}`, toBson(bound)]),
    ),
  };
}

/** Returns the records of a query in dkv's order, once for each element that matches. */
export function pipelineOf(query: Query): Document[] {
  const index = INDEXES[query.index]!;
  const fields = pathsOf(index);
  const { equals = [], anyOf = [] } = query.filter;
  const selecting = equals.length + (anyOf[0]?.length ?? 0);
  // Difference: the order of the types.
  const order = fields.map((path, at) => {
    const value = { $ifNull: [`$${path}`, null] };
    const type = { $cond: [{ $isNumber: value }, "number", { $type: value }] };
    return [`field${at}`, {
      values: [{ $indexOfArray: [TYPES, type] }, value],
    }];
  });
  const sign = query.reverse ? -1 : 1;
  const directions = directionsOf(index)
    .map((direction, at) => [`field${at}`, sign * direction]).slice(selecting);
  return [
    { $match: selectorOf(query) },
    { $set: { record: "$$ROOT" } },
    // Difference: a record sorts by its first element that matches.
    ...fields.filter((path) => path in ARRAY_OF).map((path) => ({
      $unwind: { path: `$${ARRAY_OF[path]}`, preserveNullAndEmptyArrays: true },
    })),
    { $match: { $and: conditionsOf(query) } },
    { $set: Object.fromEntries(order) },
    { $sort: { ...Object.fromEntries(directions), _id: sign } },
    { $replaceWith: "$record" },
  ];
}

function conditionsOf({ index, filter }: Query): Document[] {
  const { ignoreCase } = INDEXES[index]!;
  const fields = pathsOf(INDEXES[index]!);
  const { equals = [], anyOf = [[]], range = {}, startsWith } = filter;
  if (anyOf[0] === undefined) return [{ _id: { $in: [] } }];
  const alternatives = anyOf.map((values) => ({
    $and: [
      {},
      ...[...equals, ...values].map((value, at) => equalTo(fields[at]!, value)),
    ],
  }));
  const operators = {
    ...operatorsOf({ ...range }),
    ...startsWith !== undefined && {
      $regex: `^${RegExp.escape(startsWith).replaceAll("\0", "\\x00")}`,
      $options: ignoreCase ? "i" : "",
    },
  };
  const conditions: Document[] = [{ $or: alternatives }];
  if (Object.keys(operators).length > 0) {
    conditions.push(
      within(fields[equals.length + anyOf[0].length]!, operators),
    );
  }
  return conditions;
}

/** Difference: bytes and UUIDs are two types. The bytes of this test are shorter than a UUID. */
function binaryBoundsOf(bound: Value | undefined): Document {
  const between = toBson(new Uint8Array(16));
  if (bound instanceof Uint8Array) return { $lt: between };
  return bound instanceof Object && "$binary" in bound ? { $gte: between } : {};
}

function equalTo(path: string, value: Value): Document {
  const condition = { [path]: toBson(value) };
  const array = ARRAY_OF[path];
  // Difference: an empty array counts as null.
  return value === null && array
    ? { $or: [condition, { [array]: [] }] }
    : condition;
}

function within(path: string, operators: Document): Document {
  const condition = { [path]: operators };
  const array = ARRAY_OF[path];
  if (array === undefined) return condition;
  // Difference: one element must be within both bounds.
  const inner = path.slice(array.length + 1);
  return {
    $or: [
      { [array]: { $elemMatch: inner ? { [inner]: operators } : operators } },
      { $and: [{ [array]: { $not: { $type: "array" } } }, condition] },
    ],
  };
}

/**
 * Better Auth's filters. A filter selects the same rows as in Better Auth's adapter for PostgreSQL,
 * except that text sorts by code points, and that `%` and `_` are ordinary characters.
 *
 * @module
 */

import { isDate } from "../../base/realms.ts";

/** The values of a row, by column. Better Auth turns JSON and arrays into text. */
export type Row = Readonly<Record<string, unknown>>;

/** One condition of a filter, like Better Auth's `Where`. */
export interface FilterCondition {
  readonly field: string;
  /** Default: `eq`. */
  readonly operator?: string | undefined;
  readonly value: unknown;
  readonly connector?: "AND" | "OR" | undefined;
  readonly mode?: "sensitive" | "insensitive" | undefined;
}

/** A row must meet all conditions with AND, and one of the conditions with OR, if there are any. */
export type Filter = readonly FilterCondition[];

/** A value that a column can hold, besides null. */
export type Scalar = string | number | boolean | Date;

/** True if a row meets a filter. @throws {TypeError} for an unknown operator. */
export function matches(row: Row, filter: Filter): boolean {
  const alternatives = filter.filter(({ connector }) => connector === "OR");
  return filter.every((part) => part.connector === "OR" || meets(row, part)) &&
    (alternatives.length === 0 ||
      alternatives.some((part) => meets(row, part)));
}

function meets(row: Row, condition: FilterCondition): boolean {
  const { field, operator = "eq", mode } = condition;
  const fold = (value: unknown) =>
    mode === "insensitive" && typeof value === "string"
      ? value.toLowerCase()
      : value;
  const stored = fold(row[field]), given = fold(condition.value);
  if (given === null) return operator === (stored === null ? "eq" : "ne");
  if (stored === null || given === undefined) return false;
  const equals = (value: unknown) => compare(stored, fold(value)) === 0;
  switch (operator) {
    case "eq":
      return equals(given);
    case "ne":
      return !equals(given);
    case "in":
      return listOf(given).some(equals);
    case "not_in":
      return !listOf(given).some(equals);
    case "lt":
      return compare(stored, given) < 0;
    case "lte":
      return compare(stored, given) <= 0;
    case "gt":
      return compare(stored, given) > 0;
    case "gte":
      return compare(stored, given) >= 0;
    case "contains":
      return `${stored}`.includes(`${given}`);
    case "starts_with":
      return `${stored}`.startsWith(`${given}`);
    case "ends_with":
      return `${stored}`.endsWith(`${given}`);
    default:
      throw new TypeError(`Unknown operator ${operator}`);
  }
}

/** Orders two values as an index does, but null last. NaN for values of different types. */
export function compare(a: unknown, b: unknown): number {
  if (a === null || b === null) return Number(a === null) - Number(b === null);
  if (typeof a === "string" && typeof b === "string") {
    let at = 0;
    while (at < a.length && a[at] === b[at]) at++;
    return (a.codePointAt(at) ?? -1) - (b.codePointAt(at) ?? -1);
  }
  const isComparable = typeof a === typeof b && isScalar(a) && isScalar(b);
  return isComparable ? Number(a) - Number(b) : NaN;
}

/** The values of a condition with `in` or `not_in`. */
export function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [value];
}

/** False for null, and for the values of a filter that no column can hold. */
export function isScalar(value: unknown): value is Scalar {
  if (typeof value === "string" || typeof value === "boolean") return true;
  return (typeof value === "number" || isDate(value)) &&
    !Number.isNaN(Number(value));
}

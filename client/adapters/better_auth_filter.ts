/**
 * Better Auth's filters: which rows match, and which index finds these rows. A filter means what it
 * means in Better Auth's adapter for PostgreSQL, except that text sorts by code points, and that
 * `%` and `_` are ordinary characters.
 *
 * @module
 */

import type { IndexRange } from "../client.ts";

/** The values of a row, by column. Better Auth turns JSON and arrays into text. */
export type Row = Readonly<Record<string, unknown>>;

/** One condition of a filter, like Better Auth's `Where`. */
export interface Condition {
  readonly field: string;
  /** Default: `eq`. */
  readonly operator?: string | undefined;
  readonly value: unknown;
  readonly connector?: "AND" | "OR" | undefined;
  readonly mode?: "sensitive" | "insensitive" | undefined;
}

/** A row must meet all conditions with AND, and one of the conditions with OR, if there are any. */
export type Filter = readonly Condition[];

/** An index of a table. */
export interface TableIndex {
  readonly fields: readonly string[];
  readonly unique: boolean;
}

/** How an index finds the rows that may match a filter. */
export interface Plan {
  readonly name: string;
  /** Queries that have no row in common. */
  readonly queries: readonly IndexRange<unknown[]>[];
  /** True if there is one query, and each of its rows matches the filter. */
  readonly isExact: boolean;
}

type Scalar = string | number | boolean | Date;

/** The most values that a query takes in `anyOf`. */
const ALTERNATIVES_MAX = 1000;

/** True if a row meets a filter. @throws {TypeError} for an unknown operator. */
export function matches(row: Row, filter: Filter): boolean {
  const alternatives = filter.filter(({ connector }) => connector === "OR");
  return filter.every((part) => part.connector === "OR" || meets(row, part)) &&
    (alternatives.length === 0 ||
      alternatives.some((part) => meets(row, part)));
}

function meets(row: Row, condition: Condition): boolean {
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

/** The distinct values to which a filter limits a column; undefined if it allows any value. */
export function valuesOf(
  filter: Filter,
  column: string,
): (Scalar | null)[] | undefined {
  const equal = conditionOn(filter, { column, operators: ["eq"] });
  if (equal?.value === null) return [null];
  if (equal) return [equal.value].filter(isScalar);
  const among = conditionOn(filter, { column, operators: ["in"] });
  return among && [...new Set(listOf(among.value).filter(isScalar))];
}

/** Chooses the index that narrows a filter most; undefined if the table must be scanned. */
export function planOf(
  filter: Filter,
  indexes: Readonly<Record<string, TableIndex>>,
): Plan | undefined {
  let best: Plan | undefined;
  let bestScore = 0;
  for (const [name, { fields, unique }] of Object.entries(indexes)) {
    const equals: (Scalar | null)[] = [];
    let next: IndexRange<unknown[]>[] | undefined;
    for (const column of fields) {
      const values = valuesOf(filter, column);
      if (values?.length !== 1) {
        next = values ? alternativesOf(values) : rangesOf(filter, column);
        break;
      }
      equals.push(...values);
    }
    // A column with given values counts most. A null or a range may select most of the table.
    const given = equals.filter((value) => value !== null).length +
      Number(next?.every((query) => "anyOf" in query) ?? false);
    const score = unique && given === fields.length
      ? Infinity
      : 2 * given + equals.length + Number(next !== undefined);
    if (score <= bestScore) continue;
    bestScore = score;
    const first = equals.length > 0 ? { equals } : {};
    const queries = next?.map((query) => ({ ...first, ...query })) ?? [first];
    best = { name, queries, isExact: equals.length === filter.length };
  }
  return best;
}

function alternativesOf(values: (Scalar | null)[]): IndexRange<unknown[]>[] {
  const queries = [];
  for (let at = 0; at < values.length; at += ALTERNATIVES_MAX) {
    queries.push({ anyOf: values.slice(at, at + ALTERNATIVES_MAX) });
  }
  return queries;
}

/**
 * A list with the query for the range to which a filter limits a column. The list is empty if the
 * bounds contradict each other. Undefined if the filter has no bound for the column.
 */
function rangesOf(
  filter: Filter,
  column: string,
): IndexRange<unknown[]>[] | undefined {
  const bound = (...operators: string[]) =>
    conditionOn(filter, { column, operators })?.value;
  const low = bound("gt", "gte"), high = bound("lt", "lte");
  const end = above(high);
  const range = {
    ...isScalar(low) && { start: low },
    ...isScalar(end) && { end },
  };
  const bounds = Object.keys(range).length;
  if (bounds === 0) return undefined;
  return bounds === 1 || compare(low, high) <= 0 ? [{ range }] : [];
}

/** A slightly higher value, if there is one, for a range whose end must include `value`. */
function above(value: unknown): unknown {
  if (typeof value === "string") return `${value}\0`;
  if (value instanceof Date) return new Date(value.getTime() + 1);
  if (typeof value !== "number") return undefined;
  return value + Math.max(1, Math.abs(value) * Number.EPSILON);
}

/** A condition that each matching row must meet, and that an index can answer. */
function conditionOn(
  filter: Filter,
  { column, operators }: { column: string; operators: readonly string[] },
): Condition | undefined {
  return filter.find(({ field, operator = "eq", connector, mode }) =>
    field === column && operators.includes(operator) && connector !== "OR" &&
    mode !== "insensitive"
  );
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [value];
}

function isScalar(value: unknown): value is Scalar {
  if (typeof value === "string" || typeof value === "boolean") return true;
  return (typeof value === "number" || value instanceof Date) &&
    !Number.isNaN(Number(value));
}

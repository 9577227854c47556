/**
 * Chooses the index for a query of Better Auth. The schema doesn't tell which of two indexes is
 * more selective: one application may have the consents of all users. So the store counts the rows
 * of both, which it does without reading them.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { isDate } from "../../base/realms.ts";
import type { IndexRange } from "../client.ts";
import {
  compare,
  type Filter,
  type FilterCondition,
  isScalar,
  listOf,
  type Scalar,
} from "./better_auth_filter.ts";
import { isText, type TableSchema } from "./better_auth_schema.ts";

type Query = IndexRange<unknown[]>;

/** The rows that a call asks for. */
export interface Search {
  readonly where: Filter;
  readonly sortBy?: { field: string; direction: "asc" | "desc" } | undefined;
  readonly limit?: number | undefined;
}

/** How an index finds the rows that may match a filter. */
export interface SearchPlan {
  readonly name: string;
  /** Queries that have no row in common. */
  readonly queries: readonly Query[];
  /** The conditions that all rows of the queries meet. */
  readonly met: Filter;
  /** True if the queries find their rows in the ascending order of `sortBy`, or none is given. */
  readonly isSorted: boolean;
  /** True if the filter has values for all columns of a unique index. */
  readonly isUnique: boolean;
}

type Selection = Pick<SearchPlan, "queries" | "met">;

/** The lowest value of each type of column that doesn't hold text. */
const LOWEST = new Map<unknown, Scalar>([
  ["boolean", false],
  ["number", -Infinity],
  ["date", new Date(-8.64e15)],
]);

/**
 * Chooses the plan that will probably read the fewest rows; undefined if no index helps. `count`
 * returns the number of rows in a plan's queries, and is called only if there is a choice.
 */
export async function choosePlan(
  search: Search,
  { schema, count }: {
    schema: TableSchema;
    count: (plan: SearchPlan) => Promise<number>;
  },
): Promise<SearchPlan | undefined> {
  let plans: SearchPlan[] = [];
  for (const name of Object.keys(schema.indexes)) {
    const plan = planOf(search, { name, schema });
    if (plan?.isUnique) return plan;
    if (!plan || plans.some((other) => isAsGood(other, plan))) continue;
    plans = [...plans.filter((other) => !isAsGood(plan, other)), plan];
  }
  if (plans.length <= 1) return plans[0];
  const counts = await Promise.all(plans.map(count));
  // A sorted plan stops at the limit, after this share of its rows if the matches are spread
  // evenly. The offset doesn't count, so that all pages get one plan, and one order of equal
  // values.
  const share = Math.min(1, (search.limit ?? Infinity) / Math.min(...counts));
  const costs = counts.map((rows, at) =>
    plans[at]!.isSorted ? share * rows : rows
  );
  return plans[costs.indexOf(Math.min(...costs))];
}

/** The distinct values to which a filter limits a column; undefined if it allows any value. */
export function valuesOf(
  where: Filter,
  column: string,
): { values: (Scalar | null)[]; condition: FilterCondition } | undefined {
  const equal = conditionOn(where, { column, operators: ["eq"] });
  if (equal) {
    const values = equal.value === null
      ? [null]
      : [equal.value].filter(isScalar);
    return { values, condition: equal };
  }
  const condition = conditionOn(where, { column, operators: ["in"] });
  if (condition === undefined) return undefined;
  const values = [...new Set(listOf(condition.value).filter(isScalar))];
  return { values, condition };
}

/** True if `plan` meets all conditions that `other` meets, and is sorted if `other` is. */
function isAsGood(plan: SearchPlan, other: SearchPlan): boolean {
  return (plan.isSorted || !other.isSorted) &&
    other.met.every((condition) => plan.met.includes(condition));
}

/** The plan for one index; undefined if the index neither narrows the search nor sorts it. */
function planOf(
  { where, sortBy }: Search,
  { name, schema }: { name: string; schema: TableSchema },
): SearchPlan | undefined {
  const { fields, unique } = schema.indexes[name]!;
  const equals: (Scalar | null)[] = [], met: FilterCondition[] = [];
  let next: Selection | undefined;
  let isSorted = sortBy === undefined;
  let givenColumns = 0;
  for (const column of fields) {
    const given = valuesOf(where, column), sorts = column === sortBy?.field;
    isSorted ||= sorts;
    if (given === undefined) {
      if (isText(column, schema)) next = prefixOf(where, column);
      next ??= rangeOf(where, column);
      // An index has null first, and PostgreSQL has it last.
      if (sorts) {
        const start = LOWEST.get(schema.types[column] ?? schema.idType) ?? "";
        next ??= {
          queries: [{ range: { start } }, { anyOf: [null] }],
          met: [],
        };
      }
      break;
    }
    const { values, condition } = given;
    if (!values.includes(null)) givenColumns++;
    if (values.length !== 1) {
      // `anyOf` doesn't sort by its own column. If each value has one row at most, the table sorts
      // these rows. Otherwise, each value gets a query, so that a page needn't read all rows.
      const hasFewRows = unique && givenColumns === fields.length;
      if (sorts && hasFewRows) isSorted = false;
      const perQuery = sorts && !hasFewRows
        ? 1
        : CLIENT_LIMITS.indexQueryAlternativesMax;
      next = { queries: alternativesOf(values, perQuery), met: [condition] };
      break;
    }
    equals.push(...values);
    met.push(condition);
  }
  if (equals.length === 0 && next === undefined) return undefined;
  const first = equals.length > 0 ? { equals } : {};
  return {
    name,
    queries: next?.queries.map((query) => ({ ...first, ...query })) ?? [first],
    met: [...met, ...next?.met ?? []],
    isSorted,
    isUnique: unique && givenColumns === fields.length,
  };
}

/** Queries for the distinct values in ascending order, with up to `perQuery` values in each. */
function alternativesOf(
  values: readonly (Scalar | null)[],
  perQuery: number,
): Query[] {
  // Only values of one type can be compared, and a set keeps equal dates apart.
  const sorted = [...values]
    .sort((a, b) => compare(typeof a, typeof b) || compare(a, b))
    .filter((value, at, all) => at === 0 || compare(all[at - 1], value) !== 0);
  const queries = [];
  for (let at = 0; at < sorted.length; at += perQuery) {
    queries.push({ anyOf: sorted.slice(at, at + perQuery) });
  }
  return queries;
}

function prefixOf(where: Filter, column: string): Selection | undefined {
  const condition = conditionOn(where, { column, operators: ["starts_with"] });
  if (typeof condition?.value !== "string") return undefined;
  return { queries: [{ startsWith: condition.value }], met: [condition] };
}

/** The range to which a filter limits a column; undefined if the filter has no bound for it. */
function rangeOf(where: Filter, column: string): Selection | undefined {
  const low = conditionOn(where, { column, operators: ["gt", "gte"] });
  const high = conditionOn(where, { column, operators: ["lt", "lte"] });
  const met = [low, high].filter((bound) => bound !== undefined);
  if (met.length === 0) return undefined;
  const nothing = { queries: [], met };
  if (!met.every(({ value }) => isScalar(value))) return nothing;
  if (low && high && !(compare(low.value, high.value) <= 0)) return nothing;
  const start = low?.operator === "gt" ? nextValueOf(low.value) : low?.value;
  const end = high?.operator === "lte" ? nextValueOf(high.value) : high?.value;
  if (low && (start === undefined || compare(start, end) >= 0)) return nothing;
  // `lte` with the highest value of a type gives no bound at all.
  if (start === undefined && end === undefined) return undefined;
  const range = {
    ...isScalar(start) && { start },
    ...isScalar(end) && { end },
  };
  return { queries: [{ range }], met };
}

/** The next higher value of the same type, if there is one. */
function nextValueOf(value: unknown): Scalar | undefined {
  if (typeof value === "string") return `${value}\0`;
  if (value === false) return true;
  if (isDate(value)) {
    return [new Date(value.getTime() + 1)].find(isScalar);
  }
  if (typeof value !== "number" || value === Infinity) return undefined;
  if (value === 0) return Number.MIN_VALUE;
  // The bits of neighboring numbers are neighboring integers.
  const number = Float64Array.of(value);
  new BigInt64Array(number.buffer)[0]! += value > 0 ? 1n : -1n;
  return number[0];
}

/** A condition that each matching row must meet, and that an index can answer. */
function conditionOn(
  where: Filter,
  { column, operators }: { column: string; operators: readonly string[] },
): FilterCondition | undefined {
  return where.find(({ field, operator = "eq", connector, mode }) =>
    field === column && operators.includes(operator) && connector !== "OR" &&
    mode !== "insensitive"
  );
}

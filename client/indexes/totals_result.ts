/**
 * What `totals` returns, once a scan has added all its records.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { FieldTotal } from "../../proto/formats/field_total.ts";
import type {
  GroupTotal,
  TotalMessage,
} from "../../proto/formats/group_totals.ts";
import { describe } from "../calls/arguments.ts";
import type { UncheckedTotals } from "../operations/totals_options.ts";

/** The sum of values of the type `Amount`, or the sums for a tuple of such types. */
export type SumOf<Amount> = Amount extends readonly unknown[]
  ? { [At in keyof Amount]: Exclude<Amount[At], Date> | 0 }
  : Exclude<Amount, Date> | 0;

/** Like {@linkcode SumOf}, for a minimum or a maximum. */
export type ExtremeOf<Amount> = Amount extends readonly unknown[]
  ? { [At in keyof Amount]: Amount[At] | null }
  : Amount | null;

/** Like {@linkcode SumOf}, for a mean. */
export type MeanOf<Amount> = Amount extends readonly unknown[]
  ? { [At in keyof Amount]: number | null }
  : unknown extends Amount ? unknown
  : number | null;

/** The totals of one group of records. With several fields in `of`, `Amount` is a tuple. */
export interface Totals<Group = unknown, Amount = number | bigint> {
  /** The value of the field `groupBy`; null for the records that lack it, and without `groupBy`. */
  readonly group: Group;
  /** The number of records, also of those without a number in the field `of`. */
  readonly count: number;
  /**
   * The sum of the numbers in the field `of`; 0 if there are none, and for dates. Their decimal
   * digits are added exactly. With a decimal among them, the sum is a decimal. Otherwise, a
   * fraction makes it the nearest number, and else a bigint makes it a bigint.
   */
  readonly sum: SumOf<Amount>;
  /** The lowest of these numbers or dates; null if there are none. */
  readonly min: ExtremeOf<Amount>;
  /** The highest of these numbers or dates; null if there are none. */
  readonly max: ExtremeOf<Amount>;
  /**
   * The exact sum, divided by how many numbers it has, and rounded to a number. That isn't
   * `sum / count` if a record has null or an array. Null without any number, and for dates.
   */
  readonly mean: MeanOf<Amount>;
}

/** Which options are arrays, so that their results are arrays, too. @internal */
export interface TotalsShape {
  readonly hasSums: boolean;
  readonly hasGroups: boolean;
  /** If set, it gets the totals before they are rounded, and the call returns no groups. */
  readonly joinInto?: JoinedTotals | undefined;
}

/** The totals of a larger call, such as one for all tenants. */
interface JoinedTotals {
  join(part: { totals: readonly TotalMessage[]; metTypes: [] }): void;
}

/** The key of the option that becomes `joinInto`. The checks of options skip symbols. @internal */
export const JOIN_INTO: unique symbol = Symbol();

/** @internal */
export function shapeOf(
  { of, groupBy, [JOIN_INTO]: joinInto }: UncheckedTotals & {
    readonly [JOIN_INTO]?: JoinedTotals;
  },
): TotalsShape {
  return {
    hasSums: Array.isArray(of),
    hasGroups: Array.isArray(groupBy),
    joinInto,
  };
}

/**
 * The results of all groups, in the order of an index. `fields` are the paths of the sums.
 *
 * @throws {DkvError} VALUE_INVALID if no number holds the sum of some integers.
 * @internal
 */
export function resultsOf(
  groups: readonly GroupTotal[],
  { fields, isGrouped, shape }: {
    fields: readonly string[];
    isGrouped: boolean;
    shape: TotalsShape;
  },
): Totals<unknown, unknown>[] {
  const none = {
    values: [],
    count: 0,
    totals: fields.map(() => new FieldTotal()),
  };
  const sorted = isGrouped
    ? [...groups].sort((a, b) => a.order < b.order ? -1 : 1)
    : [groups[0] ?? none];
  return sorted.map(({ values, count, totals }) => {
    const results = totals.map((total, at) => (
      { ...exactResultOf(total, fields[at]!), mean: total.mean() }
    ));
    const partOf = (name: "sum" | "min" | "max" | "mean", fallback: 0 | null) =>
      shape.hasSums
        ? results.map((result) => result[name])
        : results[0]?.[name] ?? fallback;
    return {
      group: shape.hasGroups ? values : values[0] ?? null,
      count,
      sum: partOf("sum", 0),
      min: partOf("min", null),
      max: partOf("max", null),
      mean: partOf("mean", null),
    };
  });
}

function exactResultOf(
  total: FieldTotal,
  field: string,
): ReturnType<FieldTotal["result"]> {
  const result = total.result();
  if (result.isExact) return result;
  throw new DkvError(
    "VALUE_INVALID",
    `The sum of the field ${
      describe(field)
    } is about ${result.sum}, which is too large for an exact number`,
    { advice: "store the field as a bigint" },
  );
}

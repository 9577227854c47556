/**
 * The bounds of a range, as programs pass them for keys and for the fields of an index. Each side
 * has three names, and this module reduces them to one form.
 *
 * @module
 */

import {
  checkArgument,
  checkOptions,
  type Kinds,
  type OptionKinds,
} from "./arguments.ts";

/**
 * A range has at most one lower bound (`gt`, `gte` or `start`) and one upper bound (`lt`, `lte` or
 * `end`). Two bounds for one side throw a `TypeError`.
 */
export interface RangeBounds<Value> {
  /** Greater than this. */
  readonly gt?: Value | undefined;
  /** Greater than or equal to this. */
  readonly gte?: Value | undefined;
  /** Less than this. */
  readonly lt?: Value | undefined;
  /** Less than or equal to this. */
  readonly lte?: Value | undefined;
  /** The same as `gte`, with the name that it has in Deno KV. */
  readonly start?: Value | undefined;
  /** The same as `lt`, with the name that it has in Deno KV. */
  readonly end?: Value | undefined;
}

/** A range with one name for each side. An open side is undefined. @internal */
export interface Interval<Value> {
  readonly start: Value | undefined;
  readonly end: Value | undefined;
  /** True for `gt`. */
  readonly excludesStart: boolean;
  /** True for `lte`. */
  readonly includesEnd: boolean;
}

type BoundName = keyof RangeBounds<unknown>;

const LOWER = ["gt", "gte", "start"] as const;
const UPPER = ["lt", "lte", "end"] as const;

/** The options of a range whose bounds are all of one kind. @internal */
export function boundKinds(
  kind: Kinds[string],
): OptionKinds<RangeBounds<unknown>> {
  return { gt: kind, gte: kind, lt: kind, lte: kind, start: kind, end: kind };
}

/** @throws {TypeError} for an unknown or wrong option, or two bounds for one side. @internal */
export function checkBounds(range: RangeBounds<unknown>, kinds: Kinds): void {
  checkArgument("range", { kind: "range", value: range });
  checkOptions(range, kinds);
  intervalOf(range);
}

/** @throws {TypeError} if a side has two bounds. @internal */
export function intervalOf<Value>(range: RangeBounds<Value>): Interval<Value> {
  const lower = givenName(range, LOWER), upper = givenName(range, UPPER);
  return {
    start: lower && range[lower],
    end: upper && range[upper],
    excludesStart: lower === "gt",
    includesEnd: upper === "lte",
  };
}

/** The name of the one bound that a range has for a side; undefined if that side is open. */
function givenName(
  range: RangeBounds<unknown>,
  side: readonly BoundName[],
): BoundName | undefined {
  const given = side.filter((name) => range[name] !== undefined);
  if (given.length <= 1) return given[0];
  throw new TypeError(
    `A range takes one bound for each side, not ${given.join(" and ")}`,
  );
}

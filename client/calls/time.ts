/**
 * The points in time that a program can pass: a `Date`, or one of Temporal's two exact times.
 *
 * @module
 */

import { isBuiltIn, isDate } from "../../base/realms.ts";

/**
 * A `Temporal.Instant` or a `Temporal.ZonedDateTime`, also from a polyfill. It counts as the `Date`
 * of its millisecond, like a date that was made at the same moment.
 */
export interface TemporalTime {
  /** Unix time in milliseconds, rounded down. */
  readonly epochMilliseconds: number;
  /** Unix time in nanoseconds. */
  readonly epochNanoseconds: bigint;
}

/** @internal */
export function isTemporalTime(value: unknown): value is TemporalTime {
  return isBuiltIn(value, "Temporal.Instant") ||
    isBuiltIn(value, "Temporal.ZonedDateTime");
}

/** True for a value of any type of Temporal. @internal */
export function isTemporal(value: object): boolean {
  return Object.prototype.toString.call(value).startsWith("[object Temporal.");
}

/** Turns a {@linkcode TemporalTime} into a `Date`, and leaves any other value. @internal */
export function withoutTemporal<Value>(
  value: Value | TemporalTime,
): Value | Date {
  return isTemporalTime(value) ? new Date(value.epochMilliseconds) : value;
}

/** Describes a value that looks like a time, but names no moment; otherwise undefined. @internal */
export function describeNoTime(value: object): string | undefined {
  if (isDate(value) && Number.isNaN(value.getTime())) return "an invalid Date";
  const name = ["PlainDate", "PlainDateTime"]
    .find((name) => isBuiltIn(value, `Temporal.${name}`));
  return name &&
    `a Temporal.${name}, which needs toZonedDateTime(timeZone)`;
}
